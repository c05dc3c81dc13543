//! Timed events: payment deadlines, and the start and end of a promotion. Each happens within one
//! second of its time.
//!
//! Invariant: each happens once, and never early.

use qiang_tests::{
    FlowKind, Node, audit, instant_at, parse_rfc3339_ms, rfc3339, shard_of, total_stall_time,
    wait_until, wait_until_by,
};
use serde_json::json;
use std::time::{Duration, Instant};

/// The documented maximum delay.
const WITHIN: Duration = Duration::from_secs(1);

/// The timeout for conditions without a documented deadline.
const TIMEOUT: Duration = Duration::from_secs(10);

#[test]
fn an_unpaid_order_is_returned_within_a_second_of_its_deadline_and_once() {
    let stall_time = total_stall_time();
    let node = Node::start();
    node.promotion("A").quantity(1).payment_timeout_ms(1500).create();
    let granted = node.grab("o-1", "alice").of("A", 1).granted();
    let due = parse_rfc3339_ms(granted["pay_by"].as_str().expect("a time"));
    wait_until_by(instant_at(due) + WITHIN, "o-1 is returned", || {
        let order = node.order("o-1").view();
        (order["state"] == "returned").then_some(()).ok_or(order.to_string())
    });
    let order = node.order("o-1").view();
    let closed = parse_rfc3339_ms(order["closed_at"].as_str().expect("a time"));
    let stall_time = total_stall_time().saturating_sub(stall_time);
    let latest = due + i64::try_from((WITHIN + stall_time).as_millis()).expect("moments");
    assert!(
        (due..=latest).contains(&closed),
        "due {due}, closed {closed}; the machine stalled for {stall_time:?}: {order}"
    );
    let reason = order["reason"].as_str().unwrap_or_default();
    assert!(!reason.is_empty() && reason != "user", "{order}");

    node.order("o-1").confirm().refused(409, "order_returned");
    node.grab("o-1", "alice").of("A", 1).refused(409, "order_returned");
    let sale = node.promotion_by_id("A");
    assert_eq!((sale.remaining(), sale.number("returned")), (1, 1));
    node.grab("o-2", "bob").of("A", 1).granted();
    let returns = node.flows(shard_of("A"));
    let returns = returns
        .iter()
        .filter(|flow| flow.kind == FlowKind::Returned && flow.order_id() == Some("o-1"));
    assert_eq!(returns.count(), 1);
    audit(&node);
}

/// A hoarder repeatedly holds the last unit and lets the order expire.
#[test]
fn a_buyer_at_the_limit_of_expired_orders_cannot_grab_again() {
    let node = Node::start();
    let sale = node.promotion("A").quantity(1).payment_timeout_ms(200).unpaid_per_pin(2).create();
    for order in ["o-1", "o-2"] {
        node.grab(order, "hoarder").of("A", 1).granted();
        wait_until(TIMEOUT, "the order runs out", || {
            let state = node.order(order).state();
            (state == "returned").then_some(()).ok_or(state)
        });
    }
    let refuse = || {
        node.grab("o-3", "hoarder").of("A", 1).refused(409, "unpaid_limit");
    };
    refuse();
    sale.patch(&json!({"payment_timeout_ms": 60_000})).expect(200);
    node.grab("o-4", "buyer").of("A", 1).granted();
    refuse();
    node.order("o-4").change(&json!({"pin": "hoarder"})).refused(409, "unpaid_limit");
    node.order("o-4").cancel("user").expect(200);
    sale.patch(&json!({"limits": {"unpaid_per_pin": 3}})).expect(200);
    node.grab("o-3", "hoarder").of("A", 1).granted();
}

#[test]
fn an_order_that_fell_due_while_the_node_was_down_is_returned_after_its_start() {
    let mut node = Node::start();
    node.promotion("A").quantity(1).payment_timeout_ms(300).create();
    let granted = node.grab("o-1", "alice").of("A", 1).granted();
    node.kill();
    let due = instant_at(parse_rfc3339_ms(granted["pay_by"].as_str().expect("a time")));
    wait_until_by(due + WITHIN, "the deadline passes", || {
        (Instant::now() > due).then_some(()).ok_or("not yet".to_owned())
    });
    node.restart();
    wait_until(TIMEOUT, "o-1 is returned", || {
        let state = node.order("o-1").state();
        (state == "returned").then_some(()).ok_or(state)
    });
    assert_eq!(node.promotion_by_id("A").remaining(), 1);
    audit(&node);
}

#[test]
fn a_promotion_starts_within_a_second_of_its_time_and_never_before() {
    let node = Node::start();
    let sale = node.promotion("A").starts_in_ms(3_600_000).price(200, 100).create();
    let view = sale.view();
    assert_eq!(view["state"], "scheduled", "{view}");
    node.grab("o-1", "alice").of("A", 1).refused(409, "not_started");
    // Move the start close only now, so that it cannot pass during the checks above.
    let view = sale.patch(&json!({"starts_at": rfc3339(1500)})).expect(200);
    let starts = instant_at(parse_rfc3339_ms(view["starts_at"].as_str().expect("a time")));
    let mut sent_at = Instant::now();
    wait_until_by(starts + WITHIN, "a grab is granted", || {
        sent_at = Instant::now();
        let response = node.grab("o-1", "alice").of("A", 1).response();
        if response.status == 200 {
            Ok(())
        } else {
            Err(response.refused(409, "not_started").to_string())
        }
    });
    assert!(Instant::now() >= starts, "granted {:?} too early", starts - sent_at);
    let view = sale.view();
    assert_eq!((&view["state"], &view["current_price_cents"]), (&json!("active"), &json!(100)));
}

#[test]
fn a_promotion_ends_within_a_second_of_its_time_and_never_before() {
    let node = Node::start();
    let sale = node.promotion("A").ends_in_ms(3_600_000).price(200, 100).create();
    node.grab("held", "alice").of("A", 1).granted();
    // Move the end close only now, so that it cannot pass before the grab above.
    let view = sale.patch(&json!({"ends_at": rfc3339(1500)})).expect(200);
    let ends = instant_at(parse_rfc3339_ms(view["ends_at"].as_str().expect("a time")));
    let mut number = 0;
    wait_until_by(ends + WITHIN, "a grab is refused as ended", || {
        number += 1;
        let response = node.grab(&format!("o-{number}"), "alice").of("A", 1).response();
        if response.status == 200 {
            return Err(response.text);
        }
        // The promotion may sell out first, because 100 polls of 5 ms take only half a second.
        let problem = response.problem(409);
        let code = problem["code"].as_str().expect("a code");
        assert!(code == "ended" || code == "sold_out", "{response}");
        (code == "ended").then_some(()).ok_or(response.text)
    });
    assert!(Instant::now() >= ends, "ended too early");
    wait_until_by(ends + WITHIN, "the promotion is reported as ended", || {
        let view = sale.view();
        let reported = view["state"] == "ended" && view["price_state"] == "original";
        reported.then_some(()).ok_or(view.to_string())
    });
    assert_eq!(sale.view()["current_price_cents"], 200);
    node.order("held").confirm().expect(200);
    assert_eq!(node.order("held").state(), "confirmed", "held orders live on");
    audit(&node);
}
