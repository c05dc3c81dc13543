//! The database sink overwrites the rows of an erased buyer, including those of purged orders.

use super::database::{Sink, WITHIN, wait_for_all};
use super::recovery::assert_rebuilds_exactly;
use crate::sale::erasure::{
    LEAVER, erase, has_leaver, pass_on_with_a_key, purge, sell_to_leaver, with_order_to_purge,
};
use qiang_tests::{Database, DatabaseKind, FakeClock, Node, wait_until};

const ORDERS: &str = "SELECT order_id, state, pin, granted_pin, ip FROM orders ORDER BY order_id";
const FLOWS: &str = "SELECT flow FROM flows ORDER BY shard, flow_cursor";

fn tables_have_leaver(database: &Database) -> [bool; 2] {
    [ORDERS, FLOWS].map(|query| has_leaver(database.query(query).concat().concat()))
}

fn drop_tables(database: &Database) {
    database.query(
        "DROP TABLE flows, orders, order_lines, promotions, cursors, sink_state, buyer_index",
    );
}

fn overwrites_an_erased_buyer(kind: DatabaseKind) {
    let (Some(database), Some(clock)) = (Database::start(kind), FakeClock::ahead(0)) else {
        return;
    };
    let mut node = with_order_to_purge(&clock);
    purge(&mut node, &clock);
    sell_to_leaver(&node);
    let sink = Sink::start(&database, &node);
    wait_for_all(&database, &node);
    assert_eq!(tables_have_leaver(&database), [true, true]);
    erase(&node, LEAVER).expect(200);
    wait_for_all(&database, &node);
    assert_eq!(tables_have_leaver(&database), [false, false]);
    assert_rebuilds_exactly(&database, &node);
    let rows = [ORDERS, FLOWS].map(|query| database.query(query));
    let owners =
        rows[0].iter().map(|row| [&row[0], &row[2], &row[3]].map(String::as_str).join(" "));
    let expected = "cart NULL NULL, given dave NULL, kept bob bob, paid NULL NULL, \
        passed-on dave carol, purged NULL NULL, received NULL carol, refunded NULL NULL";
    assert_eq!(owners.collect::<Vec<_>>().join(", "), expected);
    assert!(rows[1].concat().concat().contains(r#""pin_hash":null"#));

    // A sink that starts now reads the redacted flows, and must write the same rows.
    drop(sink);
    drop_tables(&database);
    let sink = Sink::start(&database, &node);
    wait_for_all(&database, &node);
    assert_eq!([ORDERS, FLOWS].map(|query| database.query(query)), rows);

    // One transaction has an erasure and a later order of the same account.
    node.grab("second", "bob").of("A", 1).granted();
    wait_for_all(&database, &node);
    drop(sink);
    for order in ["kept", "second"] {
        node.order(order).confirm().expect(200);
    }
    erase(&node, "bob").expect(200);
    node.grab("third", "bob").of("A", 1).granted();
    let _sink = Sink::start(&database, &node);
    wait_for_all(&database, &node);
    assert_eq!(database.query("SELECT order_id FROM orders WHERE pin = 'bob'"), [["third"]]);
    assert_eq!(database.query("SELECT order_id FROM flows WHERE flow LIKE '%bob%'"), [["third"]]);
    let indexed = "SELECT buyer_order_id FROM buyer_index \
        WHERE buyer_order_id IN ('kept', 'second', 'third', 'paid', 'purged')";
    assert_eq!(database.query(indexed), [["third"]]);
    assert_rebuilds_exactly(&database, &node);
}

#[test]
fn an_erased_buyer_is_overwritten_in_mariadb() {
    overwrites_an_erased_buyer(DatabaseKind::MariaDb);
}

#[test]
fn an_erased_buyer_is_overwritten_in_mysql() {
    overwrites_an_erased_buyer(DatabaseKind::MySql);
}

#[test]
fn an_erased_buyer_is_overwritten_in_postgresql() {
    overwrites_an_erased_buyer(DatabaseKind::Postgres);
}

#[test]
fn an_erasure_scans_the_tables_only_if_an_earlier_version_has_written_rows() {
    let Some(database) = Database::start(DatabaseKind::Postgres) else {
        return;
    };
    let node = Node::start();
    sell_to_leaver(&node);
    let flags = ["--create-tables", "--promotion", "A"];
    let _sink = Sink::of(database.sink(&node.http_address(), &flags));
    let wait_for_count = |condition: &str, expected: &str| {
        wait_until(WITHIN, condition, || {
            let count = database.try_query(&format!("SELECT COUNT(*) FROM {condition}"))?;
            (count == [[expected]]).then_some(()).ok_or(format!("{count:?}"))
        });
    };
    wait_for_count("orders WHERE state = 'returned'", "1");
    // Rows of orders that were purged long ago, without entries in the index. They fill two pages.
    database.query(
        "INSERT INTO orders (order_id, state, pin, granted_pin, log_index) \
         SELECT 'old-' || n, 'confirmed', pin, pin, 1 \
         FROM generate_series(1, 2100) n, orders WHERE order_id = 'paid'",
    );
    erase(&node, LEAVER).expect(200);
    wait_for_count("orders WHERE pin LIKE 'leaver%'", "2100");
    // An earlier version advances only `feed_cursor`.
    database.query("UPDATE sink_state SET indexed_cursor = 1");
    erase(&node, LEAVER).expect(200);
    wait_for_count("orders WHERE pin LIKE 'leaver%'", "0");
    assert_eq!(tables_have_leaver(&database), [false, false]);
    wait_for_count("sink_state WHERE indexed_cursor = feed_cursor", "1");
}

#[test]
fn the_keys_that_an_account_added_between_two_transfers_are_erased() {
    let database = Database::start(DatabaseKind::Postgres);
    let (Some(database), Some(clock)) = (database, FakeClock::ahead(0)) else {
        return;
    };
    let mut node = clock.apply_to(Node::builder()).start();
    node.cli(&["config", "set", "order_retention_ms=60000", "--yes"]).ok();
    let old = ["old-cap", "old-shirt"];
    pass_on_with_a_key(&node, "purged", old);
    node.order("purged").confirm().expect(200);
    for id in old {
        node.promotion_by_id(id).delete().expect(200);
    }
    purge(&mut node, &clock);
    pass_on_with_a_key(&node, "live", ["cap", "shirt"]);
    let _sink = Sink::start(&database, &node);
    wait_for_all(&database, &node);
    let with_keys = "SELECT order_id FROM order_lines WHERE key_hashes IS NOT NULL ORDER BY 1";
    assert_eq!(database.query(with_keys), [["live"], ["purged"]]);

    erase(&node, LEAVER).expect(200);
    wait_for_all(&database, &node);
    assert!(database.query(with_keys).is_empty());
    let owners = database.query("SELECT pin, granted_pin FROM orders");
    assert_eq!(owners, [["dave", "carol"]; 2]);
    assert_rebuilds_exactly(&database, &node);
}
