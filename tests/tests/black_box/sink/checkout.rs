//! An order that is held again has only its new units in the tables, and its money counts once.

use super::database::{Sink, WITHIN, wait_for_all};
use super::recovery::assert_rebuilds_exactly;
use qiang_tests::{Database, DatabaseKind, Node, id_on_shard, rfc3339, wait_until};
use serde_json::json;

const SOLD: &str = "SELECT order_id, quantity, unit_price_cents FROM orders \
    JOIN order_lines USING (order_id) \
    WHERE state = 'confirmed' AND reason IS NULL AND quantity > 0 ORDER BY 1";

/// One key changes after the sink has stored it, and one within the sink's batch. The others stay.
fn changes_keys(database: &Database, node: &Node) {
    let limits = json!({"per_key": {"card": 2, "device": 2}});
    node.promotion("keyed").with("limits", limits).create();
    let cart = |id, revision, keys| {
        let cart = node.grab(id, id).replace(revision).of("keyed", 1);
        cart.with("keys", keys).body()
    };
    let (first, second) = (json!({"card": "old", "device": "d"}), json!({"card": "new"}));
    node.post("/v1/grabs", &cart("stored", 1, first.clone())).expect(200);
    wait_for_all(database, node);
    let grabs =
        [cart("stored", 2, second.clone()), cart("queued", 1, first), cart("queued", 2, second)];
    node.grab_batch(&grabs).expect(200);
    wait_for_all(database, node);
    let changes = node.changes("&order_id=queued");
    let hash = |change: usize, key: usize| changes[change]["key_hashes"][key]["hash"].as_str();
    let expected =
        format!("card={} device={}", hash(1, 0).expect("a key"), hash(0, 1).expect("a key"));
    let rows = database.query("SELECT key_hashes FROM order_lines WHERE promotion_id = 'keyed'");
    assert_eq!(rows.concat(), [expected.as_str(); 2]);
}

/// Ann's order expires at a mistaken price. The sale is then called off, and reopened.
fn reopens_after_a_call_off(node: &Node) {
    let watch = node.promotion("watch").price(129_900, 100).payment_timeout_ms(1).create();
    node.grab("mistaken", "ann").replace(1).of("watch", 1).granted();
    node.order("mistaken").wait_for_expiry();
    watch.call_off(false).expect(200);
    watch.merge(&json!({"ends_at": null, "price": {"promotion_cents": 99_900}})).expect(200);
}

#[track_caller]
fn assert_rebuild_refuses_late_payment(database: &Database, node: &Node) {
    let rebuilt = assert_rebuilds_exactly(database, node);
    rebuilt.node.order("mistaken").pay(&[("watch", 1)]).refused(409, "ended");
}

fn holds_again(kind: DatabaseKind) {
    let Some(database) = Database::start(kind) else {
        return;
    };
    let node = Node::start();
    node.disable_outage_hold();
    let sink = Sink::start(&database, &node);
    // The order gains one shard before its first, and one after it.
    let [low, first, high] = [2, 5, 9].map(|shard| id_on_shard("P", shard));
    let limits = json!({"unpaid_per_pin": 9, "unpaid_counts_cancels": true});
    for id in [&low, &first, &high] {
        node.promotion(id).price(900, 100).with("limits", limits.clone()).create();
    }
    for id in ["held", "paid"] {
        let cart = |revision| node.grab(id, id).replace(revision);
        let grabs = [cart(1).of(&first, 3), cart(2), cart(3).of(&high, 2).of(&low, 1)];
        node.grab_batch(&grabs.map(|grab| grab.body())).expect(200);
    }
    node.order("paid").pay(&[(&high, 2)]).expect(200);

    changes_keys(&database, &node);

    let short = node.promotion("short").price(900, 70).payment_timeout_ms(1).create();
    for id in ["late", "final", "expired"] {
        node.grab(id, id).replace(1).of("short", 2).granted();
        node.order(id).wait_for_expiry();
    }
    let change = json!({"price": {"promotion_cents": 80}, "ends_at": rfc3339(-1_000)});
    short.merge(&change).expect(200);
    node.order("late").pay(&[("short", 1)]).expect(200);
    wait_until(WITHIN, "the tables have the payments", || {
        let rows = database.try_query(SOLD)?;
        let is_right = rows == [["late", "1", "70"], ["paid", "2", "100"]];
        is_right.then_some(()).ok_or(format!("{rows:?}"))
    });
    node.order("final").cancel("user").expect(200);
    short.call_off(false).expect(200);
    node.order("expired").pay(&[("short", 1)]).refused(409, "ended");
    assert_eq!(short.view()["revenue"][0]["paid_cents"], 70);
    reopens_after_a_call_off(&node);
    assert_rebuild_refuses_late_payment(&database, &node);
    drop(sink);

    // A sink of an earlier release leaves these columns empty, so a snapshot must fill them.
    database.query(
        "UPDATE orders SET revision = NULL, reuse = NULL; \
         UPDATE order_lines SET earlier_unpaid = NULL; \
         UPDATE promotions SET called_off_at = NULL; UPDATE sink_state SET checkout_cursor = NULL",
    );
    let _sink = Sink::start(&database, &node);
    wait_until(WITHIN, "the rows are complete", || {
        let rows = database.try_query("SELECT order_id FROM orders WHERE revision IS NULL")?;
        rows.is_empty().then_some(()).ok_or(format!("{rows:?}"))
    });
    assert_rebuild_refuses_late_payment(&database, &node);
}

#[test]
fn mariadb_follows_orders_that_are_held_again() {
    holds_again(DatabaseKind::MariaDb);
}

#[test]
fn postgresql_follows_orders_that_are_held_again() {
    holds_again(DatabaseKind::Postgres);
}
