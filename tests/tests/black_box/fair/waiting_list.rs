//! Waiting lists: joining, being served, leaving, and how all of that is reported.

use super::{WITHIN, assert_flows_add_up, fields, item, states, wait_for_states};
use qiang_tests::{Node, wait_until};
use serde_json::{Value, json};

/// Starts a node whose promotion `A` has granted its only unit to the order `first`.
fn sold_out(max: u64) -> Node {
    let node = Node::start();
    let sale = node.promotion("A").quantity(1).per_pin(2);
    sale.waiting_list(max).create();
    let first = node.grab("first", "alice").of("A", 1);
    first.with("wait", true).granted();
    node
}

#[test]
fn a_freed_unit_goes_to_the_oldest_entry_that_fits() {
    let node = sold_out(3);
    let join = |order: &str, units| node.grab(order, order).of("A", units);
    assert_eq!(join("large", 2).waits(), Some(1));
    assert_eq!(join("old", 1).waits(), Some(2));
    assert_eq!(join("new", 1).waits(), Some(3));
    let full = join("late", 1).with("wait", true);
    full.refused(409, "waiting_list_full");
    let retry = join("new", 1).with("wait", true).response().expect(202);
    let expected =
        json!({"order_id": "new", "outcome": "waiting", "position": 3, "replayed": true});
    assert_eq!(retry, expected);
    let shown = fields(&node.order("old").view(), "state position pay_by granted_at served");
    assert_eq!(shown, json!(["waiting", 2, null, null, false]));

    node.order("first").cancel("user").expect(200);
    join("script", 1).refused(409, "sold_out");
    assert_eq!(states(&node, "large old new"), "waiting held waiting");
    let granted = join("old", 1).with("wait", true).replayed();
    assert_eq!(granted["pay_by"], node.order("old").view()["pay_by"]);
    let changes = node.changes("&order_id=old");
    let changes: Vec<Value> = changes.iter().map(|change| fields(change, "type served")).collect();
    assert_eq!(changes, [json!(["order.waiting", false]), json!(["order.granted", true])]);

    node.order("large").cancel("user").expect(200);
    let listed = node.get("/v1/orders?state=waiting").expect(200);
    assert_eq!(listed["orders"], json!([node.order("new").view()]));
    assert_eq!(listed["orders"][0]["position"], 1);
    for path in ["/v1/promotions/A", "/v1/promotions/A?consistency=stale"] {
        let view = node.get(path).expect(200);
        assert_eq!(fields(&view, "waiting held available"), json!([1, 1, 0]), "{path}");
    }
    assert_flows_add_up(node);
}

#[test]
fn a_waiting_order_counts_towards_limits_and_cannot_be_paid_or_exchanged() {
    let node = sold_out(9);
    node.grab("w", "bob").of("A", 2).waits();
    let more = node.grab("more", "bob").of("A", 1).with("wait", true);
    assert_eq!(more.refused(409, "pin_limit")["orders"], json!(["w"]));
    let order = node.order("w");
    order.confirm().refused(409, "order_waiting");
    order.change(&json!({"take": [item("A", 1)]})).refused(409, "order_waiting");
    order.cancel("not_served").invalid_field("reason");
    order.cancel("user").expect(200);
    assert_eq!(more.waits(), Some(1));
    let returned = node.changes("&order_id=w&type=order.returned");
    assert_eq!(fields(&returned[0]["items"][0], "quantity released"), json!([2, 0]));
    node.promotion("B").create();
    let cart = node.grab("cart", "eve").of("A", 1).of("B", 1);
    cart.with("wait", true).response().invalid_field("wait");
}

#[test]
fn a_stopped_sale_serves_nobody_and_a_call_off_returns_the_list() {
    let node = sold_out(9);
    let sale = node.promotion_by_id("A");
    node.grab("w-1", "bob").of("A", 1).waits();
    node.grab("w-2", "eve").of("A", 1).waits();
    sale.stop().expect(200);
    node.order("first").cancel("user").expect(200);
    assert_eq!(states(&node, "w-1 w-2"), "waiting waiting");
    sale.resume().expect(200);
    wait_for_states(&node, "w-1 w-2", "held waiting");
    let called_off = sale.call_off(false).expect(200);
    assert_eq!(fields(&called_off, "done waiting held"), json!([true, 0, 0]));
    let shown = fields(&node.order("w-2").view(), "state reason granted_at");
    assert_eq!(shown, json!(["returned", "not_served", null]));
    assert_flows_add_up(node);
}

#[test]
fn waiting_grabs_of_batches_count_as_neither_granted_nor_refused() {
    let node = sold_out(2);
    let grab = |order: &str| node.grab(order, order).of("A", 1).with("wait", true).body();
    let batch = node.grab_batch(&[grab("w-1")]);
    let result = &batch.expect(200)["results"][0];
    assert_eq!(fields(result, "status outcome position"), json!([202, "waiting", 1]));
    let requests =
        json!([{"grab": grab("w-2")}, {"confirm": {"order_id": "w-2"}}, {"grab": grab("w-3")}]);
    let batch = node.post("/v1/batch", &json!({"requests": requests})).expect(200);
    let results = batch["results"].as_array().expect("results").iter();
    let results: Value = results.map(|result| fields(result, "status code")).collect();
    assert_eq!(results, json!([[202, null], [409, "order_waiting"], [409, "waiting_list_full"]]));
    wait_until(WITHIN, "the timeline and the metrics have the grabs", || {
        let totals = &node.get("/v1/timeline?promotion_id=A").expect(200)["totals"];
        let metrics = node.get("/metrics").text;
        let lines = [
            "qiang_grabs_total{result=\"waiting\"} 2\n",
            "qiang_grabs_total{result=\"granted\"} 1\n",
            "qiang_promotion_waiting{promotion=\"A\"} 2\n",
        ];
        let is_counted =
            fields(totals, "orders waiting refused") == json!([1, 2, {"waiting_list_full": 1}]);
        let is_exported = lines.iter().all(|line| metrics.contains(line));
        (is_counted && is_exported).then_some(()).ok_or(format!("{totals}\n{metrics}"))
    });
}

#[test]
fn support_shrinks_and_moves_an_entry_of_a_draw_and_both_are_reported() {
    let node = Node::start();
    let create = "promo create A --quantity 0 --waiting-list 9 --waiting-list-strict \
        --waiting-list-payment-timeout-ms 1d --count-waiting=false --draw-at +1h";
    let cli = |line: &str| node.cli(&line.split_whitespace().collect::<Vec<_>>()).ok().to_owned();
    cli(create);
    let shown = fields(&node.get("/v1/promotions/A").expect(200), "waiting_list limits");
    let list = json!({"max": 9, "strict": true, "payment_timeout_ms": 86_400_000});
    assert_eq!((&shown[0], &shown[1]["count_waiting"]), (&list, &json!(false)));
    for order in ["a", "b", "c"] {
        node.grab(order, order).of("A", 2).waits();
    }
    let move_to = |position| node.order("a").change(&json!({"position": position}));
    move_to(1).refused(409, "draw_pending");
    move_to(2).invalid_field("position");
    node.promotion_by_id("A").patch(&json!({"draw": {"at": "2020-01-01T00:00:00Z"}})).expect(200);
    let listed = node.get("/v1/orders?promotion_id=A&state=waiting").expect(200);
    let last = listed["orders"][2]["order_id"].as_str().unwrap();

    cli(&format!("order update {last} --keep A:1 --position 1"));
    let table = cli("order list --promotion A --state waiting");
    let first_row: Vec<&str> = table.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!(first_row[..4], ["1", last, last, "A:1"]);
    let changed = node.changes("&type=order.changed").remove(0);
    assert_eq!(fields(&changed, "order_id position"), json!([last, 1]));
    let audit = node.get(&format!("/v1/audit?order_id={last}")).expect(200);
    let changes = json!([{"field": "items.A", "old": 2, "new": 1}, {"field": "position", "old": null, "new": 1}]);
    assert_eq!(audit["entries"][0]["changes"], changes);

    node.promotion_by_id("A").patch(&json!({"add_quantity": 1})).expect(200);
    assert_eq!(node.order(last).state(), "held");
    let verified = cli("promo verify-draw A");
    assert!(verified.contains(&format!("Order {last} was moved to the front")), "{verified}");
    assert_flows_add_up(node);
}
