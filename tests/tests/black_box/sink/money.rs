//! Revenue and refunds in the tables, also after a sink that stores no money has written them.

use super::database::{Sink, wait_for_all};
use super::recovery::{assert_rebuilds_exactly, rebuild};
use crate::sale::money::sell;
use qiang_tests::{Database, DatabaseKind, Node};
use serde_json::json;

const REFUNDS: &str = "SELECT order_id, promotion_id, refunded_cents FROM order_lines \
    WHERE refunds IS NOT NULL ORDER BY order_id, promotion_id";

fn stores_money(kind: DatabaseKind) {
    let Some(database) = Database::start(kind) else {
        return;
    };
    let node = Node::start();
    sell(&node);
    let sink = Sink::start(&database, &node);
    assert_rebuilds_exactly(&database, &node);
    let expected =
        [["cart", "mug", "500"], ["cart", "ticket", "NULL"], ["refunded", "ticket", "20000"]];
    assert_eq!(database.query(REFUNDS), expected);
    let revenue = database.query("SELECT revenue FROM promotions WHERE promotion_id = 'mug'");
    let expected = r#"[{"currency":"CNY","paid_cents":500,"refunded_cents":500}]"#;
    assert_eq!(revenue, [[expected]]);

    // This refund changes rows that are already in the tables.
    let cancel = json!({"reason": "user", "refund": true});
    node.order("cart").cancel_with(&cancel).expect(200);
    assert_rebuilds_exactly(&database, &node);
    let refunds = database.query(REFUNDS);
    assert_eq!(refunds[1], ["cart", "ticket", "30000"]);
    drop(sink);

    // The previous release has none of these columns.
    database.query(
        "ALTER TABLE promotions DROP COLUMN revenue, DROP COLUMN revenue_incomplete; \
         ALTER TABLE order_lines DROP COLUMN refunded_cents, DROP COLUMN refunds; \
         ALTER TABLE sink_state DROP COLUMN revenue_cursor",
    );
    let mug = rebuild(&database).node.promotion_by_id("mug").view();
    assert_eq!(mug["revenue_incomplete"], true, "{mug}");
    node.grab("later", "dave").of("mug", 1).granted();
    let sink = Sink::start(&database, &node);
    wait_for_all(&database, &node);
    assert_rebuilds_exactly(&database, &node);
    assert_eq!(database.query(REFUNDS), refunds);
    drop(sink);

    // After a rollback, its sink moves `feed_cursor` alone, and leaves the revenue as it is.
    database
        .query("UPDATE promotions SET revenue = '[]'; UPDATE sink_state SET revenue_cursor = 1");
    node.order("later").confirm().expect(200);
    let _sink = Sink::start(&database, &node);
    assert_rebuilds_exactly(&database, &node);
}

#[test]
fn mariadb_stores_revenue_and_refunds() {
    stores_money(DatabaseKind::MariaDb);
}

#[test]
fn postgresql_stores_revenue_and_refunds() {
    stores_money(DatabaseKind::Postgres);
}
