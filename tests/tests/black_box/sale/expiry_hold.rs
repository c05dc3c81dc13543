//! Holds of expiry: an operator's hold, and the automatic one after an outage. The simulation's
//! `outage` schedule covers several nodes.
//!
//! Invariant: no order expires during a hold, and every overdue order expires after it.

use std::time::Duration;

use qiang_tests::{FakeClock, Node, audit, parse_rfc3339_ms, rfc3339, wait_until};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(20);

const HOUR_MS: i64 = 3_600_000;

fn time_of(value: &Value) -> i64 {
    parse_rfc3339_ms(value.as_str().expect("a time"))
}

#[track_caller]
fn wait_for_state(node: &Node, order: &str, wanted: &str) {
    wait_until(TIMEOUT, "the order has its state", || {
        let state = node.order(order).state();
        (state == wanted).then_some(()).ok_or(state)
    });
}

/// Waits until the leader has run its timed work at a time after all short deadlines.
fn let_deadlines_pass(node: &Node, marker: &str) {
    let sale = node.promotion(marker).ends_in_ms(HOUR_MS).create();
    sale.patch(&json!({"ends_at": rfc3339(300)})).expect(200);
    wait_until(TIMEOUT, "the leader has closed the promotion", || {
        let version = sale.number("version");
        (version == 3).then_some(()).ok_or(version.to_string())
    });
}

#[test]
fn an_operators_hold_covers_orders_and_offers_and_survives_a_restart() {
    let mut node = Node::start();
    node.disable_outage_hold();
    node.cli(&["config", "set", "expiry_held_until=+1h"]).ok();
    let list = json!({"max": 5, "payment_timeout_ms": 1});
    let sale = node.promotion("A").quantity(3).payment_timeout_ms(1);
    sale.with("waiting_list", list).create();
    for order in ["paid", "unpaid", "cancelled"] {
        node.grab(order, order).of("A", 1).granted();
    }
    node.grab("offer", "dave").of("A", 1).waits();
    node.order("cancelled").cancel("user").expect(200);
    wait_for_state(&node, "offer", "held");

    node.kill();
    node.restart();
    let_deadlines_pass(&node, "marker");
    assert_eq!(node.wait_for_expiry_hold()["reason"], "operator");
    let status = node.cli(&["status"]);
    assert!(status.stderr.contains("expiry is held until"), "{status:?}");
    let checked = node.cli(&["check"]);
    assert!(checked.stdout.contains("no unpaid order expires before"), "{checked}");
    let remaining = node.metric("qiang_expiry_hold_remaining_seconds");
    assert!((3_000.0..=3_600.0).contains(&remaining), "{remaining}");
    node.order("paid").confirm().expect(200);
    assert_eq!(node.order("unpaid").state(), "held");
    assert_eq!(node.order("offer").state(), "held");

    node.cli(&["config", "set", "expiry_held_until=null"]).ok();
    wait_for_state(&node, "unpaid", "returned");
    wait_for_state(&node, "offer", "returned");
    assert_eq!(node.get("/v1/cluster").expect(200)["expiry_hold"], Value::Null);
    audit(&node);
}

#[test]
fn only_a_put_that_names_the_hold_changes_it() {
    let node = Node::start();
    let put = |body: Value| node.put("/v1/config", &body);
    let roll_back = |version: u64| {
        let body = json!({"version": version});
        node.post("/v1/config/rollback", &body).expect(200)["expiry_held_until"].clone()
    };
    for wrong in [rfc3339(-1_000), rfc3339(25 * HOUR_MS)] {
        put(json!({"version": 0, "expiry_held_until": wrong})).invalid_field("expiry_held_until");
    }
    let held = put(json!({"version": 0, "expiry_held_until": rfc3339(HOUR_MS)})).expect(200);
    let until = &held["expiry_held_until"];
    let other = put(json!({"version": 1, "degraded": true})).expect(200);
    assert_eq!(&other["expiry_held_until"], until);
    assert_eq!(&roll_back(0), until);
    put(json!({"version": 3, "expiry_held_until": null})).expect(200);
    assert_eq!(roll_back(1), Value::Null, "a rollback revives no hold");
}

#[test]
fn a_hold_that_has_ended_does_not_block_other_changes() {
    let node = Node::start();
    node.promotion("A").payment_timeout_ms(1).create();
    node.cli(&["config", "set", "expiry_held_until=+1h"]).ok();
    node.grab("o-1", "alice").of("A", 1).granted();
    // The node rejects an end that has passed by the time that the request arrives.
    let until = wait_until(TIMEOUT, "the hold is shortened", || {
        let config = json!({"version": 1, "expiry_held_until": rfc3339(1_000)});
        let response = node.put("/v1/config", &config);
        if response.status == 200 {
            return Ok(time_of(&config["expiry_held_until"]));
        }
        Err(response.invalid_field("expiry_held_until").to_string())
    });
    wait_for_state(&node, "o-1", "returned");
    assert!(time_of(&node.order("o-1").view()["closed_at"]) >= until);
    let changed = node.cli(&["--output", "json", "config", "set", "degraded=true"]);
    assert_eq!(changed.json().get("expiry_held_until"), None);
}

#[test]
fn after_a_restart_expiry_is_held_for_as_long_as_the_node_was_down() {
    let Some(clock) = FakeClock::ahead(-90) else {
        return;
    };
    let mut node = clock.apply_to(Node::builder()).start();
    node.promotion("A").payment_timeout_ms(60_000).create();
    for order in ["paid", "unpaid"] {
        node.grab(order, order).of("A", 1).granted();
    }
    assert_eq!(node.get("/v1/cluster").expect(200)["expiry_hold"], Value::Null);
    wait_until(TIMEOUT, "the node has recorded that it serves", || {
        let text = std::fs::read_to_string(node.data_dir().join("uptime"));
        let is_written = text.is_ok_and(|text| !text.is_empty());
        is_written.then_some(()).ok_or("no file".to_owned())
    });
    clock.restart_ahead(&mut node, 0);
    let hold = node.wait_for_expiry_hold();
    assert_eq!(hold["reason"], "outage");
    let held_ms = time_of(&hold["until"]) - parse_rfc3339_ms(&rfc3339(0));
    assert!((75_000..110_000).contains(&held_ms), "{hold}");
    let_deadlines_pass(&node, "marker");
    node.order("paid").confirm().expect(200);
    assert_eq!(node.order("unpaid").state(), "held");
    node.disable_outage_hold();
    wait_for_state(&node, "unpaid", "returned");
    audit(&node);
}
