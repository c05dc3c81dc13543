//! The time that a waiting list gives a served buyer does not extend to the units that she adds.

use qiang_tests::{Node, parse_rfc3339_ms, rfc3339};
use serde_json::{Value, json};

use super::{item, wait_for_states};

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;

/// Serves the order `id` from a new promotion of that name, whose own timeout is 20 minutes.
fn serve(node: &Node, id: &str, list_ms: Option<u64>) {
    let list = json!({"max": 9, "payment_timeout_ms": list_ms});
    let sale = node.promotion(id).quantity(0).with("waiting_list", list).create();
    node.grab(id, "ann").of(id, 1).waits();
    sale.patch(&json!({"add_quantity": 5})).expect(200);
    wait_for_states(node, id, "held");
}

fn pay_by_ms(order: &Value) -> i64 {
    parse_rfc3339_ms(order["pay_by"].as_str().expect("a deadline"))
}

fn take(node: &Node, order: &str, id: &str, units: u64) -> Value {
    node.order(order).change(&json!({"take": [item(id, units)]})).expect(200)
}

#[track_caller]
fn assert_due_in_20_minutes(node: &Node, order: &str) {
    let view = node.order(order).view();
    let [earliest, latest] = [10, 20].map(|minutes| parse_rfc3339_ms(&rfc3339(minutes * 60_000)));
    assert!((earliest..=latest).contains(&pay_by_ms(&view)), "{view}");
}

#[test]
fn a_served_buyer_who_adds_or_exchanges_units_gets_their_timeout() {
    let node = Node::start();
    node.promotion("flash").create();
    node.promotion("slow").payment_timeout_ms(2 * DAY_MS).create();
    let orders = ["adds", "doubles", "exchanges", "reserves", "delays", "unlisted"];
    for order in orders {
        serve(&node, order, Some(DAY_MS));
    }

    take(&node, "adds", "flash", 5);
    take(&node, "doubles", "doubles", 2);
    let exchange = json!({"items": [item("exchanges", 0)], "take": [item("flash", 1)]});
    node.order("exchanges").change(&exchange).expect(200);
    node.grab("reserves", "ann").of("reserves", 1).of("flash", 1).replace(1).granted();

    take(&node, "delays", "slow", 1);
    take(&node, "delays", "flash", 1);

    node.promotion_by_id("unlisted").patch(&json!({"waiting_list": null})).expect(200);
    take(&node, "unlisted", "flash", 1);

    for order in orders {
        assert_due_in_20_minutes(&node, order);
    }
}

#[test]
fn a_served_order_keeps_its_deadline_unless_it_gains_units_with_a_shorter_timeout() {
    let node = Node::start();
    node.promotion("flash").create();
    node.promotion("slow").payment_timeout_ms(2 * DAY_MS).create();

    serve(&node, "offer", Some(DAY_MS));
    let served = node.order("offer").view();
    node.grab("offer", "ann").of("offer", 1).replace(1).response().expect(200);
    assert_eq!(pay_by_ms(&take(&node, "offer", "slow", 1)), pay_by_ms(&served));

    serve(&node, "plain", None);
    let moved = node.order("plain").change(&json!({"pay_by": rfc3339(3_600_000)})).expect(200);
    assert_eq!(pay_by_ms(&take(&node, "plain", "flash", 1)), pay_by_ms(&moved));
}
