//! The tables are always a state that the cluster had, and a cluster that is rebuilt from them has
//! exactly that state.

use super::database::{Sink, WITHIN, has_everything, node_created_by, wait_for_all};
use qiang_tests::{
    DATABASE_PASSWORD, Database, DatabaseKind, Node, Random, SalesState, Shop, binary, id_on_shard,
    run, wait_until,
};
use serde_json::{Value, json};
use std::process::Command;
use tempfile::TempDir;

/// A node that was rebuilt from the tables.
pub(super) struct RebuiltNode {
    pub(super) node: Node,
    /// What the rebuild printed.
    pub(super) report: String,
    _home: TempDir,
}

#[track_caller]
pub(super) fn rebuild(database: &Database) -> RebuiltNode {
    let home = tempfile::tempdir().expect("a temporary directory");
    let data_dir = home.path().join("data");
    let mut command = Command::new(binary());
    command.args(["restore", "--replace", &database.url(), "--data-dir"]);
    let made = run(command.arg(&data_dir).env("QIANG_DATABASE_PASSWORD", DATABASE_PASSWORD));
    made.ok();
    let mut node = Node::builder().data_dir(&data_dir).prepare();
    node.restart_and_take_over();
    // If the tables had no usable revenue, the node counts it soon after its start.
    wait_until(WITHIN, "the revenue is counted", || {
        let mut lines = whole_state(&node).into_iter();
        let uncounted = lines.find(|line| line.contains("\"revenue_counted\":false"));
        uncounted.map_or(Ok(()), Err)
    });
    RebuiltNode { node, report: made.stderr, _home: home }
}

/// Every fact about every promotion and order, as sorted lines.
pub(super) fn whole_state(node: &Node) -> Vec<String> {
    let snapshot = node.get("/v1/changes/snapshot");
    assert_eq!(snapshot.status, 200, "{snapshot}");
    let mut lines: Vec<String> = snapshot.text.lines().skip(1).map(str::to_owned).collect();
    lines.sort();
    lines
}

/// Checks that a rebuild reports nothing and gives the node's current state.
#[track_caller]
pub(super) fn assert_rebuilds_exactly(database: &Database, node: &Node) -> RebuiltNode {
    wait_until(WITHIN, "the tables are at the end of the feed", || {
        let rows = database
            .try_query("SELECT history, feed_cursor FROM sink_state WHERE pending_copy IS NULL")?;
        let [history, cursor] = &rows.concat()[..] else {
            return Err("they are still loading".to_owned());
        };
        let rest = node.get(&format!("/v1/changes?history={history}&after={cursor}"));
        (rest.json()["changes"] == json!([])).then_some(()).ok_or(rest.to_string())
    });
    let rebuilt = rebuild(database);
    assert!(!rebuilt.report.contains("warning"), "{}", rebuilt.report);
    let (expected, found) = (whole_state(node), whole_state(&rebuilt.node));
    for (expected, found) in expected.iter().zip(&found) {
        assert_eq!(found, expected);
    }
    assert_eq!(found.len(), expected.len());
    rebuilt
}

/// Kills the node or the sink at random moments of a random workload, and rebuilds each time.
fn rebuilds_the_state_at_its_cursor(database: &Database) {
    let mut random = Random::from_environment();
    let mut node = Node::start();
    let config = json!({"version": 0, "rate": {"window_ms": 1000, "attempts": 90_000}});
    let config = node.put("/v1/config", &config).expect(200);
    let mut shop = Shop::open(&node, &random);
    let mut sink = Sink::start(database, &node);
    wait_for_all(database, &node);
    let kills_node_first = random.below(2) == 0;
    for kills_node in [kills_node_first, !kills_node_first] {
        shop.start(&node, 3);
        shop.wait_for(100 + random.below(200));
        if kills_node {
            node.kill();
        } else {
            drop(sink);
            shop.wait_for(20);
            node.kill();
            sink = Sink::start(database, &node);
        }
        shop.stop();
        let rebuilt = rebuild(database);
        assert!(!rebuilt.report.contains("warning"), "{}", rebuilt.report);
        let gone = rebuilt.node.get("/v1/changes?after=1");
        let gone = gone.refused(410, "flows_forgotten");
        let cursor = gone["oldest"].as_str().and_then(|text| text.parse().ok());
        node.restart();
        let expected = SalesState::at(&node, cursor.expect("a cursor"));
        expected.assert_is_served_by(&rebuilt.node, &shop.grabs());
        expected.assert_limits_hold_in(&rebuilt.node);
        assert_eq!(rebuilt.node.get("/v1/config").json(), config);
    }
    node.cli(&["config", "set", "grab_concurrency=77"]).ok();
    wait_until(WITHIN, "the new configuration is stored", || {
        let stored = database.query("SELECT config FROM sink_state").concat().concat();
        stored.contains("\"grab_concurrency\":77").then_some(()).ok_or(stored)
    });
    let import = |node: &Node, quantity: u64| {
        let line = json!({"promotion_id": "imported", "quantity": quantity}).to_string();
        node.post_text("/v1/promotions/import?update=true", &line).json()
    };
    import(&node, 100);
    assert_eq!(import(&node, 150)["outcome"], "updated");
    let import_plan = |node: &Node| {
        let line = json!({"promotion_id": "planned", "quantity": 5, "title": "Milk"}).to_string();
        let result = node.post_text("/v1/promotions/import?plan=weekly", &line).json();
        json!([result["outcome"], result["adopts"]])
    };
    assert_eq!(import_plan(&node), json!(["created", null]));
    let household = json!({"promotion_id": "household", "quantity": 5, "limits": {"per_ip": 1}});
    node.post("/v1/promotions", &household).expect(201);
    let rebuilt = assert_rebuilds_exactly(database, &node);
    SalesState::at(&node, u64::MAX).assert_is_served_by(&node, &[]);
    // The rebuilt node knows the corrected quantity, so the same row adds no stock again.
    assert_eq!(import(&rebuilt.node, 150)["outcome"], "exists");
    let view = rebuilt.node.promotion_by_id("imported").view();
    assert_eq!([&view["imported_quantity"], &view["remaining"]], [150, 150]);
    // It has the default prefix, which a repeated creation may omit or state.
    let mut stated = household.clone();
    stated["limits"]["ipv6_prefix"] = 64.into();
    let repeated = rebuilt.node.post("/v1/promotions", &household).expect(200);
    assert_eq!(repeated["limits"]["ipv6_prefix"], 64);
    rebuilt.node.post("/v1/promotions", &stated).expect(200);
    stated["limits"]["ipv6_prefix"] = 56.into();
    rebuilt.node.post("/v1/promotions", &stated).refused(409, "promotion_exists");
    // The tables have no plans. The import adopts again, and then keeps an edit by hand.
    assert_eq!(import_plan(&rebuilt.node), json!(["exists", true]));
    let planned = rebuilt.node.promotion_by_id("planned");
    planned.patch(&json!({"title": "Fresh milk"})).expect(200);
    assert_eq!(import_plan(&rebuilt.node), json!(["exists", null]));
    assert_eq!(planned.view()["title"], "Fresh milk");
}

#[test]
fn a_rebuild_from_mariadb_gives_the_state_at_its_cursor() {
    // With either setting, the server's defaults would reject the sink's statements.
    let flags = ["--log-bin=binlog", "--binlog-format=STATEMENT"];
    if let Some(database) = Database::start_with(DatabaseKind::MariaDb, &flags) {
        database.query("SET GLOBAL sql_safe_updates = 1");
        rebuilds_the_state_at_its_cursor(&database);
    }
}

#[test]
fn a_rebuild_from_postgresql_gives_the_state_at_its_cursor() {
    let flags = ["-c", "datestyle=SQL, DMY", "-c", "timezone=Asia/Shanghai"];
    if let Some(database) = Database::start_with(DatabaseKind::Postgres, &flags) {
        rebuilds_the_state_at_its_cursor(&database);
    }
}

/// Reconciles while customers are busy, after a restore from a backup that is newer than the
/// tables, and after one from a backup that is older.
fn reconciles_to_one_state(kind: DatabaseKind) {
    let Some(database) = Database::start(kind) else {
        return;
    };
    let home = tempfile::tempdir().expect("a temporary directory");
    let file = |name: &str| home.path().join(name).to_str().expect("UTF-8").to_owned();
    let node = Node::start();
    let mut shop = Shop::open(&node, &Random::from_environment());
    node.promotion("A").quantity(20).create();
    for order in ["refunded", "reduced", "unpaid"] {
        node.grab(order, "alice").of("A", 3).granted();
    }
    for order in ["refunded", "reduced"] {
        node.order(order).confirm().expect(200);
    }
    node.order("refunded").cancel_with(&json!({"reason": "user", "refund": true})).expect(200);
    let sink = Sink::start(&database, &node);
    wait_for_all(&database, &node);
    drop(sink);
    node.grab("open", "bob").of("A", 4).granted();
    shop.start(&node, 2);
    shop.wait_for(50);
    shop.stop();
    node.cli(&["backup", &file("backup")]).ok();
    drop(node);

    let paid =
        "SELECT order_id FROM orders WHERE pin = 'alice' AND confirmed_at IS NOT NULL ORDER BY 1";
    for name in ["newer", "older"] {
        let restore = ["restore", &file("backup")];
        let node = node_created_by(&restore, &[], &home.path().join(name));
        let kept = json!({"items": [{"promotion_id": "A", "quantity": 1}], "refund": true});
        node.order("reduced").change(&kept).expect(200);
        // The payment belongs to the history that the second restore discards.
        let order = node.order("unpaid");
        if name == "newer" { order.confirm() } else { order.cancel("user") }.expect(200);
        shop.start(&node, 2);
        let reconcile = ["--reconcile", &file("lost.ndjson")];
        let _sink = Sink::of(database.sink(&node.http_address(), &reconcile));
        shop.wait_for(100);
        shop.stop();
        assert_rebuilds_exactly(&database, &node);
        let lines =
            "SELECT order_id, quantity FROM order_lines WHERE promotion_id = 'A' ORDER BY 1";
        let expected = [["open", "4"], ["reduced", "1"], ["refunded", "3"], ["unpaid", "3"]];
        assert_eq!(database.query(lines), expected);
        let purged = "SELECT order_id FROM orders WHERE order_purged_at IS NOT NULL";
        assert!(database.query(purged).is_empty(), "lost orders have no rows");
    }
    assert_eq!(database.query(paid), [["reduced"], ["refunded"]]);
}

#[test]
fn tables_in_mariadb_are_reconciled_to_one_state() {
    reconciles_to_one_state(DatabaseKind::MariaDb);
}

#[test]
fn tables_in_postgresql_are_reconciled_to_one_state() {
    reconciles_to_one_state(DatabaseKind::Postgres);
}

#[test]
fn tables_follow_an_unrelated_cluster_only_by_force_and_can_be_brought_back() {
    let Some(database) = Database::start(DatabaseKind::Postgres) else {
        return;
    };
    let node = Node::start();
    node.promotion("A").quantity(10).create();
    node.grab("paid", "alice").of("A", 3).granted();
    node.order("paid").confirm().expect(200);
    let sink = Sink::start(&database, &node);
    wait_for_all(&database, &node);
    drop(sink);
    let state = whole_state(&node);
    let reconcile = |cluster: &Node| {
        let mut sink = database.sink(&cluster.http_address(), &["--reconcile"]);
        sink.arg(node.scratch("lost.ndjson"));
        sink
    };
    let orders = || database.query("SELECT order_id FROM orders").concat();

    let unrelated = Node::start();
    unrelated.promotion("A").quantity(10).create();
    run(&mut reconcile(&unrelated)).fails_naming(1, &["paid units: 3", "`qiang restore`"]);
    assert_eq!(orders(), ["paid"]);

    let history = database.query("SELECT history, feed_cursor / 65536 FROM sink_state");
    let backup = node.scratch(&format!("lost.ndjson.{}.backup", history[0].join("-")));
    let follow = |cluster: &Node, expected: &[&str]| {
        let mut forced = reconcile(cluster);
        forced.arg("--force");
        let _sink = Sink::of(forced);
        wait_until(WITHIN, "the tables follow the cluster", || {
            let found = orders();
            (found == expected).then_some(()).ok_or(format!("{found:?}"))
        });
    };
    // The new cluster's log is longer than the old one, so its length is no guard.
    for _ in 0..10 {
        unrelated.promotion_by_id("A").stop().expect(200);
        unrelated.promotion_by_id("A").resume().expect(200);
    }
    follow(&unrelated, &[]);
    let restore = ["restore", backup.to_str().expect("UTF-8")];
    let recovered = node_created_by(&restore, &[], &node.scratch("recovered"));
    assert_eq!(whole_state(&recovered), state);
    follow(&recovered, &["paid"]);
}

#[test]
fn tables_are_backed_up_if_the_restored_cluster_has_no_flows_to_compare() {
    let Some(database) = Database::start(DatabaseKind::Postgres) else {
        return;
    };
    let node = Node::start();
    node.promotion("A").quantity(10).create();
    node.grab("paid", "alice").of("A", 3).granted();
    let path = |name: &str| node.scratch(name).to_str().expect("UTF-8").to_owned();
    let restored = |backup: &str| {
        let data_dir = node.scratch(&format!("{backup}.data"));
        node_created_by(&["restore", &path(backup)], &[], &data_dir)
    };
    node.cli(&["backup", &path("first")]).ok();
    node.order("paid").confirm().expect(200);
    let sink = Sink::start(&database, &node);
    wait_for_all(&database, &node);
    drop(sink);
    let position = database.query("SELECT history, feed_cursor / 65536 FROM sink_state");

    // The second restore drops the log beyond the tables' cursors, as retention would.
    let first = restored("first");
    first.promotion("B").create();
    first.cli(&["backup", &path("second")]).ok();
    let second = restored("second");
    let _sink = Sink::of(database.sink(&second.http_address(), &["--reconcile", &path("lost")]));
    wait_until(WITHIN, "the tables lose the payment", || {
        let states = database.query("SELECT state FROM orders").concat();
        (states == ["held"]).then_some(()).ok_or(states.concat())
    });
    let saved = restored(&format!("lost.{}.backup", position[0].join("-")));
    assert_eq!(saved.order("paid").state(), "confirmed");
}

#[test]
fn the_status_lists_a_sink_and_warns_of_one_that_has_stalled_or_is_behind() {
    let Some(database) = Database::start(DatabaseKind::Postgres) else {
        return;
    };
    let node = Node::start();
    let _sink = Sink::start(&database, &node);
    wait_until(WITHIN, "the sink has reported", || {
        let sinks = node.get("/v1/cluster").expect(200)["sinks"].clone();
        let is_listed = sinks[0]["name"] == database.url() && sinks[0]["lag_ms"] == 0;
        is_listed.then_some(()).ok_or(sinks.to_string())
    });
    let report = |body: Value| node.post("/v1/cluster/sinks", &body);
    report(json!({"name": ""})).invalid_field("name");
    let stalled = report(json!({"name": "stuck", "stalled_ms": 600_000}));
    assert_eq!(stalled.status, 204);
    let slow = report(json!({"name": "slow", "stalled_ms": 0, "lag_ms": 600_000}));
    assert_eq!(slow.status, 204);
    let status = node.cli(&["status"]);
    status.ok();
    assert_eq!(status.stderr.matches("has stalled").count(), 1);
    assert!(status.stderr.contains("the sink stuck has stalled"));
    assert!(status.stderr.contains("the sink slow is 600 s behind"));
    let checked = node.cli(&["check"]).stdout;
    assert!(checked.contains("slow is 600 s behind"), "{checked}");
    assert!(status.stderr.contains("may reject changes") && checked.contains("may reject changes"));
}

#[test]
fn units_of_orders_from_before_the_sink_are_reported_and_not_held() {
    let Some(database) = Database::start(DatabaseKind::Postgres) else {
        return;
    };
    let node = Node::start();
    node.promotion("A").quantity(10).price(9, 5).create();
    node.promotion("idle").quantity(3).create();
    node.grab("held", "alice").of("A", 4).granted();
    node.grab("paid", "alice").of("A", 2).granted();
    let sink = database.sink(&node.http_address(), &["--create-tables", "--from", "now"]);
    let sink = Sink::of(sink);
    wait_until(WITHIN, "the sink has started", || {
        let rows = database.try_query("SELECT 1 FROM promotions")?;
        (rows.len() == 2).then_some(()).ok_or(format!("{rows:?}"))
    });
    node.order("paid").confirm().expect(200);
    node.grab("later", "bob").of("A", 1).granted();
    wait_until(WITHIN, "the later order arrives", || {
        let rows = database.query("SELECT order_id, unit_price_cents FROM order_lines");
        (rows == [["later", "5"]]).then_some(()).ok_or(format!("{rows:?}"))
    });
    drop(sink);
    let rebuilt = rebuild(&database);
    for part in ["A: 4 units were held", "A: 2 paid units", "1 order left out"] {
        assert!(rebuilt.report.contains(part), "{}", rebuilt.report);
    }
    let shown = rebuilt.node.promotion_by_id("A");
    assert_eq!(["remaining", "held", "confirmed"].map(|name| shown.number(name)), [7, 1, 2]);
    assert_eq!(rebuilt.node.promotion_by_id("idle").remaining(), 3);

    let mut completing = database.sink(&node.http_address(), &["--reconcile"]);
    completing.arg(node.scratch("lost.ndjson"));
    let _sink = Sink::of(completing);
    wait_until(WITHIN, "the earlier orders arrive", || {
        let rows = database.query("SELECT order_id FROM orders WHERE pin = 'alice'");
        (rows.len() == 2).then_some(()).ok_or(format!("{rows:?}"))
    });
    assert_rebuilds_exactly(&database, &node);
}

#[test]
fn orders_that_waited_before_the_sink_keep_their_positions_in_a_rebuild() {
    let Some(database) = Database::start(DatabaseKind::Postgres) else {
        return;
    };
    let node = Node::start();
    node.promotion("A").quantity(1).waiting_list(5).create();
    node.grab("paid", "alice").of("A", 1).granted();
    node.order("paid").confirm().expect(200);
    assert_eq!(node.grab("old", "bob").of("A", 1).waits(), Some(1));
    assert_eq!(node.grab("new", "carol").of("A", 1).waits(), Some(2));
    let sink = database.sink(&node.http_address(), &["--create-tables", "--from", "now"]);
    let sink = Sink::of(sink);
    wait_until(WITHIN, "the snapshot is loaded", || {
        let rows = database.try_query("SELECT 1 FROM sink_state WHERE pending_copy IS NULL")?;
        (rows.len() == 1).then_some(()).ok_or(format!("{rows:?}"))
    });
    drop(sink);
    let rows = database.query("SELECT order_id, state FROM orders ORDER BY 1");
    assert_eq!(rows, [["new", "waiting"], ["old", "waiting"]]);
    let rebuilt = rebuild(&database);
    assert_eq!(rebuilt.node.order("old").view()["position"], 1);
    assert_eq!(rebuilt.node.order("new").view()["position"], 2);
}

#[test]
fn a_rebuild_to_a_file_and_a_snapshot_have_the_prices_of_all_cart_items() {
    let mut node = Node::start();
    let ids = [9, 2, 5].map(|shard| id_on_shard("P", shard));
    node.promotion(&ids[0]).create();
    node.promotion(&ids[1]).price(900, 200).create();
    node.promotion(&ids[2]).price(900, 300).create();
    let cart = node.grab("cart", "alice").of(&ids[0], 1).of(&ids[1], 1);
    cart.of(&ids[2], 1).granted();
    let shown = node.order("cart").view();
    let prices = |order: &Value| [0, 1, 2].map(|at| order["items"][at]["price_cents"].as_u64());
    assert_eq!(prices(&shown), [None, Some(200), Some(300)]);
    let last_line = |text: &str| {
        serde_json::from_str::<Value>(text.lines().last().expect("a line")).expect("JSON")
    };
    assert_eq!(prices(&last_line(&node.get("/v1/changes/snapshot").text)), prices(&shown));
    let without_orders = node.get("/v1/changes/snapshot?orders=false").text;
    assert_eq!(last_line(&without_orders)["type"], "promotion");
    node.get("/v1/changes/snapshot?orders=1").invalid_field("orders");
    node.get("/v1/changes/snapshot?history=x").refused(409, "other_history");
    node.kill();
    let file = node.scratch("states.ndjson");
    let mut rebuild = Command::new(binary());
    rebuild.args(["flows", "rebuild", "--data-dir"]).arg(node.data_dir());
    run(rebuild.arg("--out").arg(&file)).ok();
    assert_eq!(last_line(&std::fs::read_to_string(file).expect("the file")), shown);
}

#[test]
fn tables_of_one_promotion_are_not_rebuilt_until_a_run_without_the_filter_completes_them() {
    let Some(database) = Database::start(DatabaseKind::Postgres) else {
        return;
    };
    let node = Node::start();
    let ids = [2, 9].map(|shard| id_on_shard("P", shard));
    for id in &ids {
        node.promotion(id).quantity(10).create();
    }
    node.grab("other", "bob").of(&ids[1], 1).granted();
    node.grab("cart", "alice").of(&ids[0], 1).of(&ids[1], 1).granted();
    let filtered = ["--create-tables", "--promotion", &ids[0]];
    let sink = Sink::of(database.sink(&node.http_address(), &filtered));
    wait_until(WITHIN, "the promotion's line arrives", || {
        let rows = database.try_query("SELECT promotion_id FROM order_lines")?;
        (rows.concat() == ids[..1]).then_some(()).ok_or(format!("{rows:?}"))
    });
    drop(sink);
    let mut refused = Command::new(binary());
    refused.args(["restore", "--replace", &database.url(), "--data-dir"]);
    refused.arg(node.scratch("rebuilt"));
    run(refused.env("QIANG_DATABASE_PASSWORD", DATABASE_PASSWORD))
        .fails_naming(2, &["--promotion"]);
    let _sink = Sink::start(&database, &node);
    wait_for_all(&database, &node);
    has_everything(&database, &node, &ids);
    assert_rebuilds_exactly(&database, &node);
}

#[test]
fn a_rebuilt_node_is_complete_from_its_first_decision() {
    let Some(database) = Database::start(DatabaseKind::Postgres) else {
        return;
    };
    let node = Node::start();
    let declare = |node: &Node, version: u64, channels: Value| {
        let config = json!({"version": version, "channels": channels});
        node.put("/v1/config", &config).expect(200);
    };
    declare(&node, 0, json!(["kiosk"]));
    let price = json!({"original_cents": 900, "promotion_cents": 500, "currency": "CNY"});
    let create = json!({"promotion_id": "A", "quantity": 5, "price": price});
    let created = node.post("/v1/promotions", &create).expect(201);
    assert_eq!(created["channels"][4], "kiosk");
    declare(&node, 1, json!(["kiosk", "phone"]));
    node.grab("paid", "alice").of("A", 1).granted();
    node.order("paid").confirm().expect(200);
    let _sink = Sink::start(&database, &node);
    wait_for_all(&database, &node);

    let RebuiltNode { node, report, .. } = &rebuild(&database);
    assert!(report.contains("audit trail is not restored"), "{report}");
    let refund = json!({"reason": "user", "refund": true});
    node.order("paid").cancel_with(&refund).expect(200);
    let returned = &node.changes("")[0];
    assert_eq!(returned["pin"], "alice");
    assert_eq!(returned["items"][0]["price_cents"], 500);
    let audit = node.get("/v1/audit?order_id=paid").expect(200);
    assert_eq!(audit["entries"][0]["action"], "order.refunded");
    node.post("/v1/promotions", &create).expect(200);
}
