//! Changes to a granted order: partial returns, a new payment deadline, and a transfer to another
//! buyer.
//!
//! Invariant: units that an order keeps are never sold again, and each change is idempotent.

use qiang_tests::{
    FakeClock, Node, audit, id_on_another_shard, parse_rfc3339_ms, rfc3339, wait_until,
};
use serde_json::{Value, json};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);

fn keep(items: &[(&str, u64)]) -> Value {
    let item = |(id, units): &(&str, u64)| json!({"promotion_id": id, "quantity": units});
    let items: Vec<Value> = items.iter().map(item).collect();
    json!({"items": items, "refund": true})
}

#[test]
fn part_of_a_paid_cart_is_refunded_and_the_rest_stays_sold() {
    let node = Node::start();
    let case = &id_on_another_shard("case", &["phone"]);
    node.promotion("phone").quantity(1).create();
    node.promotion(case).quantity(2).create();
    let cart = node.grab("o-1", "alice").of("phone", 1).of(case, 2);
    let mut first = cart.granted();
    first["replayed"] = true.into();
    let order = node.order("o-1");
    order.confirm().expect(200);
    let unpaid = json!({"items": [{"promotion_id": case, "quantity": 0}]});
    order.change(&unpaid).refused(409, "order_confirmed");
    for _ in 0..2 {
        let changed = order.change(&keep(&[(case, 0)])).expect(200);
        assert_eq!(changed["state"], "confirmed");
        assert_eq!(changed["items"], json!([{"promotion_id": "phone", "quantity": 1}]));
        let left = [node.promotion_by_id("phone"), node.promotion_by_id(case)]
            .map(|sale| sale.remaining());
        assert_eq!(left, [0, 2], "only the cases are sold again, and once");
    }
    assert_eq!(order.at(case).view(), node.order("o-1").view());
    first["changed"] = true.into();
    first["order"] = node.order("o-1").view();
    assert_eq!(
        cart.replayed(),
        first,
        "the replay must return the original response, and the order as it is now"
    );
    node.grab("o-2", "bob").of(case, 2).granted();
    let order = node.order("o-1");
    for more in [(case.as_str(), 1), ("phone", 2), ("unknown", 0)] {
        order.change(&keep(&[more])).invalid_field("items");
    }
    let whole = json!({"reason": "user", "refund": true, "promotion_ids": ["phone"]});
    order.cancel_with(&whole).expect(200);
    assert_eq!(node.promotion_by_id("phone").remaining(), 1);
    audit(&node);
}

#[test]
fn an_order_that_keeps_nothing_is_returned() {
    let node = Node::start();
    node.promotion("A").quantity(2).create();
    let grab = node.grab("o-1", "alice").of("A", 2);
    grab.granted();
    let order = node.order("o-1");
    for _ in 0..2 {
        let changed = order.change(&keep(&[("A", 0)])).expect(200);
        assert_eq!(changed["state"], "returned");
    }
    assert_eq!(node.promotion_by_id("A").remaining(), 2);
    for late in [keep(&[("A", 1)]), json!({"pin": "bob"})] {
        order.change(&late).refused(409, "order_returned");
    }
    grab.refused(409, "order_returned");
    audit(&node);
}

#[test]
fn units_returned_without_restock_are_not_sold_again() {
    let node = Node::start();
    node.promotion("A").quantity(5).create();
    node.grab("o-1", "alice").of("A", 3).granted();
    let order = node.order("o-1");
    for (left, remaining, added) in [(2, 2, -1), (2, 2, -1), (0, 2, -3), (0, 2, -3)] {
        let mut change = keep(&[("A", left)]);
        change["restock"] = false.into();
        order.change(&change).expect(200);
        let sale = node.promotion_by_id("A");
        assert_eq!((sale.remaining(), sale.view()["added"].clone()), (remaining, json!(added)));
        sale.assert_balanced(added);
    }
    let emptied = order.view();
    assert_eq!(emptied["state"], "returned");
    assert_eq!(emptied["items"], json!([]));
    audit(&node);
}

#[test]
fn a_hold_can_be_made_longer_and_shorter() {
    let node = Node::start();
    node.promotion("A").payment_timeout_ms(1_500).create();
    let later = json!({"pay_by": rfc3339(60_000)});
    // On a busy machine, an order can expire before its change arrives. Then try a new order.
    let mut number = 0;
    let (id, changed) = wait_until(TIMEOUT, "a hold is extended before its deadline", || {
        number += 1;
        let id = format!("longer-{number}");
        node.grab(&id, "alice").of("A", 1).granted();
        let response = node.order(&id).change(&later);
        if response.status == 200 {
            Ok((id, response.expect(200)))
        } else {
            Err(response.refused(409, "order_returned").to_string())
        }
    });
    let longer = node.order(&id);
    assert_eq!(changed["pay_by"], later["pay_by"], "{changed}");
    longer.change(&later).expect(200);
    node.promotion_by_id("A").patch(&json!({"payment_timeout_ms": 60_000})).expect(200);
    node.grab("shorter", "bob").of("A", 1).granted();
    // The node refuses a deadline that has passed by the time the request arrives.
    wait_until(TIMEOUT, "the hold is shortened", || {
        let soon = json!({"pay_by": rfc3339(1_800)});
        let response = node.order("shorter").change(&soon);
        if response.status == 200 {
            Ok(())
        } else {
            Err(response.invalid_field("pay_by").to_string())
        }
    });
    wait_until(TIMEOUT, "the shorter one runs out", || {
        let state = node.order("shorter").state();
        (state == "returned").then_some(()).ok_or(state)
    });
    assert_eq!(longer.state(), "held");
    for wrong in [rfc3339(-1), rfc3339(31 * 24 * 3_600_000)] {
        let change = json!({"pay_by": wrong});
        longer.change(&change).invalid_field("pay_by");
    }
    let granted_at = |view: &Value| parse_rfc3339_ms(view["granted_at"].as_str().expect("a time"));
    let paid = longer.confirm().expect(200);
    let without_effect = json!({"pay_by": rfc3339(120_000)});
    let same = longer.change(&without_effect).expect(200);
    assert_eq!((granted_at(&same), &same), (granted_at(&paid), &paid));
    audit(&node);
}

#[test]
fn an_order_is_transferred_within_the_limits_of_the_new_buyer() {
    let mut node = Node::start();
    node.promotion("A").quantity(2).per_pin(1).create();
    let grab = node.grab("o-1", "ann").of("A", 1);
    grab.granted();
    node.order("o-1").confirm().expect(200);
    node.grab("o-2", "bob").of("A", 1).granted();
    let to = |pin: &str| node.order("o-1").change(&json!({"pin": pin}));
    to("bob").refused(409, "pin_limit");
    for _ in 0..2 {
        assert_eq!(to("friend").expect(200)["pin"], "friend");
    }
    node.order("o-2").cancel("user").expect(200);
    node.grab("o-3", "friend").of("A", 1).refused(409, "pin_limit");
    grab.replayed();
    node.kill();
    node.restart();
    assert_eq!(node.order("o-1").view()["pin"], "friend");
    node.grab("o-1", "ann").of("A", 1).replayed();
    node.grab("o-1", "friend").of("A", 1).refused(422, "order_mismatch");
    node.grab("o-3", "ann").of("A", 1).granted();
    audit(&node);
}

#[test]
fn calling_off_a_promotion_ends_it_and_releases_its_orders() {
    const ORDERS: u64 = 1_500;
    let mut node = Node::start();
    let case = &id_on_another_shard("case", &["phone"]);
    node.promotion("phone").quantity(2 * ORDERS).create();
    node.promotion(case).create();
    let grabs = (0..ORDERS).map(|number| {
        let (order, pin) = (format!("o-{number}"), format!("p-{number}"));
        node.grab(&order, &pin).of("phone", 1).body()
    });
    let grabs: Vec<Value> = grabs.collect();
    node.grab_batch(&grabs).expect(200);
    node.order("o-0").confirm().expect(200);
    node.grab("cart", "alice").of(case, 1).of("phone", 2).granted();
    node.order("cart").confirm().expect(200);

    let held_ones = node.promotion_by_id("phone").call_off(false).expect(200);
    assert_eq!(
        (&held_ones["state"], &held_ones["held"], &held_ones["confirmed"]),
        (&json!("ended"), &json!(0), &json!(3))
    );
    node.grab("late", "bob").of("phone", 1).refused(409, "ended");
    node.kill();
    node.restart();
    for _ in 0..2 {
        let all = node.promotion_by_id("phone").call_off(true).expect(200);
        assert_eq!((&all["confirmed"], &all["remaining"]), (&json!(0), &json!(2 * ORDERS)));
    }
    assert_eq!(node.order("o-0").view()["reason"], "stock");
    let cart = node.order("cart").view();
    assert_eq!(cart["state"], "confirmed", "the cart's other items stay sold");
    assert_eq!(cart["items"], json!([{"promotion_id": case, "quantity": 1}]));
    node.promotion_by_id("none").call_off(false).refused(404, "promotion_not_found");
    audit(&node);
}

#[test]
fn a_change_of_several_fields_is_atomic() {
    let node = Node::start();
    node.promotion("A").quantity(4).per_pin(2).create();
    node.grab("o-1", "alice").of("A", 2).granted();
    node.grab("o-2", "bob").of("A", 1).granted();
    let order = node.order("o-1");
    let before = order.view();
    order.change(&json!({"pin": "bob"})).refused(409, "pin_limit");
    let mut change = keep(&[("A", 1)]);
    change["pin"] = "bob".into();
    change["pay_by"] = rfc3339(-1).into();
    order.change(&change).invalid_field("pay_by");
    assert_eq!((order.view(), node.promotion_by_id("A").remaining()), (before, 1));
    change["pay_by"] = rfc3339(60_000).into();
    let changed = order.change(&change).expect(200);
    assert_eq!((&changed["pin"], &changed["items"][0]["quantity"]), (&json!("bob"), &json!(1)));
    assert_eq!(node.promotion_by_id("A").remaining(), 2);
    audit(&node);
}

#[test]
fn a_call_off_is_done_although_a_purged_order_still_counts_as_confirmed() {
    let Some(clock) = FakeClock::ahead(-120) else {
        return;
    };
    let mut node = clock.apply_to(Node::builder()).start();
    let retention = json!({"version": 0, "order_retention_ms": 60_000});
    node.put("/v1/config", &retention).expect(200);
    let sale = node.promotion("A").create();
    node.promotion("B").create();
    node.grab("single", "alice").of("A", 1).granted();
    // This order keeps `A` from being purged.
    node.grab("cart", "bob").of("A", 1).of("B", 1).granted();
    for order in ["single", "cart"] {
        node.order(order).confirm().expect(200);
    }
    sale.delete().expect(200);
    clock.restart_ahead(&mut node, 0);
    wait_until(Duration::from_mins(2), "the order is purged", || {
        let status = node.order("single").response().status;
        (status == 404).then_some(()).ok_or(status.to_string())
    });
    let response = node.promotion_by_id("A").call_off(true).expect(200);
    assert_eq!(response["confirmed"], 1);
    assert_eq!(response["done"], true);
}
