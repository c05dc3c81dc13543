//! Limits by key, by period and by caller.

use super::{HOUR_MS, WITHIN, assert_flows_add_up, fields};
use qiang_tests::{Node, wait_until};
use serde_json::json;

const CARD: &str = "4111-1111-1111-1111";

#[test]
fn a_key_is_required_and_limited_and_never_shown() {
    let node = Node::start();
    let sale = node.promotion("A").with("limits", json!({"per_key": {"card": 1}})).create();
    let grab = |order: &str, keys| node.grab(order, order).of("A", 1).with("keys", keys);
    grab("o-1", json!({"card": CARD, "device": "d"})).granted();
    let refused = grab("o-2", json!({"card": CARD})).refused(409, "key_limit");
    assert_eq!(fields(&refused, "key promotion_id"), json!(["card", "A"]));
    grab("o-2", json!({"device": "d"})).response().invalid_field("keys.card");
    grab("o-2", json!({"card": ""})).response().invalid_field("keys.card");
    let five = json!({"a": "1", "b": "1", "c": "1", "d": "1", "card": "1"});
    grab("o-2", five).response().invalid_field("keys");
    assert_eq!(node.changes("&type=order.granted")[0]["key_hashes"][0]["name"], "card");
    for path in ["orders/o-1", "changes", "changes?view=flows", "changes/snapshot"] {
        assert!(!node.get(&format!("/v1/{path}")).text.contains(CARD), "{path}");
    }
    node.order("o-1").cancel("user").expect(200);
    grab("o-2", json!({"card": CARD})).granted();
    let changed = sale.merge(&json!({"limits": {"per_key": {"card": null, "device": 2}}}));
    assert_eq!(changed.expect(200)["limits"]["per_key"], json!({"device": 2}));
    assert_flows_add_up(node);
}

#[test]
fn a_limit_with_a_period_counts_only_recent_grants() {
    let node = Node::start();
    let sale =
        node.promotion("A").with("limits", json!({"per_pin": 1, "period_ms": HOUR_MS})).create();
    node.grab("o-1", "alice").of("A", 1).granted();
    let second = node.grab("o-2", "alice").of("A", 1);
    second.refused(409, "pin_limit");
    sale.merge(&json!({"limits": {"period_ms": 1}})).expect(200);
    wait_until(WITHIN, "the period has passed", || {
        let response = second.response();
        (response.status == 200).then_some(()).ok_or(response.text)
    });
}

#[test]
fn a_cancel_can_count_as_unpaid() {
    let node = Node::start();
    let limits = json!({"unpaid_per_pin": 1, "unpaid_counts_cancels": true});
    node.promotion("A").with("limits", limits).create();
    node.grab("o-1", "alice").of("A", 1).granted();
    node.order("o-1").cancel("user").expect(200);
    node.grab("o-2", "alice").of("A", 1).refused(409, "unpaid_limit");
}

#[test]
fn one_caller_cannot_use_up_the_shared_rate_limit() {
    let node = Node::start();
    let rate = json!({"window_ms": HOUR_MS, "attempts": 3, "per_pin": 2});
    let sale = node.promotion("A").with("rate", rate.clone()).create();
    assert_eq!(sale.view()["rate"], rate);
    let statuses =
        ["o-1", "o-2", "o-3", "o-4"].map(|id| node.grab(id, "script").of("A", 1).response().status);
    assert_eq!(statuses, [200, 200, 429, 429]);
    node.grab("o-5", "alice").of("A", 1).granted();
    let shared = json!({"window_ms": HOUR_MS, "attempts": 9});
    let change = json!({"rate": {"attempts": 9, "per_pin": null}});
    assert_eq!(sale.merge(&change).expect(200)["rate"], shared);
    let merged = |patch| sale.merge(&json!({"rate": patch})).expect(200)["rate"].clone();
    assert_eq!(
        merged(json!({"attempts": null, "per_ip": 1})),
        json!({"window_ms": HOUR_MS, "per_ip": 1})
    );
    assert_eq!(merged(json!({"per_ip": null})), json!(null));
}

#[test]
fn a_rate_limited_grab_learns_that_the_promotion_or_its_pool_is_sold_out() {
    let node = Node::start();
    node.promotion("hall").quantity(2).create();
    node.promotion("own").quantity(1).rate(3_600_000, 1).create();
    node.promotion("seat").pools(&["hall"]).rate(3_600_000, 1).create();
    let is_sold_out = |id| {
        let late = node.grab("late", "bob").of(id, 1);
        late.refused(429, "rate_limited").get("sold_out").cloned()
    };
    for id in ["own", "seat"] {
        node.grab(id, "ann").of(id, 1).granted();
    }
    assert_eq!(is_sold_out("own"), Some(json!(true)));
    assert_eq!(is_sold_out("seat"), None);
    node.grab("last", "cai").of("hall", 1).granted();
    assert_eq!(is_sold_out("seat"), Some(json!(true)));
}
