//! The order lifecycle: read, confirm, cancel, refund, and a cancel that arrives before its grab.
//!
//! Invariant: each order ends once, and its units are released exactly once.

use qiang_tests::{Node, audit, id_on_another_shard, id_on_shard, parse_rfc3339_ms, shard_of};
use serde_json::{Value, json};

#[test]
fn an_order_is_read_back_with_all_its_fields() {
    let node = Node::start();
    node.promotion("A").payment_timeout_ms(60_000).create();
    let granted = node.grab("o-1", "alice").of("A", 2).channel("wechat").granted();
    let order = node.order("o-1").view();
    assert_eq!(order["order_id"], "o-1");
    assert_eq!(order["state"], "held");
    assert_eq!(order["pin"], "alice");
    assert_eq!(order["ip"], "203.0.113.9");
    assert_eq!(order["channel"], "wechat");
    assert_eq!(order["items"][0]["promotion_id"], "A");
    assert_eq!(order["items"][0]["quantity"], 2);
    assert_eq!(order["pay_by"], granted["pay_by"]);
    let at = |field: &str| parse_rfc3339_ms(order[field].as_str().expect("a time"));
    assert_eq!(at("pay_by") - at("granted_at"), 60_000, "{order}");
    assert_eq!(order["closed_at"], Value::Null, "{order}");
    assert_eq!(order["reason"], Value::Null, "{order}");
    assert_eq!(node.order("o-1").at("A").view(), order);
}

#[test]
fn an_order_never_seen_is_not_found() {
    let node = Node::start();
    node.promotion("A").create();
    for order in [node.order("none"), node.order("none").at("A")] {
        order.response().refused(404, "order_not_found");
        order.confirm().refused(404, "order_not_found");
        order.cancel("user").refused(404, "order_not_found");
    }
}

#[test]
fn a_paid_order_stays_confirmed() {
    let node = Node::start();
    node.promotion("A").create();
    node.grab("o-1", "alice").of("A", 2).granted();
    node.order("o-1").confirm().expect(200);
    node.order("o-1").confirm().expect(200);
    node.order("o-1").at("A").confirm().expect(200);
    assert_eq!(node.order("o-1").state(), "confirmed");
    let sale = node.promotion_by_id("A");
    assert_eq!((sale.remaining(), sale.number("confirmed")), (98, 2));
    node.order("o-1").cancel("user").refused(409, "order_confirmed");
    node.order("o-1")
        .cancel_with(&json!({"reason": "user", "refund": false}))
        .refused(409, "order_confirmed");
    assert_eq!(sale.remaining(), 98);
    sale.assert_balanced(0);
    audit(&node);
}

#[test]
fn a_cancelled_order_releases_its_units_once() {
    let node = Node::start();
    node.promotion("A").create();
    for (order, reason) in [("o-1", "user"), ("o-2", "stock"), ("o-3", "downstream")] {
        node.grab(order, "alice").of("A", 2).granted();
        assert_eq!(node.promotion_by_id("A").remaining(), 98);
        for _ in 0..3 {
            node.order(order).cancel(reason).expect(200);
        }
        let view = node.order(order).view();
        assert_eq!((&view["state"], &view["reason"]), (&json!("returned"), &json!(reason)));
        assert!(parse_rfc3339_ms(view["closed_at"].as_str().expect("a time")) > 0);
        assert_eq!(node.promotion_by_id("A").remaining(), 100);
        node.order(order).confirm().refused(409, "order_returned");
    }
    let sale = node.promotion_by_id("A");
    assert_eq!((sale.number("granted"), sale.number("returned")), (6, 6));
    sale.assert_balanced(0);
    audit(&node);
}

#[test]
fn a_refund_releases_the_units_of_a_paid_order() {
    let node = Node::start();
    node.promotion("A").create();
    node.grab("o-1", "alice").of("A", 2).granted();
    node.order("o-1").confirm().expect(200);
    let refund = json!({"reason": "user", "refund": true});
    node.order("o-1").cancel_with(&refund).expect(200);
    node.order("o-1").cancel_with(&refund).expect(200);
    node.order("o-1").cancel("user").expect(200);
    assert_eq!(node.order("o-1").state(), "returned");
    let sale = node.promotion_by_id("A");
    assert_eq!((sale.remaining(), sale.number("confirmed")), (100, 0));
    sale.assert_balanced(0);
    node.order("o-1").confirm().refused(409, "order_returned");
    node.grab("o-1", "alice").of("A", 2).refused(409, "order_returned");
    audit(&node);
}

#[test]
fn a_cancel_before_its_grab_wins() {
    let node = Node::start();
    node.promotion("A").quantity(1).create();
    let early = json!({"reason": "downstream", "promotion_ids": ["A"]});
    node.order("o-1").cancel_with(&early).expect(200);
    node.order("o-1").cancel_with(&early).expect(200);
    for _ in 0..2 {
        node.grab("o-1", "alice").of("A", 1).refused(409, "order_returned");
    }
    assert_eq!(node.promotion_by_id("A").remaining(), 1);
    node.promotion_by_id("A").assert_balanced(0);
    node.grab("o-2", "alice").of("A", 1).granted();
    audit(&node);
}

#[test]
fn a_cancel_before_its_grab_wins_where_an_earlier_one_named_another_promotion() {
    let node = Node::start();
    let right = id_on_another_shard("C", &["A"]);
    node.promotion("A").create();
    node.promotion(&right).create();
    let early = |ids: &[&str]| json!({"reason": "user", "promotion_ids": ids});
    let corrections = [
        (node.order("o-1"), "o-1", early(&[&right])),
        (node.order("o-2"), "o-2", early(&["A", &right])),
        (node.order("o-3").at("A"), "o-3", early(&[&right])),
    ];
    for (order, id, corrected) in corrections {
        order.cancel_with(&early(&["A"])).expect(200);
        order.cancel_with(&corrected).expect(200);
        order.cancel_with(&corrected).expect(200);
        for promotion in [&right, "A"] {
            node.grab(id, "alice").of(promotion, 1).refused(409, "order_returned");
        }
    }
    audit(&node);
}

#[test]
fn a_cancel_before_its_grab_that_names_an_unknown_promotion_does_nothing() {
    let node = Node::start();
    node.promotion("A").create();
    let unknown = id_on_another_shard("unknown", &["A"]);
    let problem = node
        .order("o-1")
        .cancel_with(&json!({"reason": "user", "promotion_ids": ["A", unknown]}))
        .refused(404, "promotion_not_found");
    assert_eq!(problem["promotion_id"], json!(unknown));
    node.grab("o-1", "alice").of("A", 1).granted();
    audit(&node);
}

#[test]
fn a_cancel_that_names_other_promotions_does_not_release_the_order() {
    let node = Node::start();
    let beside = id_on_shard("B", shard_of("A"));
    let elsewhere = id_on_another_shard("C", &["A"]);
    for promotion in ["A", &beside, &elsewhere] {
        node.promotion(promotion).create();
    }
    node.grab("o-1", "alice").of("A", 1).granted();
    let cancel = |id: &str| json!({"reason": "user", "refund": true, "promotion_ids": [id]});
    for order in [node.order("o-1"), node.order("o-1").at(&beside)] {
        order.cancel_with(&cancel(&beside)).refused(422, "order_mismatch");
    }
    let both = json!({"reason": "user", "refund": true, "promotion_ids": [elsewhere, beside]});
    node.order("o-1").at(&elsewhere).cancel_with(&both).refused(422, "order_mismatch");
    node.order("o-1").cancel_with(&cancel(&elsewhere)).refused(422, "order_mismatch");
    assert_eq!(node.order("o-1").at("A").state(), "held");
    audit(&node);
}

#[test]
fn a_cancel_with_another_reason_than_the_three_is_refused() {
    let node = Node::start();
    node.promotion("A").create();
    node.grab("o-1", "alice").of("A", 1).granted();
    node.order("o-1").cancel("whim").invalid_field("reason");
    node.order("o-1")
        .cancel_with(&json!({"reason": "user", "refund": "yes"}))
        .invalid_field("refund");
    node.order("o-1")
        .cancel_with(&json!({"reason": "user", "promotion_ids": "A"}))
        .invalid_field("promotion_ids");
    node.order("o-1").cancel_with(&json!({"reason": "user", "why": "so"})).invalid_field("why");
    assert_eq!(node.order("o-1").state(), "held");
}

#[test]
fn confirm_against_cancel_has_one_winner() {
    let node = Node::start();
    node.promotion("A").quantity(1000).create();
    for number in 0..50 {
        let order = format!("o-{number}");
        node.grab(&order, "alice").of("A", 1).granted();
        let (confirmed, cancelled) = std::thread::scope(|scope| {
            let confirm = scope.spawn(|| node.order(&order).confirm());
            let cancel = scope.spawn(|| node.order(&order).cancel("user"));
            (confirm.join().expect("confirm"), cancel.join().expect("cancel"))
        });
        match node.order(&order).state().as_str() {
            "confirmed" => {
                confirmed.expect(200);
                cancelled.refused(409, "order_confirmed");
            }
            "returned" => {
                confirmed.refused(409, "order_returned");
                cancelled.expect(200);
            }
            other => panic!("{order} is {other} after {confirmed} and {cancelled}"),
        }
    }
    node.promotion_by_id("A").assert_balanced(0);
    audit(&node);
}
