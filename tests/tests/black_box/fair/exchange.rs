//! Exchanges: an order takes other or more units in one decision.

use super::{WITHIN, assert_flows_add_up, fields, item};
use crate::http::roles::{RoleNode, token};
use qiang_tests::{Node, id_on_another_shard, wait_until};
use serde_json::json;

#[test]
fn an_exchange_is_one_decision_and_safe_to_retry() {
    let node = Node::start();
    let large = id_on_another_shard("L", &["M"]);
    let medium = node.promotion("M").create();
    let larger = node.promotion(&large).quantity(1).create();
    node.grab("o-1", "alice").of("M", 1).granted();
    let order = node.order("o-1");
    let before = order.confirm().expect(200);
    let swap = |units, refund| json!({"items": [item("M", 0)], "take": [item(&large, units)], "refund": refund});
    order.change(&swap(2, true)).refused(409, "sold_out");
    order.change(&swap(1, false)).refused(409, "order_confirmed");
    let unknown = json!({"take": [item("nowhere", 1)]});
    order.change(&unknown).refused(404, "promotion_not_found");
    assert_eq!(order.view(), before);

    let after = order.change(&swap(1, true)).expect(200);
    assert_eq!(order.change(&swap(1, true)).expect(200), after);
    assert_eq!(fields(&after["items"][0], "promotion_id quantity"), json!([large, 1]));
    assert_eq!((medium.number("confirmed"), larger.number("confirmed")), (0, 1));
    let changes = node.changes("&type=order.changed");
    let moved = [0, 1].map(|at| fields(&changes[0]["items"][at], "quantity released taken"));
    assert_eq!((changes.len(), json!(moved)), (1, json!([[0, 1, null], [1, 0, 1]])));
    wait_until(WITHIN, "the timeline has the exchange", || {
        let totals = &node.get("/v1/timeline").expect(200)["totals"];
        let counts = fields(totals, "orders granted confirmed refunded exchanged");
        (counts == json!([1, 2, 2, 0, 1])).then_some(()).ok_or(counts.to_string())
    });
    order.cancel_with(&json!({"reason": "user", "refund": true})).expect(200);
    assert_eq!(larger.remaining(), 1);
    assert_flows_add_up(node);
}

#[test]
fn an_exchange_refunds_only_what_the_buyer_gets_back() {
    let node = Node::start();
    let large = id_on_another_shard("L", &["M"]);
    let medium = node.promotion("M").price(9_000, 3_000).create();
    let larger = node.promotion(&large).price(9_000, 7_000).create();
    node.grab("o-1", "alice").of("M", 1).granted();
    let order = node.order("o-1");
    order.confirm().expect(200);
    // Returns the action in the audit trail, and the amounts of the new and the old promotion.
    let exchange = |from: &str, to: &str, option: &str| {
        let change = json!({"items": [item(from, 0)], "take": [item(to, 1)], option: true});
        order.change(&change).expect(200);
        let change = node.changes("&type=order.changed").pop().unwrap();
        let amounts = [to, from].map(|id| {
            let mut amounts = change["amounts"].as_array().unwrap().iter();
            let amount = amounts.find(|amount| amount["promotion_id"] == id).unwrap();
            fields(amount, "paid_cents refunded_cents moved_cents")
        });
        let audit = node.get("/v1/audit?order_id=o-1&order=desc").expect(200);
        json!([audit["entries"][0]["action"], amounts[0], amounts[1]])
    };
    let swapped = json!(["order.exchanged", [0, 0, 3_000], [0, 0, -3_000]]);
    assert_eq!(exchange("M", &large, "keep_price"), swapped);
    assert_eq!(exchange(&large, "M", "keep_price"), swapped);
    let dearer = json!(["order.exchanged", [4_000, 0, 3_000], [0, 0, -3_000]]);
    assert_eq!(exchange("M", &large, "refund"), dearer);
    assert_eq!(order.view().get("refunds"), None);
    let cheaper = json!(["order.refunded", [0, 0, 3_000], [0, 4_000, -3_000]]);
    assert_eq!(exchange(&large, "M", "refund"), cheaper);
    assert_eq!(order.view()["refunds"][0]["refunded_cents"], 4_000);
    let revenue =
        [&medium, &larger].map(|it| fields(&it.view()["revenue"][0], "paid_cents refunded_cents"));
    assert_eq!(json!(revenue), json!([[3_000, 0], [4_000, 4_000]]));
    assert_flows_add_up(node);
}

#[test]
fn new_units_have_the_current_price_and_count_towards_limits() {
    let node = Node::start();
    let sale = node.promotion("A").per_pin(3).price(900, 500).create();
    node.grab("o-1", "alice").of("A", 1).granted();
    sale.merge(&json!({"price": {"promotion_cents": 700}})).expect(200);
    let take = |units| node.order("o-1").change(&json!({"take": [item("A", units)]}));
    take(4).refused(409, "pin_limit");
    let grown = &take(3).expect(200)["items"][0];
    assert_eq!(fields(grown, "quantity price_cents"), json!([3, 500]));
    assert_eq!(fields(&grown["added"][0], "quantity price_cents"), json!([2, 700]));
    let csv = node.get("/v1/orders.csv").text;
    assert!(csv.contains(",A,1,5.00,CNY,") && csv.contains(",A,2,7.00,CNY,"), "{csv}");
    assert_eq!(take(0).expect(200)["state"], "returned");
    assert_flows_add_up(node);
}

#[test]
fn checkout_may_exchange_units_and_change_nothing_else() {
    let RoleNode { node, .. } = RoleNode::start(Node::builder());
    let status = |role, change| node.with_token(&token(role)).order("o-1").change(&change).status;
    node.with_token(&token("checkout")).grab("o-1", "alice").of("A", 1).granted();
    let take = json!([item("A", 2)]);
    for (change, of_checkout) in [
        (json!({"take": take}), 200),
        (json!({"take": []}), 400),
        (json!({"items": take}), 403),
        (json!({"take": take, "refund": true}), 403),
        (json!({"take": take, "keep_price": true}), 403),
        (json!({"take": take, "restock": false}), 403),
        (json!({"take": take, "pin": "bob"}), 403),
    ] {
        assert_eq!(status("checkout", change.clone()), of_checkout, "{change}");
        assert_eq!(status("merchandiser", change.clone()), 403, "{change}");
        assert_ne!(status("support", change.clone()), 403, "{change}");
    }
}

#[test]
fn a_refused_exchange_lists_the_orders_of_an_ip_address_only_to_admins() {
    let RoleNode { node, .. } = RoleNode::start(Node::builder());
    let admin = node.with_token(&token("admin"));
    admin.promotion("limited").per_ip(1).create();
    for (order, pin, promotion) in [("of-alice", "alice", "limited"), ("of-bob", "bob", "A")] {
        let grab = json!({
            "order_id": order, "pin": pin, "ip": "203.0.113.9", "channel": "app",
            "items": [item(promotion, 1)],
        });
        admin.post("/v1/grabs", &grab).expect(200);
    }
    for role in ["checkout", "support", "admin"] {
        let client = node.with_token(&token(role));
        let take = json!({"take": [item("limited", 1)]});
        let response = client.order("of-bob").change(&take);
        response.refused(409, "ip_limit");
        let is_listed = response.text.contains("of-alice");
        assert_eq!(is_listed, role == "admin", "{role}: {response}");
    }
}
