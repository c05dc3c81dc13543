//! A sum over `order_lines` can count each unit once, although a pool has rows of its own.

use super::database::{Sink, WITHIN};
use super::recovery::assert_rebuilds_exactly;
use qiang_tests::{Database, DatabaseKind, Node, id_on_shard, wait_until};
use serde_json::json;

/// The query of the manual, without its join.
const SOLD: &str = "SELECT SUM(quantity - pooled_quantity), \
    SUM((quantity - pooled_quantity) * unit_price_cents) FROM order_lines";

fn wait_for_sold(database: &Database, units: u64, cents: u64) {
    let expected = [[units.to_string(), cents.to_string()]];
    wait_until(WITHIN, "the sums are right", || {
        let sums = database.try_query(SOLD)?;
        (sums == expected).then_some(()).ok_or(format!("{sums:?}"))
    });
}

fn counts_each_unit_once(kind: DatabaseKind) {
    let Some(database) = Database::start(kind) else {
        return;
    };
    let node = Node::start();
    // The flows of the pool come after those of one member, and before those of the other.
    let [front, hall, back] = [("front", 2), ("hall", 5), ("back", 9)];
    let [front, hall, back] = [front, hall, back].map(|(name, shard)| id_on_shard(name, shard));
    node.promotion(&hall).price(9000, 1).create();
    for (id, cents) in [(&front, 1000), (&back, 100)] {
        let member = node.promotion(id).pools(&[&hall]);
        member.price(9000, cents).create();
    }
    let grab = node.grab("o-1", "alice").of(&front, 3).of(&back, 2);
    grab.of(&hall, 4).granted();
    let sink = Sink::start(&database, &node);
    wait_for_sold(&database, 9, 3204);

    let change = |field: &str, id: &str, quantity: u32| {
        let change = json!({field: [{"promotion_id": id, "quantity": quantity}]});
        node.order("o-1").change(&change).expect(200);
    };
    change("items", &front, 1);
    wait_for_sold(&database, 7, 1204);
    change("take", &back, 5);
    wait_for_sold(&database, 10, 1504);
    let cancel = json!({"reason": "stock", "missing": [front]});
    node.order("o-1").cancel_with(&cancel).expect(200);
    assert_rebuilds_exactly(&database, &node);
    drop(sink);

    // The previous release has none of these columns. Its tables also have an order that was
    // purged.
    database.query(&format!(
        "ALTER TABLE order_lines DROP COLUMN pooled_quantity, DROP COLUMN stock_missing; \
         ALTER TABLE sink_state DROP COLUMN stock_cursor; \
         INSERT INTO orders (order_id, state, log_index, order_purged_at) \
         SELECT 'old', state, log_index, granted_at FROM orders; \
         INSERT INTO order_lines (order_id, promotion_id, quantity, granted_at, unit_price_cents) \
         SELECT 'old', promotion_id, 1, granted_at, unit_price_cents FROM order_lines \
         WHERE promotion_id <> '{back}'"
    ));
    let sink = Sink::start(&database, &node);
    wait_for_sold(&database, 11, 2504);
    drop(sink);

    // After a rollback, its sink does not move `stock_cursor`, and writes rows with the defaults.
    database.query(
        "UPDATE order_lines SET pooled_quantity = 0, stock_missing = NULL; \
         UPDATE sink_state SET stock_cursor = 1",
    );
    let _sink = Sink::start(&database, &node);
    wait_for_sold(&database, 11, 2504);
    assert_rebuilds_exactly(&database, &node);
}

#[test]
fn a_sum_in_mariadb_counts_each_unit_once() {
    counts_each_unit_once(DatabaseKind::MariaDb);
}

#[test]
fn a_sum_in_postgresql_counts_each_unit_once() {
    counts_each_unit_once(DatabaseKind::Postgres);
}
