//! Which units a strict list keeps, and how readers see them.

use super::{fields, item, states};
use qiang_tests::{Node, wait_until};
use serde_json::{Value, json};

fn strict() -> Value {
    json!({"max": 9, "strict": true})
}

fn is_buyable(node: &Node, id: &str) -> bool {
    let path = format!("/v1/availability?promotion_id={id}");
    node.get(&path).expect(200)["buyable"] == true
}

#[test]
fn an_entry_above_the_total_quantity_is_passed_over_until_stock_is_added() {
    let node = Node::start();
    let sale = node.promotion("A").quantity(2).with("waiting_list", strict());
    let created = sale.response().expect(201);
    assert_eq!(created["warnings"], json!(["strict_without_per_order"]));
    assert_eq!(node.grab("large", "ann").of("A", 3).waits(), Some(1));
    node.grab("sold", "bob").of("A", 2).granted();
    node.grab("small", "cai").of("A", 1).waits();
    node.order("sold").cancel("user").expect(200);
    assert_eq!(states(&node, "large small"), "waiting held");
    assert!(is_buyable(&node, "A"));
    let sale = node.promotion_by_id("A");
    sale.patch(&json!({"add_quantity": 1})).expect(200);
    assert_eq!(fields(&sale.view()["kept"], "units order_id"), json!([2, "large"]));
    node.order("small").cancel("user").expect(200);
    assert_eq!(states(&node, "large"), "held");
    assert_eq!(sale.view().get("kept"), None);
}

#[test]
fn a_change_warns_if_it_leaves_a_strict_list_without_a_limit_per_order() {
    let node = Node::start();
    let sale = node.promotion("A").waiting_list(9).create();
    let changed = sale.patch(&json!({"waiting_list": strict()})).expect(200);
    assert_eq!(changed["warnings"], json!(["strict_without_per_order"]));
    let limited = sale.patch(&json!({"limits": {"per_order": 2}})).expect(200);
    assert_eq!(limited.get("warnings"), None);
}

#[test]
fn an_entry_keeps_the_free_units_of_each_pool_and_every_reader_sees_them() {
    let mut node = Node::start();
    for day in ["saturday", "sunday"] {
        node.promotion(day).quantity(2).create();
        node.promotion(&format!("{day}-ticket")).pools(&[day]).create();
        node.grab(day, "ann").of(&format!("{day}-ticket"), 2).granted();
    }
    let pass = node.promotion("pass").pools(&["saturday", "sunday"]);
    pass.with("waiting_list", strict()).create();
    node.grab("first", "bob").of("pass", 1).waits();
    node.grab("second", "cai").of("pass", 1).waits();
    node.order("saturday").cancel("user").expect(200);
    // Only the first entry keeps a unit.
    node.grab("other", "dan").of("saturday-ticket", 1).granted();
    for _ in 0..2 {
        let late = node.grab("late", "eva").of("saturday-ticket", 1);
        late.refused(409, "sold_out");
        assert!(!is_buyable(&node, "saturday-ticket"));
        let kept = json!({"units": 1, "order_id": "first", "promotion_id": "pass"});
        assert_eq!(node.promotion_by_id("saturday").view()["kept"], kept);
        wait_until(super::WITHIN, "the metric shows the kept unit", || {
            let metrics = node.get("/metrics").text;
            let is_shown = metrics.contains("qiang_promotion_kept{promotion=\"saturday\"} 1\n");
            is_shown.then_some(()).ok_or(metrics)
        });
        node.kill();
        node.restart();
    }
    node.order("sunday").cancel("user").expect(200);
    assert_eq!(states(&node, "first second"), "held waiting");
}

#[test]
fn a_shrunk_entry_reports_the_units_that_it_was_served() {
    let node = Node::start();
    node.promotion("A").quantity(2).waiting_list(9).create();
    let grab = || node.grab("o-1", "ann").of("A", 3);
    grab().waits();
    let keep = |units| node.order("o-1").change(&json!({"items": [item("A", units)]}));
    assert_eq!(fields(&keep(2).expect(200), "state position"), json!(["held", null]));
    keep(1).expect(200);
    let retry = grab().with("wait", true).response().expect(200);
    assert_eq!(retry["items"][0]["quantity"], 2);
}
