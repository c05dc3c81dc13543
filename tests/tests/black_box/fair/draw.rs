//! Draws: the seed stays secret until the draw, and the result can be checked.

use super::{HOUR_MS, assert_flows_add_up, fields, states, wait_for_states};
use qiang_tests::{Node, rfc3339, run};
use serde_json::{Value, json};
use std::process::Command;

/// The SHA-256 of the seed's bytes followed by `suffix`, computed by `sha256sum`.
fn sha256(seed: &str, suffix: &str) -> String {
    let bytes = (0..seed.len()).step_by(2).map(|at| ["\\x", &seed[at..at + 2]].concat());
    let script = format!("printf '{}{suffix}' | sha256sum", bytes.collect::<String>());
    run(Command::new("bash").args(["-c", &script])).ok()[..64].to_owned()
}

/// Everything that the node shows about its promotions and orders.
fn all_views(node: &Node) -> String {
    let paths = [
        "promotions",
        "promotions/A",
        "promotions/A?consistency=stale",
        "promotions.csv",
        "availability?promotion_id=A",
        "orders",
        "changes",
        "changes?view=flows",
        "changes/snapshot",
    ];
    let views = paths.map(|path| {
        let response = node.get(&format!("/v1/{path}"));
        assert_eq!(response.status, 200, "{response}");
        response.text
    });
    views.concat() + &node.log()
}

#[test]
fn a_draw_ranks_its_entries_by_a_seed_that_was_secret() {
    let node = Node::start();
    // `verify-draw` must find the creation among other log entries.
    for number in 0..9 {
        node.promotion(&format!("earlier-{number}")).create();
    }
    let create = node.promotion("A").quantity(2).waiting_list(9).draw_in_ms(HOUR_MS);
    let commitment = create.response().expect(201)["draw"]["commitment"].clone();
    assert_eq!(create.response().expect(200)["draw"]["commitment"], commitment);
    node.grab("fast", "script").of("A", 1).refused(409, "draw_pending");
    let mut orders = ["o-1", "o-2", "o-3", "o-4", "o-5"];
    for order in orders {
        assert_eq!(node.grab(order, order).of("A", 1).waits(), None);
    }
    let sale = node.promotion_by_id("A");
    sale.patch(&json!({"title": "new terms"})).expect(200);
    sale.patch(&json!({"waiting_list": null})).invalid_field("draw");
    node.cli(&["promo", "verify-draw", "A"]).fails_naming(1, &["has not been drawn"]);
    let before = all_views(&node);

    let seed = sale.draw_now();
    assert_eq!(json!(sha256(&seed, "")), commitment);
    let as_numbers = (0..8).step_by(2).map(|at| u8::from_str_radix(&seed[at..at + 2], 16));
    let as_numbers: Vec<String> = as_numbers.map(|byte| byte.expect("hex").to_string()).collect();
    for form in [seed[..16].to_owned(), as_numbers.join(","), as_numbers.join(", ")] {
        assert!(!before.contains(&form), "the seed was shown as {form}");
    }
    orders.sort_by_cached_key(|order| sha256(&seed, order));
    wait_for_states(&node, &orders.join(" "), "held held waiting waiting waiting");
    assert_eq!(node.grab("late", "late").of("A", 1).waits(), Some(4));
    let third = fields(&node.order(orders[2]).view(), "position draw_entry");
    assert_eq!(third, json!([1, true]));
    node.order(orders[2]).cancel("user").expect(200);
    node.order(orders[0]).cancel("user").expect(200);
    assert_eq!(states(&node, &orders.join(" ")), "returned held returned held waiting");
    sale.patch(&json!({"draw": {"at": rfc3339(HOUR_MS)}})).invalid_field("draw");

    let report = node.cli(&["promo", "verify-draw", "A", "-o", "json"]).json();
    let winners = [0, 1, 3].map(|at| json!({"rank": at + 1, "order_id": orders[at]}));
    assert_eq!(fields(&report, "entries winners"), json!([5, winners]));
    let other = sha256(&seed, "x");
    node.cli(&["promo", "verify-draw", "A", "--commitment", &other]).fails_naming(6, &[&other]);
    assert_flows_add_up(node);
}

#[test]
fn invalid_terms_are_named() {
    let node = Node::start();
    let (list, draw) = (json!({"max": 1}), json!({"at": rfc3339(HOUR_MS)}));
    let five = json!({"a": 1, "b": 1, "c": 1, "d": 1, "e": 1});
    for (field, mut terms) in [
        ("waiting_list.max", json!({"waiting_list": {"max": 0}})),
        ("draw", json!({"draw": draw})),
        ("draw.seed", json!({"waiting_list": list, "draw": {"at": rfc3339(0), "seed": "00"}})),
        ("draw.at", json!({"waiting_list": list, "draw": draw, "ends_at": rfc3339(0)})),
        ("pools", json!({"pools": ["A"]})),
        ("pools", json!({"pools": ["B", "B"]})),
        ("pools", json!({"pools": ["B", "C", "D", "E", "F"]})),
        ("limits.per_key", json!({"limits": {"per_key": five}})),
        ("limits.per_key", json!({"limits": {"per_key": {"1st": 1}}})),
        ("limits.per_key.card", json!({"limits": {"per_key": {"card": 0}}})),
        ("limits.period_ms", json!({"limits": {"period_ms": 0}})),
        ("rate.window_ms", json!({"rate": {"per_pin": 1}})),
    ] {
        (terms["promotion_id"], terms["quantity"]) = (Value::from("A"), Value::from(1));
        node.post("/v1/promotions", &terms).invalid_field(field);
    }
    let plain = node.promotion("A").waiting_list(1).create();
    plain.patch(&json!({"draw": draw})).invalid_field("draw");
    node.cli(&["promo", "verify-draw", "A"]).fails_naming(1, &["has no draw"]);
}
