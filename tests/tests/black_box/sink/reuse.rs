//! The tables keep a purged sale and its orders when their ids are used again.

use super::database::{Sink, WITHIN, wait_for_all};
use super::recovery::assert_rebuilds_exactly;
use crate::sale::erasure::{LEAVER, erase, has_leaver};
use qiang_tests::{Database, DatabaseKind, FakeClock, Node, binary, run, wait_until};
use std::process::Command;

/// The sales of the id `MILK` and of its pool, one season after another.
struct Seasons {
    node: Node,
    clock: FakeClock,
    /// The clock stays behind, so that a restored node can use the real time.
    seconds_ahead: i64,
}

/// The id of an order in every season. It is as long as an id can be.
fn long_id() -> String {
    "o".repeat(128)
}

impl Seasons {
    fn start() -> Option<Self> {
        let seconds_ahead = -1800;
        let clock = FakeClock::ahead(seconds_ahead)?;
        let node = clock.apply_to(Node::builder()).start();
        node.cli(&["config", "set", "order_retention_ms=60000", "--yes"]).ok();
        // A reconcile needs a promotion that the tables and the cluster share.
        node.promotion("lasting").create();
        Some(Seasons { node, clock, seconds_ahead })
    }

    fn close(&self) {
        for id in ["MILK", "dairy"] {
            self.node.promotion_by_id(id).delete().expect(200);
        }
    }

    fn purge(&mut self) {
        self.seconds_ahead += 600;
        self.clock.restart_ahead(&mut self.node, self.seconds_ahead);
        wait_for_purge(&self.node);
    }

    fn back_up(&self, name: &str) {
        let file = self.node.scratch(name);
        self.node.cli(&["backup", file.to_str().expect("UTF-8")]).ok();
    }

    /// A node that starts from a backup. It has none of the flows before the backup.
    fn restored(&self, name: &str) -> Node {
        let data_dir = self.node.scratch(&format!("{name}.data"));
        let mut restore = Command::new(binary());
        restore.arg("restore").arg(self.node.scratch(name));
        run(restore.args(["--copy", "--data-dir"]).arg(&data_dir)).ok();

        let mut node = Node::builder().data_dir(&data_dir).prepare();
        node.restart();
        node
    }
}

/// Opens the sale, and reserves one unit for each of two orders.
fn open(node: &Node, pin: &str, cents: u64) {
    node.promotion("dairy").quantity(cents).create();
    node.promotion("MILK").pools(&["dairy"]).price(9000, cents).create();
    for order in ["ann-0", &long_id()] {
        node.grab(order, pin).of("MILK", 1).granted();
    }
}

fn pay(node: &Node) {
    for order in ["ann-0", &long_id()] {
        node.order(order).confirm().expect(200);
    }
}

fn wait_for_purge(node: &Node) {
    wait_until(WITHIN, "the sale is purged", || {
        let statuses = ["MILK", "dairy"].map(|id| node.get(&format!("/v1/promotions/{id}")).status);
        (statuses == [404; 2]).then_some(()).ok_or(format!("{statuses:?}"))
    });
}

fn copy(database: &Database, node: &Node) {
    let _sink = Sink::start(database, node);
    wait_for_all(database, node);
}

fn reconcile(database: &Database, node: &Node) {
    let mut command = database.sink(&node.http_address(), &["--reconcile"]);
    command.arg(node.scratch("lost.ndjson"));
    let _sink = Sink::of(command);

    let history = node.get("/v1/changes?after=now").expect(200)["history"].clone();
    wait_until(WITHIN, "the tables are reconciled", || {
        let rows =
            database.try_query("SELECT history FROM sink_state WHERE pending_copy IS NULL")?;
        (history == rows.concat().concat()).then_some(()).ok_or(format!("{rows:?}"))
    });
}

/// Checks that the tables have exactly these seasons, each with its two paid orders. A season is
/// its price, and whether it still has its id.
#[track_caller]
fn assert_seasons(database: &Database, seasons: &[(u64, bool)]) {
    let found = database.query(
        "SELECT p.promotion_id, o.order_id, p.price_cents, l.unit_price_cents, p.confirmed, o.state, \
           p.revenue, p.promotion_purged_at, o.order_purged_at \
         FROM promotions p JOIN order_lines l ON l.promotion_id = p.promotion_id \
         JOIN orders o ON o.order_id = l.order_id \
         WHERE p.price_cents IS NOT NULL ORDER BY p.price_cents, o.order_id",
    );
    assert_eq!(found.len(), 2 * seasons.len(), "{found:?}");

    for (rows, (cents, has_id)) in found.chunks(2).zip(seasons) {
        for row in rows {
            let price = cents.to_string();
            assert_eq!(row[2..6], [&price, &price, "2", "confirmed"], "{found:?}");
            assert!(row[6].contains(&format!("\"paid_cents\":{}", 2 * cents)), "{found:?}");
            assert!(row[7..].iter().all(|at| (at == "NULL") == *has_id), "{found:?}");
        }

        let (promotion, order) =
            if *has_id { ("MILK", "ann-0") } else { (" MILK@20", " ann-0@20") };
        assert!(rows[0][0].starts_with(promotion) && rows[0][1].starts_with(order), "{found:?}");
    }

    // No row is left over, and the rows of the pool still count no unit twice.
    let totals = database.query(
        "SELECT (SELECT COUNT(*) - 1 FROM promotions), (SELECT COUNT(*) FROM orders), \
           SUM(quantity - pooled_quantity), SUM(pooled_quantity) FROM order_lines",
    );
    assert_eq!(totals.concat(), vec![(2 * seasons.len()).to_string(); 4]);
}

fn keeps_every_season(kind: DatabaseKind) {
    let (Some(database), Some(mut seasons)) = (Database::start(kind), Seasons::start()) else {
        return;
    };
    open(&seasons.node, LEAVER, 100);
    pay(&seasons.node);
    seasons.close();
    seasons.purge();
    copy(&database, &seasons.node);

    // The transaction fails after it has renamed the rows.
    open(&seasons.node, "bob", 200);
    database.query("ALTER TABLE promotions ADD CONSTRAINT no_second CHECK (original <> 200)");
    run(&mut database.sink(&seasons.node.http_address(), &[])).fails_naming(5, &["no_second"]);
    let ids = database.query("SELECT DISTINCT promotion_id FROM order_lines ORDER BY 1");
    assert_eq!(ids, [["MILK"], ["dairy"]]);
    database.query("ALTER TABLE promotions DROP CONSTRAINT no_second");

    // One transaction has a whole season, and the reuse of its ids.
    pay(&seasons.node);
    seasons.close();
    seasons.purge();
    open(&seasons.node, "carol", 300);
    pay(&seasons.node);
    copy(&database, &seasons.node);
    let all = [(100, false), (200, false), (300, true)];
    assert_seasons(&database, &all);
    let indexed = "SELECT buyer_order_id FROM buyer_index ORDER BY 1";
    assert_eq!(database.query(indexed), database.query("SELECT order_id FROM orders ORDER BY 1"));

    let names_leaver = || {
        ["SELECT * FROM orders", "SELECT flow FROM flows"]
            .map(|query| has_leaver(database.query(query).concat().concat()))
    };
    assert_eq!(names_leaver(), [true, true]);
    erase(&seasons.node, LEAVER).expect(200);
    copy(&database, &seasons.node);
    assert_eq!(names_leaver(), [false, false]);
    let pins = database.query("SELECT DISTINCT pin FROM orders WHERE pin IS NOT NULL ORDER BY 1");
    assert_eq!(pins, [["bob"], ["carol"]]);

    let rebuilt = assert_rebuilds_exactly(&database, &seasons.node);
    reconcile(&database, &rebuilt.node);
    assert_seasons(&database, &all);
}

#[test]
fn mariadb_keeps_every_use_of_an_id() {
    keeps_every_season(DatabaseKind::MariaDb);
}

#[test]
fn mysql_keeps_every_use_of_an_id() {
    keeps_every_season(DatabaseKind::MySql);
}

#[test]
fn postgresql_keeps_every_use_of_an_id() {
    keeps_every_season(DatabaseKind::Postgres);
}

/// The sink misses the purge, and either reads the reuse or misses it too. Then a restore undoes
/// both.
fn reconciles_reused_ids(kind: DatabaseKind, misses_reuse: bool) {
    let (Some(database), Some(mut seasons)) = (Database::start(kind), Seasons::start()) else {
        return;
    };
    open(&seasons.node, "alice", 100);
    pay(&seasons.node);
    copy(&database, &seasons.node);
    seasons.back_up("open");
    add_parcel(&database, kind);
    seasons.close();
    seasons.purge();

    if misses_reuse {
        open(&seasons.node, "bob", 200);
    }
    seasons.back_up("purged");
    let node = seasons.restored("purged");
    if !misses_reuse {
        open(&node, "bob", 200);
    }
    pay(&node);
    reconcile(&database, &node);
    assert_seasons(&database, &[(100, false), (200, true)]);

    let node = seasons.restored("open");
    reconcile(&database, &node);
    assert_seasons(&database, &[(100, true)]);
    assert_eq!(database.query("SELECT * FROM parcels"), [["ann-0", "MILK"]]);
}

/// Adds a table of the shop, whose row refers to an order and a promotion as the manual describes.
fn add_parcel(database: &Database, kind: DatabaseKind) {
    let id = match kind {
        DatabaseKind::Postgres => "text",
        _ => "VARCHAR(128) COLLATE utf8mb4_bin",
    };
    database.query(&format!(
        "CREATE TABLE parcels (of_order {id}, of_sale {id}, \
           FOREIGN KEY (of_order) REFERENCES orders (order_id) ON UPDATE CASCADE, \
           FOREIGN KEY (of_sale) REFERENCES promotions (promotion_id) ON UPDATE CASCADE)"
    ));
    database.query("INSERT INTO parcels VALUES ('ann-0', 'MILK')");
}

/// The reused sale has more lines than one statement renames.
fn renames_a_large_sale(kind: DatabaseKind) {
    let (Some(database), Some(mut seasons)) = (Database::start(kind), Seasons::start()) else {
        return;
    };
    open(&seasons.node, "alice", 100);
    pay(&seasons.node);
    seasons.close();
    seasons.purge();
    copy(&database, &seasons.node);

    let (numbers, second) = match kind {
        DatabaseKind::Postgres => ("generate_series(1, 25000) AS seq", "seq * INTERVAL '1 second'"),
        _ => ("seq_1_to_25000", "INTERVAL seq SECOND"),
    };
    database.query(&format!(
        "INSERT INTO order_lines (order_id, promotion_id, quantity, granted_at) \
         SELECT CONCAT('o-', seq), 'MILK', 1, TIMESTAMP '2026-01-01 00:00:00' + {second} FROM {numbers}"
    ));
    seasons.node.promotion("MILK").create();
    copy(&database, &seasons.node);

    let renamed = "SELECT COUNT(*) FROM order_lines WHERE promotion_id LIKE ' MILK@%'";
    assert_eq!(database.query(renamed), [["25002"]]);
}

#[test]
fn mariadb_renames_a_large_sale_in_parts() {
    renames_a_large_sale(DatabaseKind::MariaDb);
}

#[test]
fn postgresql_renames_a_large_sale_in_parts() {
    renames_a_large_sale(DatabaseKind::Postgres);
}

#[test]
fn postgresql_reads_no_lines_of_other_sales_to_rename_one() {
    let database = Database::start(DatabaseKind::Postgres);
    let (Some(database), Some(mut seasons)) = (database, Seasons::start()) else {
        return;
    };
    open(&seasons.node, "alice", 100);
    pay(&seasons.node);
    seasons.close();
    seasons.purge();
    copy(&database, &seasons.node);

    database.query(
        "INSERT INTO order_lines (order_id, promotion_id, quantity, granted_at) \
         SELECT 'o-' || n, 'other-' || n % 20, 1, now() FROM generate_series(1, 20000) AS n",
    );
    database.query("ANALYZE order_lines");

    // A session publishes its counters when it ends, so wait for the updates of the sink's.
    let counters = || -> Vec<u64> {
        let row = database.query(
            "SELECT n_tup_upd, seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables \
             WHERE relname = 'order_lines'",
        );
        row.concat().iter().map(|count| count.parse().expect("a number")).collect()
    };
    let before = counters();
    seasons.node.promotion("MILK").create();
    copy(&database, &seasons.node);
    let read = wait_until(WITHIN, "the rename is counted", || {
        let after = counters();
        (after[0] >= before[0] + 2).then(|| after[1] - before[1]).ok_or(format!("{after:?}"))
    });
    assert!(read < 1000, "{read} lines were read");
}

#[test]
fn a_reconcile_of_mariadb_keeps_a_sale_whose_reuse_it_has_missed() {
    reconciles_reused_ids(DatabaseKind::MariaDb, true);
}

#[test]
fn a_reconcile_of_mysql_keeps_a_sale_whose_purge_it_has_missed() {
    reconciles_reused_ids(DatabaseKind::MySql, false);
}

#[test]
fn a_reconcile_of_postgresql_keeps_a_sale_whose_reuse_it_has_missed() {
    reconciles_reused_ids(DatabaseKind::Postgres, true);
}

#[test]
fn a_purge_that_a_restored_cluster_repeats_preserves_no_lost_order() {
    let database = Database::start(DatabaseKind::Postgres);
    let (Some(database), Some(mut seasons)) = (database, Seasons::start()) else {
        return;
    };
    open(&seasons.node, "alice", 100);
    pay(&seasons.node);
    seasons.close();
    seasons.back_up("closed");
    seasons.purge();
    open(&seasons.node, "bob", 200);
    pay(&seasons.node);
    copy(&database, &seasons.node);

    let node = seasons.restored("closed");
    wait_for_purge(&node);
    reconcile(&database, &node);
    assert_seasons(&database, &[(100, false)]);
}

/// The lost history has a whole sale, its purge, and the reuse of its ids.
fn counts_a_recovered_order_once(kind: DatabaseKind) {
    let (Some(database), Some(mut seasons)) = (Database::start(kind), Seasons::start()) else {
        return;
    };
    seasons.back_up("before");
    for cents in [100, 200] {
        open(&seasons.node, "alice", cents);
        pay(&seasons.node);
        seasons.close();
        seasons.purge();
    }
    copy(&database, &seasons.node);

    let node = seasons.restored("before");
    open(&node, "alice", 100);
    pay(&node);
    reconcile(&database, &node);
    assert_seasons(&database, &[(100, true)]);

    let lost = std::fs::read_to_string(node.scratch("lost.ndjson")).expect("the lost flows");
    assert!(lost.contains("ann-0"), "{lost}");
}

#[test]
fn mariadb_counts_a_recovered_order_once() {
    counts_a_recovered_order_once(DatabaseKind::MariaDb);
}

#[test]
fn mysql_counts_a_recovered_order_once() {
    counts_a_recovered_order_once(DatabaseKind::MySql);
}

#[test]
fn postgresql_counts_a_recovered_order_once() {
    counts_a_recovered_order_once(DatabaseKind::Postgres);
}

#[test]
fn a_restored_order_keeps_its_flows_beside_a_lost_successor_that_no_file_has() {
    let database = Database::start(DatabaseKind::Postgres);
    let (Some(database), Some(mut seasons)) = (database, Seasons::start()) else {
        return;
    };
    for cents in [100, 200] {
        open(&seasons.node, "alice", cents);
        pay(&seasons.node);
        seasons.back_up(&cents.to_string());
        seasons.close();
        seasons.purge();
    }
    copy(&database, &seasons.node);
    database.query("DELETE FROM flows WHERE type = 'granted'");

    reconcile(&database, &seasons.restored("100"));
    let ids = database.query("SELECT DISTINCT order_id FROM flows WHERE order_id LIKE '%ann-0%'");
    assert_eq!(ids, [["ann-0"]]);
    assert_eq!(database.query("SELECT COUNT(*) FROM orders"), [["4"]]);
}

#[test]
fn a_reconcile_with_an_empty_cluster_keeps_purged_sales() {
    let database = Database::start(DatabaseKind::Postgres);
    let (Some(database), Some(mut seasons)) = (database, Seasons::start()) else {
        return;
    };
    open(&seasons.node, "alice", 100);
    pay(&seasons.node);
    seasons.node.promotion_by_id("lasting").delete().expect(200);
    seasons.close();
    seasons.purge();
    copy(&database, &seasons.node);

    reconcile(&database, &Node::start());
    let counts = "SELECT (SELECT COUNT(*) FROM promotions), (SELECT COUNT(*) FROM orders)";
    assert_eq!(database.query(counts), [["3", "2"]]);
}
