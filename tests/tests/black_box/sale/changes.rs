//! `GET /v1/changes` and `qiang changes`: one event for each decision, in commit order.
//!
//! Invariant: a reader that resumes from `next` misses no change and sees none twice.

use qiang_tests::{Client, Node, cursor_in, rfc3339, shard_of, wait_until};
use serde_json::{Value, json};
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(30);

/// A node with promotions on three shards. `D` has no price.
fn shop() -> Node {
    let node = Node::start();
    assert_eq!(["A", "C", "D"].map(shard_of), [4, 5, 8]);
    node.promotion("A").quantity(10_000).price(900, 500).create();
    node.promotion("C").quantity(10_000).price(900, 300).create();
    node.promotion("D").quantity(10_000).create();
    node
}

/// The changes of an order, without their cursors and times.
#[track_caller]
fn changes_of(node: &Node, order: &str) -> Vec<Value> {
    let mut changes = node.changes(&format!("&order_id={order}"));
    for change in &mut changes {
        let fields = change.as_object_mut().expect("an object");
        assert!(fields.remove("cursor").is_some() && fields.remove("at").is_some());
        assert_eq!(fields.remove("order_id"), Some(order.into()));
    }
    changes
}

fn item(promotion: &str, quantity: u64) -> Value {
    let cents = [("A", 500), ("C", 300)].into_iter();
    let cents = cents.filter(|(id, _)| *id == promotion).map(|(_, cents)| cents).next_back();
    json!({
        "promotion_id": promotion, "quantity": quantity,
        "price_cents": cents, "currency": cents.map(|_| "CNY"),
    })
}

fn released(promotion: &str, quantity: u64, units: u64) -> Value {
    let mut item = item(promotion, quantity);
    item["released"] = units.into();
    item
}

fn types(changes: &[Value]) -> Vec<&str> {
    let types = changes.iter().map(|change| change["type"].as_str());
    types.map(|kind| kind.expect("a type")).collect()
}

fn amount(promotion: &str, paid: u64, refunded: u64) -> Value {
    json!({
        "promotion_id": promotion, "currency": "CNY",
        "paid_cents": paid, "refunded_cents": refunded,
    })
}

#[test]
fn a_cart_has_one_event_for_each_decision_with_its_buyer_and_the_prices_of_its_grant() {
    let node = shop();
    let cart = node.grab("o-1", "alice").ip("203.0.113.9").channel("web");
    let cart = cart.of("C", 1).of("D", 3).of("A", 2);
    let granted = cart.granted();
    cart.replayed();
    let price = json!({"original_cents": 900, "promotion_cents": 700, "currency": "CNY"});
    let promotion = node.promotion_by_id("A");
    promotion.patch(&json!({"price": price})).expect(200);
    node.order("o-1").confirm().expect(200);
    let refund = json!({"reason": "user", "refund": true});
    node.order("o-1").cancel_with(&refund).expect(200);
    let items = [item("C", 1), item("D", 3), item("A", 2)];
    let expected = [
        json!({
            "type": "order.granted", "pin": "alice", "ip": "203.0.113.9", "channel": "web",
            "pay_by": granted["pay_by"], "items": items,
        }),
        json!({
            "type": "order.confirmed", "pin": "alice", "items": items,
            "amounts": [amount("A", 1000, 0), amount("C", 300, 0)],
        }),
        json!({
            "type": "order.returned", "pin": "alice", "reason": "user", "paid": true,
            "restocked": true, "before_grab": false,
            "items": [released("C", 1, 1), released("D", 3, 3), released("A", 2, 2)],
            "amounts": [amount("A", 0, 1000), amount("C", 0, 300)],
        }),
    ];
    assert_eq!(changes_of(&node, "o-1"), expected);
}

#[test]
fn an_expired_cart_is_one_return_with_its_buyer() {
    let node = shop();
    let timeout = json!({"payment_timeout_ms": 100});
    node.promotion_by_id("C").patch(&timeout).expect(200);
    node.grab("o-1", "alice").of("C", 1).of("A", 2).granted();
    let changes = wait_until(WITHIN, "the order expires", || {
        let changes = changes_of(&node, "o-1");
        (changes.len() > 1).then_some(changes).ok_or(String::new())
    });
    let expired = json!({
        "type": "order.returned", "pin": "alice", "reason": "expired", "paid": false,
        "restocked": true, "before_grab": false,
        "items": [released("C", 1, 1), released("A", 2, 2)],
    });
    assert_eq!(changes[1..], [expired]);
}

#[test]
fn a_call_off_shows_who_is_owed_which_refund() {
    let node = shop();
    node.grab("paid", "alice").of("A", 2).granted();
    node.grab("paid-cart", "bob").of("C", 1).of("A", 3).granted();
    node.grab("unpaid", "carol").of("A", 1).granted();
    for order in ["paid", "paid-cart"] {
        node.order(order).confirm().expect(200);
    }
    let before = cursor_in(&node.get("/v1/changes?after=now").expect(200), "next");
    node.promotion_by_id("A").call_off(true).expect(200);
    let changes = node.changes_after(before, "");
    assert_eq!(changes[0]["type"], "promotion.closed");
    assert_eq!(changes[0]["reason"], "ended");
    let refund = |change: &Value| {
        assert_eq!(change["reason"], "stock");
        let items = change["items"].as_array().expect("items").iter();
        let number = |item: &Value, field: &str| item[field].as_u64().expect("a number");
        let cents = items.map(|item| number(item, "released") * number(item, "price_cents"));
        let (kind, pin, paid) = (&change["type"], &change["pin"], &change["paid"]);
        format!("{pin} {kind} {paid} {}", cents.sum::<u64>()).replace('"', "")
    };
    let mut refunds: Vec<String> = changes[1..].iter().map(refund).collect();
    refunds.sort();
    let expected = [
        "alice order.returned true 1000",
        "bob order.changed true 1500",
        "carol order.returned false 500",
    ];
    assert_eq!(refunds, expected);
}

#[test]
fn a_partial_return_a_hand_over_and_a_write_off_are_one_event_each() {
    let node = shop();
    node.grab("o-1", "alice").of("C", 2).of("A", 1).granted();
    let kept = |promotion: &str| json!([{"promotion_id": promotion, "quantity": 0}]);
    let pay_by = rfc3339(3_600_000);
    for change in [
        json!({"items": kept("A")}),
        json!({"pin": "bob", "pay_by": pay_by}),
        json!({"items": kept("C"), "restock": false}),
    ] {
        node.order("o-1").change(&change).expect(200);
    }
    let expected = [
        json!({
            "type": "order.changed", "pin": "alice", "previous_pin": null, "pay_by": null,
            "reason": "user", "paid": false, "restocked": true,
            "items": [released("C", 2, 0), released("A", 0, 1)],
        }),
        json!({
            "type": "order.changed", "pin": "bob", "previous_pin": "alice", "pay_by": pay_by,
            "reason": null, "paid": false, "restocked": null, "items": [released("C", 2, 0)],
        }),
        json!({
            "type": "order.returned", "pin": "bob", "reason": "user", "paid": false,
            "restocked": false, "before_grab": false, "items": [released("C", 2, 2)],
        }),
    ];
    assert_eq!(changes_of(&node, "o-1")[1..], expected);
    let last = node.changes("").pop().expect("a change");
    let withdrawn = [&last["type"], &last["promotion_id"], &last["add_quantity"]];
    assert_eq!(json!(withdrawn), json!(["promotion.changed", "C", -2]));
}

#[test]
fn a_cancel_before_its_grab_releases_nothing() {
    let node = shop();
    let cancel = json!({"reason": "downstream", "promotion_ids": ["D"]});
    node.order("o-1").cancel_with(&cancel).expect(200);
    let expected = json!({
        "type": "order.returned", "pin": null, "reason": "downstream", "paid": false,
        "restocked": true, "before_grab": true, "items": [released("D", 0, 0)],
    });
    assert_eq!(changes_of(&node, "o-1"), [expected]);
}

/// Grants and confirms `count` carts in one request, so that log entries hold many decisions.
fn sell_carts(client: &Client, count: usize) {
    let pairs = [("A", "C"), ("C", "D"), ("D", "A")];
    let requests = (0..count).flat_map(|number| {
        let (order, (first, second)) = (format!("o-{number}"), pairs[number % 3]);
        let grab = client.grab(&order, "alice").of(first, 1).of(second, 1);
        [json!({"grab": grab.body()}), json!({"confirm": {"order_id": order}})]
    });
    let body = json!({"requests": requests.collect::<Vec<_>>()});
    client.post("/v1/batch", &body).expect(200);
}

#[test]
fn pages_of_any_size_give_the_same_changes_also_after_a_restart() {
    let mut node = shop();
    sell_carts(&node, 30);
    let whole = node.changes("");
    assert_eq!(whole.len(), 3 + 60);
    let first = node.get("/v1/changes?limit=5").expect(200);
    assert_eq!(first["changes"], json!(whole[..5]));
    assert_eq!(first["next"], whole[4]["cursor"]);
    assert_eq!(node.changes("&limit=1"), whole);
    node.kill();
    node.restart();
    let history = first["history"].as_str().expect("a history");
    assert_eq!(node.changes("&limit=7"), whole);
    node.get(&format!("/v1/changes?history={history}")).expect(200);
}

#[test]
fn filters_select_changes_and_an_empty_page_still_advances() {
    let node = shop();
    sell_carts(&node, 3);
    let of_a = node.changes("&promotion_id=A&type=promotion.*&type=order.granted&limit=1");
    let expected = ["promotion.created", "order.granted", "order.granted"];
    assert_eq!(types(&of_a), expected);
    assert_eq!(of_a[1]["items"].as_array().map(Vec::len), Some(2));
    let listed = node.changes("&order_id=o-1&type=order.confirmed,order.returned");
    assert_eq!(types(&listed), ["order.confirmed"]);
    let last = node.changes("").pop().expect("a change");
    let empty = node.get("/v1/changes?order_id=none&wait_ms=50").expect(200);
    assert_eq!(empty["changes"], json!([]));
    assert!(cursor_in(&empty, "next") >= cursor_in(&last, "cursor"));
    let ahead = node.get(&format!("/v1/changes?after={}", u64::MAX));
    assert_eq!(cursor_in(&ahead.expect(200), "next"), u64::MAX);
}

#[test]
fn the_flows_view_has_every_flow_in_pages_of_whole_entries() {
    let node = shop();
    sell_carts(&node, 30);
    let (mut flows, mut after) = (Vec::new(), 0);
    loop {
        let page = node.get(&format!("/v1/changes?view=flows&limit=1&after={after}"));
        let page = page.expect(200);
        flows.extend_from_slice(page["flows"].as_array().expect("flows"));
        after = cursor_in(&page, "next");
        assert_eq!(after & 0xffff, 0xffff);
        if after >= cursor_in(&page, "end") {
            break;
        }
    }
    assert!(flows.is_sorted_by_key(|flow| flow["index"].as_u64()));
    flows.sort_by_key(|flow| flow["shard"].as_u64());
    let by_shard = node.all_flows().into_iter().flatten();
    assert_eq!(flows, by_shard.map(|flow| flow.json).collect::<Vec<_>>());
}

#[test]
fn a_long_poll_ends_with_the_first_matching_change() {
    let node = shop();
    let page = std::thread::scope(|scope| {
        let path = "/v1/changes?after=now&type=order.confirmed&wait_ms=60000";
        let reader = scope.spawn(|| node.get(path).expect(200));
        // Keep selling, because only a change after the start of the poll can end it.
        let mut number = 0;
        wait_until(WITHIN, "the reader returns", || {
            number += 1;
            let order = format!("o-{number}");
            node.grab(&order, "alice").of("A", 1).granted();
            node.order(&order).confirm().expect(200);
            reader.is_finished().then_some(()).ok_or(order)
        });
        reader.join().expect("the reader")
    });
    assert_eq!(page["changes"][0]["type"], "order.confirmed");
}

#[test]
fn invalid_parameters_and_another_history_are_refused() {
    let node = Node::start();
    for (field, query) in [
        ("after", "after=soon"),
        ("limit", "limit=0"),
        ("limit", "limit=10001"),
        ("wait_ms", "wait_ms=60001"),
        ("type", "type=granted"),
        ("type", "type=order.granted,"),
        ("type", "type=ord*"),
        ("type", "type=order.*&view=flows"),
        ("view", "view=all"),
        ("order_id", "order_id="),
        ("shard", "shard=3"),
    ] {
        node.get(&format!("/v1/changes?{query}")).invalid_field(field);
    }
    let history = node.get("/v1/changes").expect(200)["history"].clone();
    let refused = node.get("/v1/changes?history=93f7");
    assert_eq!(refused.refused(409, "other_history")["history"], history);
}

#[test]
fn the_command_prints_filters_and_resumes() {
    let node = shop();
    node.grab("o-1", "alice").of("C", 1).of("A", 2).granted();
    node.order("o-1").cancel("user").expect(200);
    let all = node.changes("");
    let lines = |arguments: &[&str]| -> Vec<Value> {
        let run = node.cli(&[&["changes", "-o", "json"], arguments].concat());
        let lines = run.ok().lines().map(serde_json::from_str);
        lines.collect::<Result<_, _>>().expect("JSON lines")
    };
    assert_eq!(lines(&[]), all);
    let cursor = all[1]["cursor"].as_str().expect("a cursor");
    let resumed = lines(&["--after", cursor, "--limit", "2", "--follow"]);
    assert_eq!(resumed, all[2..4]);
    assert_eq!(lines(&["--after", "now"]), all[..0]);
    let table = node.cli(&["changes", "--types", "order.returned", "--promotion", "A"]);
    let rows: Vec<&str> = table.ok().lines().skip(1).collect();
    let what = "C:1 A:2 pin=alice reason=user paid=";
    assert!(rows.len() == 1 && rows[0].contains(what), "{rows:?}");
    let misspelt = node.cli(&["changes", "--types", "order.returnd"]);
    misspelt.fails_naming(2, &["order.returnd", "order.returned"]);
}
