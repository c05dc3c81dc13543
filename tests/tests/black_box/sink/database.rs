//! The database sink, with real databases. Whichever process is killed, the tables end up with the
//! same orders and counters as the cluster.

use qiang_tests::{
    Database, DatabaseKind, FakeClock, Load, Node, Random, SHARDS, SmallDisk, TestCa, binary,
    id_on_shard, run, skip, wait_until,
};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Long enough for a sink to catch up on a busy machine.
pub(super) const WITHIN: Duration = Duration::from_secs(90);

/// A sink process that is killed on drop.
pub(crate) struct Sink(Child);

impl Sink {
    pub(crate) fn start(database: &Database, node: &Node) -> Self {
        Self::of(database.sink(&node.http_address(), &["--create-tables"]))
    }

    pub(crate) fn of(mut command: Command) -> Self {
        command.stdout(Stdio::null());
        Sink(command.spawn().expect("a sink"))
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        self.0.kill().expect("the signal is delivered");
        self.0.wait().expect("a killed process ends");
    }
}

/// Waits until the sink has stored the last cursor of every shard.
#[track_caller]
pub(crate) fn wait_for_all(database: &Database, node: &Node) {
    let ends: BTreeMap<u64, u64> =
        (0..SHARDS).filter_map(|shard| Some((shard, node.flows(shard).last()?.cursor))).collect();
    wait_until(WITHIN, "the tables have all flows", || {
        let rows = database.try_query("SELECT shard, flow_cursor FROM cursors")?;
        let number = |text: &String| text.parse::<u64>().expect("a number");
        let known = rows.iter().map(|row| (number(&row[0]), number(&row[1])));
        let has_flows = |(shard, _): &(u64, u64)| ends.contains_key(shard);
        let known: BTreeMap<u64, u64> = known.filter(has_flows).collect();
        if known == ends { Ok(()) } else { Err(format!("{known:?}, of {ends:?}")) }
    });
}

/// Compares every flow, counter and order with those of the cluster.
#[track_caller]
pub(super) fn has_everything(database: &Database, node: &Node, promotions: &[String]) {
    let flows: usize = node.all_flows().iter().map(Vec::len).sum();
    let rows = database.query("SELECT COUNT(*) FROM flows");
    assert_eq!(rows, [[flows.to_string()]], "each flow once");
    for id in promotions {
        let counters = "original, added, remaining, held, confirmed, granted, returned";
        let rows = database
            .query(&format!("SELECT {counters} FROM promotions WHERE promotion_id = '{id}'"));
        let shown = node.get(&format!("/v1/promotions/{id}")).json();
        let shown: Vec<String> = counters.split(", ").map(|name| shown[name].to_string()).collect();
        assert_eq!(rows, [shown], "promotion {id}");
    }
    let orders = database.query(
        "SELECT o.order_id, o.state, o.pin, o.ip, (SELECT SUM(quantity) FROM order_lines l \
         WHERE l.order_id = o.order_id) FROM orders o ORDER BY o.order_id",
    );
    for row in &orders {
        let shown = node.get(&format!("/v1/orders/{}", row[0])).json();
        let items = shown["items"].as_array().expect("items").iter();
        let units: u64 = items.map(|item| item["quantity"].as_u64().unwrap_or(0)).sum();
        let text = |name: &str| shown[name].as_str().unwrap_or("NULL").to_owned();
        let shown = [text("order_id"), text("state"), text("pin"), text("ip"), units.to_string()];
        assert_eq!(*row, shown);
    }
    let granted = "SELECT COUNT(DISTINCT order_id) FROM flows WHERE type = 'granted'";
    assert_eq!(database.query(granted), [[orders.len().to_string()]]);
}

/// Runs two sinks under load, and kills a sink, the database and the node in turn.
fn survives_kills(kind: DatabaseKind) {
    let Some(mut database) = Database::start(kind) else {
        return;
    };
    let mut node = Node::start();
    let promotions: Vec<String> = [1, 6, 11].map(|shard| id_on_shard("P", shard)).into();
    for id in &promotions {
        node.promotion(id).quantity(1_000_000).create();
    }
    let random = Random::from_environment();
    let mut sinks: Vec<Sink> = (0..2).map(|_| Sink::start(&database, &node)).collect();
    for round in 0..4 {
        let load = Load::start(&node, &format!("r{round}"), &promotions, 4, &random);
        wait_until(WITHIN, "orders come", || {
            let count = load.acknowledged();
            (count > 100).then_some(()).ok_or(count.to_string())
        });
        match round {
            0 => sinks[0] = Sink::start(&database, &node),
            1 => database.kill(),
            2 => {
                node.kill();
                node.restart();
            }
            _ => sinks[1] = Sink::start(&database, &node),
        }
        let (orders, _) = load.stop();
        for (number, order) in orders.iter().enumerate().take(200) {
            let order = node.order(order.order_id());
            match number % 4 {
                0 => drop(order.confirm()),
                1 => drop(order.cancel("user")),
                _ => {}
            }
        }
        // The sinks reconnect under the load of the next round.
        if round == 1 {
            database.restart();
        }
    }
    wait_for_all(&database, &node);
    has_everything(&database, &node, &promotions);
}

#[test]
fn every_flow_takes_effect_once_in_mariadb_whatever_is_killed() {
    survives_kills(DatabaseKind::MariaDb);
}

#[test]
fn every_flow_takes_effect_once_in_mysql_whatever_is_killed() {
    survives_kills(DatabaseKind::MySql);
}

#[test]
fn every_flow_takes_effect_once_in_postgresql_whatever_is_killed() {
    survives_kills(DatabaseKind::Postgres);
}

/// Runs `qiang ARGUMENTS` to create a data directory, and starts a node on it.
#[track_caller]
pub(super) fn node_created_by(
    arguments: &[&str],
    environment: &[(&str, &str)],
    data_dir: &Path,
) -> Node {
    let mut make = Command::new(binary());
    make.args(arguments).args(["--replace", "--data-dir"]).arg(data_dir);
    run(make.envs(environment.iter().copied())).ok();
    let mut node = Node::builder().data_dir(data_dir).prepare();
    node.restart_and_take_over();
    node
}

/// Restores a backup that is older than the tables and reconciles the tables. Then discards the
/// cluster and rebuilds it from the tables.
fn survives_restore_and_rebuild(kind: DatabaseKind) {
    let Some(database) = Database::start(kind) else {
        return;
    };
    let node = Node::start();
    let promotions: Vec<String> = [2, 9].map(|shard| id_on_shard("P", shard)).into();
    for id in &promotions {
        node.promotion(id).quantity(100).per_pin(3).create();
    }
    let cart = |node: &Node, order: &str, pin: &str| {
        let grab = node.grab(order, pin).of(&promotions[0], 1);
        grab.of(&promotions[1], 1).granted();
    };
    cart(&node, "before", "alice");
    node.order("before").confirm();
    let home = tempfile::tempdir().expect("a temporary directory");
    let file = home.path().join("backup.qiang");
    let file = file.to_str().expect("a UTF-8 path");
    node.cli(&["backup", file]).ok();
    cart(&node, "lost", "bob");
    node.order("before").cancel_with(&serde_json::json!({"reason": "user", "refund": true}));
    let sink = Sink::start(&database, &node);
    wait_for_all(&database, &node);
    has_everything(&database, &node, &promotions);
    drop(sink);
    drop(node);

    let node = node_created_by(&["restore", file], &[], &home.path().join("restored"));
    cart(&node, "after", "carol");
    run(&mut database.sink(&node.http_address(), &[]))
        .fails_naming(1, &["other_history", "--reconcile"]);
    let lost = home.path().join("lost.ndjson");
    let mut reconciling = database.sink(&node.http_address(), &["--reconcile"]);
    let sink = Sink(reconciling.arg(&lost).spawn().expect("a sink"));
    let orders = "SELECT order_id, state FROM orders ORDER BY order_id";
    wait_until(WITHIN, "the tables match the cluster", || {
        let rows = database.query(orders);
        let are_right = rows == [["after", "held"], ["before", "confirmed"]];
        are_right.then_some(()).ok_or(format!("{rows:?}"))
    });
    wait_for_all(&database, &node);
    let lost = std::fs::read_to_string(lost).expect("the file of lost flows");
    assert!(lost.contains("\"order_id\":\"lost\""), "{lost}");
    let counters = "SELECT remaining, held, confirmed, granted, returned FROM promotions";
    assert_eq!(database.query(counters), [["98", "1", "1", "2", "0"], ["98", "1", "1", "2", "0"]]);
    // Add an order that is later reduced and transferred to another buyer.
    let others = [3, 9].map(|shard| id_on_shard("Q", shard));
    for id in &others {
        node.promotion(id).quantity(3).create();
    }
    let first_grab = |node: &Node| {
        let grab = node.grab("changed", "dave").of(&others[0], 2);
        grab.of(&others[1], 3).response().expect(200)
    };
    first_grab(&node);
    let items = serde_json::json!([{"promotion_id": others[0], "quantity": 1}]);
    let change = serde_json::json!({"items": items, "pin": "erin"});
    node.order("changed").change(&change).expect(200);
    wait_for_all(&database, &node);
    drop(sink);
    drop(node);

    let url = database.url();
    let rebuild = ["restore", &url];
    let password = [("QIANG_DATABASE_PASSWORD", qiang_tests::DATABASE_PASSWORD)];
    let node = node_created_by(&rebuild, &password, &home.path().join("rebuilt"));
    assert_eq!(node.order("before").state(), "confirmed");
    let replayed = node.grab("after", "carol").of(&promotions[0], 1);
    replayed.of(&promotions[1], 1).replayed();
    assert_eq!(first_grab(&node)["replayed"], true);
    let changed = node.order("changed").view();
    assert_eq!(changed["pin"], "erin");
    assert_eq!(changed["items"][0]["quantity"], 1);
    let remaining = others.each_ref().map(|id| node.promotion_by_id(id).remaining());
    assert_eq!(remaining, [2, 0]);
    for id in &promotions {
        assert_eq!(node.promotion_by_id(id).remaining(), 98);
        node.grab("more", "carol").of(id, 3).refused(409, "pin_limit");
    }
    node.order("after").cancel("user").expect(200);
    assert_eq!(node.promotion_by_id(&promotions[1]).remaining(), 99);

    // The tables follow the new cluster and keep their existing rows.
    let flows = || {
        let rows = database.query("SELECT COUNT(*) FROM flows");
        rows[0][0].parse::<u64>().expect("a number")
    };
    let before = flows();
    let mut reconciling = database.sink(&node.http_address(), &["--reconcile"]);
    let file = home.path().join("nothing.ndjson");
    let _sink = Sink(reconciling.arg(&file).spawn().expect("a sink"));
    wait_until(WITHIN, "the tables follow the new cluster", || {
        let rows = database.query(orders);
        let are_right =
            rows == [["after", "returned"], ["before", "confirmed"], ["changed", "held"]];
        are_right.then_some(()).ok_or(format!("{rows:?}"))
    });
    wait_until(WITHIN, "the new cluster's flows arrive", || {
        let now = flows();
        (now == before + 2).then_some(()).ok_or(format!("{now}, {before} before"))
    });
    assert_eq!(std::fs::read_to_string(file).expect("a file"), "");
}

#[test]
fn tables_in_mariadb_follow_a_restore_and_outlive_the_cluster() {
    survives_restore_and_rebuild(DatabaseKind::MariaDb);
}

#[test]
fn tables_in_mysql_follow_a_restore_and_outlive_the_cluster() {
    survives_restore_and_rebuild(DatabaseKind::MySql);
}

#[test]
fn tables_in_postgresql_follow_a_restore_and_outlive_the_cluster() {
    survives_restore_and_rebuild(DatabaseKind::Postgres);
}

#[test]
fn purged_promotions_stay_in_the_tables_and_a_reused_id_starts_fresh() {
    let Some(clock) = FakeClock::ahead(-120) else {
        return;
    };
    let mut node = clock.apply_to(Node::builder()).start();
    node.cli(&["config", "set", "order_retention_ms=60000", "--yes"]).ok();
    for id in ["again", "gone"] {
        let sale = node.promotion(id).quantity(5).per_pin(3).create();
        node.grab(id, "alice").of(id, 3).granted();
        node.order(id).confirm().expect(200);
        sale.delete().expect(200);
    }
    clock.restart_ahead(&mut node, 0);
    wait_until(WITHIN, "both promotions are purged", || {
        let listed = node.get("/v1/promotions").json();
        let is_empty = listed["promotions"] == serde_json::json!([]);
        is_empty.then_some(()).ok_or(listed.to_string())
    });
    node.promotion("again").quantity(2).per_pin(3).create();
    node.grab("new", "alice").of("again", 1).granted();
    node.kill();
    let data = node.data_dir().to_str().expect("a UTF-8 path");
    run(Command::new(binary()).args(["flows", "verify", "--data-dir", data])).ok();
    node.restart();
    node.get("/v1/promotions/gone?consistency=stale").refused(404, "promotion_not_found");
    node.cli(&["flows", "verify"]).ok();

    let kinds = [DatabaseKind::MariaDb, DatabaseKind::Postgres];
    for database in kinds.into_iter().filter_map(Database::start) {
        let home = tempfile::tempdir().expect("a temporary directory");
        let sink = Sink::start(&database, &node);
        wait_for_all(&database, &node);
        drop(sink);
        node.promotion_by_id("again").stop().expect(200);
        node.promotion_by_id("again").resume().expect(200);
        let mut reconciling = database.sink(&node.http_address(), &["--reconcile"]);
        reconciling.arg(home.path().join("lost.ndjson"));
        let _sink = Sink::of(reconciling);
        wait_for_all(&database, &node);
        let counters =
            "SELECT LEFT(promotion_id, 7), remaining, confirmed FROM promotions ORDER BY 1";
        let expected = [[" again@", "2", "3"], ["again", "1", "0"], ["gone", "2", "3"]];
        assert_eq!(database.query(counters), expected);

        let purged = "SELECT order_id FROM orders WHERE order_purged_at IS NOT NULL ORDER BY 1";
        assert_eq!(database.query(purged), [["again"], ["gone"]]);

        let rebuild = ["restore", &database.url()];
        let password = [("QIANG_DATABASE_PASSWORD", qiang_tests::DATABASE_PASSWORD)];
        let rebuilt = node_created_by(&rebuild, &password, &home.path().join("rebuilt"));
        rebuilt.get("/v1/orders/again").refused(404, "order_not_found");
        rebuilt.get("/v1/promotions/gone").refused(404, "promotion_not_found");
        assert_eq!(rebuilt.order("new").state(), "held");
        assert_eq!(rebuilt.promotion_by_id("again").remaining(), 1);
    }
}

/// Each configuration error is reported together with its remedy.
fn reports_setup_errors(kind: DatabaseKind) {
    let Some(database) = Database::start(kind) else {
        return;
    };
    let node = Node::start();
    let sink = |arguments: &[&str]| database.sink(&node.http_address(), arguments);
    run(&mut sink(&[])).fails_naming(2, &["flows", "--create-tables"]);
    let wrong = run(sink(&[]).env("QIANG_DATABASE_PASSWORD", "guess"));
    wrong.fails_naming(4, &["--password-file"]);
    assert!(!wrong.stderr.contains("guess"), "{wrong}");
    database.query("CREATE TABLE orders (number INT)");
    if kind == DatabaseKind::Postgres {
        database.query("ALTER TABLE orders OWNER TO shop");
    }
    run(&mut sink(&["--create-tables"])).fails_naming(2, &["different columns"]);
}

#[test]
fn setup_errors_are_reported_for_mariadb() {
    reports_setup_errors(DatabaseKind::MariaDb);
}

#[test]
fn setup_errors_are_reported_for_mysql() {
    reports_setup_errors(DatabaseKind::MySql);
}

#[test]
fn setup_errors_are_reported_for_postgresql() {
    reports_setup_errors(DatabaseKind::Postgres);
}

/// The sink uses TLS, and accepts only a server certificate from the trusted CA.
fn uses_tls(kind: DatabaseKind) {
    let Some(database) = Database::start(kind) else {
        return;
    };
    let node = Node::start();
    node.promotion("tea").quantity(1).create();
    let address = node.http_address();
    let (other, new) = (TestCa::new(), ["--create-tables"]);
    let mut deceived = database.tls_sink(&other.file("authority.pem"), &address, &new);
    let setting = if kind == DatabaseKind::Postgres { "sslrootcert" } else { "root_cert_path" };
    run(&mut deceived).fails_naming(3, &["no trusted CA has signed the certificate", setting]);
    let mut misled = database.tls_sink("/no/such.pem", &address, &new);
    run(&mut misled).fails_naming(2, &["/no/such.pem"]);
    if kind != DatabaseKind::Postgres {
        database.query("ALTER USER shop REQUIRE SSL");
        run(&mut database.sink(&address, &[])).fails_naming(4, &["denied"]);
    }
    let authority = database.authority();
    let _sink = Sink::of(database.tls_sink(&authority, &address, &new));
    wait_for_all(&database, &node);
    if kind == DatabaseKind::Postgres {
        let secured = "SELECT COUNT(*) FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) \
                       WHERE ssl AND application_name = 'qiang sink'";
        assert_eq!(database.query(secured), [["1"]]);
    }
}

#[test]
fn flows_reach_mariadb_over_tls() {
    uses_tls(DatabaseKind::MariaDb);
}

#[test]
fn flows_reach_mysql_over_tls() {
    uses_tls(DatabaseKind::MySql);
}

#[test]
fn flows_reach_postgresql_over_tls() {
    uses_tls(DatabaseKind::Postgres);
}

/// When the database's disk is full, the sink reports it and resumes once there is space.
fn survives_full_disk(kind: DatabaseKind) {
    let disk = match SmallDisk::mount(256) {
        Ok(disk) => disk,
        Err(why) => return skip(&format!("a full disk of {kind:?}: {why}")),
    };
    let Some(database) = Database::start_on(kind, &disk) else {
        return;
    };
    let node = Node::start();
    let promotions = [id_on_shard("P", 5)];
    node.promotion(&promotions[0]).quantity(1_000_000).create();
    let log = node.scratch("sink.log");
    let mut sink = database.sink(&node.http_address(), &["--create-tables"]);
    sink.stderr(File::create(&log).expect("a log"));
    let _sink = Sink::of(sink);
    wait_for_all(&database, &node);
    let filler = disk.fill();
    let load = Load::start(&node, "o", &promotions, 8, &Random::from_environment());
    wait_until(WITHIN, "the sink reports the full disk", || {
        let reported = std::fs::read_to_string(&log).expect("a log");
        reported.contains("free some disk space").then_some(()).ok_or(reported)
    });
    load.stop();
    std::fs::remove_file(filler).expect("the test's own file is writable");
    wait_for_all(&database, &node);
    let flows: usize = node.all_flows().iter().map(Vec::len).sum();
    assert_eq!(database.query("SELECT COUNT(*) FROM flows"), [[flows.to_string()]]);
}

#[test]
fn a_full_mariadb_disk_loses_no_flow() {
    survives_full_disk(DatabaseKind::MariaDb);
}

#[test]
fn a_full_postgresql_disk_loses_no_flow() {
    survives_full_disk(DatabaseKind::Postgres);
}
