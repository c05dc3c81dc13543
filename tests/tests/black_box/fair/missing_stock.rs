//! A cancel can take units off sale, if the real stock is missing.

use super::{assert_flows_add_up, fields, states};
use crate::redis::serving;
use qiang_tests::{Node, RedisClient, id_on_another_shard};
use serde_json::json;

#[test]
fn a_missing_unit_costs_no_waiting_order_its_place_and_its_buyer_no_strike() {
    let node = Node::start();
    let limits = json!({"unpaid_per_pin": 1, "unpaid_counts_cancels": true});
    let sale = node.promotion("A").quantity(1).waiting_list(9);
    let sale = sale.with("limits", limits).create();
    node.grab("o-1", "alice").of("A", 1).granted();
    node.grab("o-2", "bob").of("A", 1).waits();
    let cancel = json!({"reason": "stock", "restock": false});
    for reason in ["user", "stock"] {
        let cancel = json!({"reason": reason, "restock": false});
        node.order("o-1").cancel_with(&cancel).expect(200);
        assert_eq!(fields(&sale.view(), "remaining added"), json!([0, -1]));
    }
    assert_eq!(states(&node, "o-1 o-2"), "returned waiting");
    assert_eq!(node.grab("o-3", "alice").of("A", 1).waits(), Some(2));
    // A waiting order has no units to take off sale.
    node.order("o-3").cancel_with(&cancel).expect(200);
    assert_eq!(sale.number("added"), -1);
    // A cancel for another reason is no retry.
    node.order("o-2").cancel("user").expect(200);
    let late = node.order("o-2").cancel_with(&cancel);
    late.refused(409, "order_returned");
    let audit = node.get("/v1/audit?order_id=o-1").expect(200);
    assert_eq!(audit["entries"][0]["restocked"], false);
    assert_flows_add_up(node);
}

#[test]
fn a_missing_promotion_that_the_order_lacks_is_named_also_after_the_cancel() {
    let node = Node::start();
    let sale = node.promotion("A").create();
    node.grab("o-1", "alice").of("A", 1).granted();
    let cancel = |id: &str| {
        let body = json!({"reason": "stock", "missing": [id]});
        node.order("o-1").cancel_with(&body)
    };
    for _ in 0..2 {
        let problem = cancel("typo").refused(422, "order_mismatch");
        let detail = "promotion typo: `missing` names it, but the order has no such item";
        assert_eq!(problem["detail"], detail);
        assert_eq!(problem["promotion_id"], "typo");
        cancel("A").expect(200);
        assert_eq!(sale.number("added"), -1);
    }
}

#[test]
fn a_later_cancel_learns_that_the_first_one_has_restocked_its_missing_item() {
    let node = Node::start();
    let mug = id_on_another_shard("mug", &["tea"]);
    let sales = ["tea", &mug].map(|id| node.promotion(id).create());
    for order in ["restocked", "no-mug"] {
        let cart = node.grab(order, "alice").of("tea", 1).of(&mug, 2);
        cart.granted();
    }
    let everything = json!({"reason": "stock", "restock": false});
    let only = |id: &str| json!({"reason": "stock", "missing": [id]});

    let order = node.order("restocked");
    assert_eq!(order.cancel("stock").expect(200).get("missing"), None);
    for cancel in [&everything, &only("tea")] {
        order.cancel_with(cancel).refused(409, "order_returned");
    }

    let order = node.order("no-mug");
    for _ in 0..2 {
        let returned = order.cancel_with(&only(&mug)).expect(200);
        assert_eq!(returned["missing"], json!([mug]));
    }
    for cancel in [&everything, &only("tea")] {
        order.cancel_with(cancel).refused(409, "order_returned");
    }
    let other_reason = json!({"reason": "downstream", "missing": [mug]});
    order.cancel_with(&other_reason).expect(200);
    assert_eq!(order.view()["missing"], json!([mug]));
    assert_eq!(sales.map(|sale| sale.number("added")), [0, -2]);
    assert_flows_add_up(node);
}

#[test]
fn only_the_missing_items_of_a_cart_and_their_pools_lose_stock() {
    let (node, address) = serving(Node::builder());
    let mug = id_on_another_shard("mug", &["seat"]);
    let hall = node.promotion("hall").create();
    let seat = node.promotion("seat").pools(&["hall"]).create();
    let mugs = node.promotion(&mug).create();
    for order in ["single", "batch", "redis"] {
        node.grab(order, "alice").of("seat", 2).of(&mug, 1).granted();
    }
    let single = |body| node.order("single").cancel_with(&body);
    single(json!({"reason": "stock", "missing": ["hall"]})).refused(422, "order_mismatch");
    single(json!({"reason": "stock", "missing": []})).invalid_field("missing");
    single(json!({"reason": "stock", "missing": ["seat"], "restock": true}))
        .invalid_field("restock");
    single(json!({"reason": "stock", "missing": ["seat"], "restock": false})).expect(200);
    let cancel = json!({"order_id": "batch", "reason": "stock", "missing": ["seat"]});
    node.post("/v1/batch", &json!({"requests": [{"cancel": cancel}]})).expect(200);
    RedisClient::connect(&address).call("GRAB.CANCEL redis stock MISSING seat");

    assert_eq!(states(&node, "single batch redis"), "returned returned returned");
    let counters = [&hall, &seat, &mugs].map(|it| fields(&it.view(), "added held"));
    assert_eq!(json!(counters), json!([[-6, 0], [-6, 0], [0, 0]]));
    let change = &node.changes("&type=order.returned")[0];
    assert_eq!(fields(change, "restocked missing"), json!([false, ["seat"]]));
    assert_flows_add_up(node);
}
