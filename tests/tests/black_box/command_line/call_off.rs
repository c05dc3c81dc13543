//! `qiang promo call-off` reports what it will release, and succeeds only when it has finished.

use super::scripted_server;
use qiang_tests::{Node, Run, binary, run};
use serde_json::{Value, json};
use std::process::Command;

/// Runs `promo call-off A --refund` against a server that gives these responses in order and then
/// repeats the last one. A real node needs a very large sale to take several requests.
fn call_off_with(responses: Vec<(u16, Value)>) -> Run {
    let address = scripted_server::start(responses);
    run(Command::new(binary())
        .args(["promo", "call-off", "A", "--refund", "--yes", "-o", "json"])
        .args(["--server", &address]))
}

fn left(held: u64, confirmed: u64, done: bool) -> (u16, Value) {
    let body = json!({
        "promotion_id": "A", "quantity": 10, "original": 10, "added": 0, "remaining": 10 - held - confirmed,
        "held": held, "confirmed": confirmed, "granted": 10, "returned": 10 - held - confirmed, "attempts": 10,
        "state": "ended", "price_state": "original", "shard": 0, "version": 2,
        "created_at": "2026-06-18T00:00:00.000Z", "done": done,
    });
    (200, body)
}

#[test]
fn a_call_off_is_repeated_until_it_is_done() {
    let timeout = scripted_server::problem(504, "outcome_unknown");
    // The last paid unit belongs to a purged order.
    let steps = [left(9, 1, false), left(4, 1, false), timeout];
    let run = call_off_with([&steps[..], &[left(0, 1, true)]].concat());
    run.fails_naming(0, &["5 of 10 units", "10 of 10 units"]);
    assert_eq!(run.json()["done"], true);
}

#[test]
fn a_call_off_that_makes_no_progress_fails() {
    let run = call_off_with(vec![left(9, 0, false), left(4, 0, false)]);
    run.fails_naming(5, &["unfinished", "4 units left"]);
}

#[test]
fn the_prompt_counts_held_and_paid_orders() {
    let node = Node::start();
    node.promotion("A").create();
    for (order, units) in [("o-1", 2), ("o-2", 3), ("paid", 1)] {
        node.grab(order, "alice").of("A", units).granted();
    }
    node.order("paid").confirm().expect(200);
    let held = "release 2 held orders (5 units)";
    node.cli(&["promo", "call-off", "A"]).fails_naming(2, &[held, "keep 1 paid order (1 unit)"]);
    node.cli(&["promo", "call-off", "A", "--refund"])
        .fails_naming(2, &[held, "release 1 paid order (1 unit)"]);
    assert_eq!(node.promotion_by_id("A").state(), "active");
}

#[test]
fn a_refund_of_free_units_names_the_command_that_lists_their_orders() {
    let node = Node::start();
    node.promotion("tea").price(900, 500).create();
    node.promotion("gift").create();
    let slip = node.promotion("slip").price(900, 0).create();
    node.grab("o-1", "alice").of("tea", 1).of("gift", 1).of("slip", 1).granted();
    node.order("o-1").confirm().expect(200);
    slip.merge(&json!({"price": {"promotion_cents": 500}})).expect(200);
    let call_off = |id| node.cli(&["promo", "call-off", id, "--refund", "--yes"]);

    for id in ["gift", "slip"] {
        call_off(id).fails_naming(0, &[&format!("`qiang changes --promotion {id}`")]);

        let changes = node.cli(&["changes", "--promotion", id, "--types", "order.changed"]);
        assert!(changes.ok().contains(&format!("{id}:0(-1)")), "{changes}");
    }

    let priced = call_off("tea");
    assert!(priced.code == Some(0) && !priced.stderr.contains("qiang changes"), "{priced}");
}
