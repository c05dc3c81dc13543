//! Pools: stock and limits that several promotions share.

use super::{HOUR_MS, WITHIN, assert_flows_add_up, fields, item, states};
use qiang_tests::{Node, id_on_another_shard, rfc3339, wait_until};
use serde_json::{Value, json};

/// Starts a node with the pool `hall` of three units, and the members `adult` and a second one on
/// another shard. Returns the id of the second.
fn hall() -> (Node, String) {
    let node = Node::start();
    let child = id_on_another_shard("child", &["hall", "adult"]);
    node.promotion("hall").quantity(3).per_pin(2).create();
    for id in ["adult", &child] {
        node.promotion(id).price(900, 500).pools(&["hall"]).waiting_list(9).create();
    }
    (node, child)
}

#[test]
fn a_member_is_sold_out_everywhere_when_its_pool_is_empty() {
    let (node, child) = hall();
    let mut events = node.subscribe();
    let mut await_event = |event: &str| while events.next_event().expect("an event") != event {};
    await_event("active adult");
    let granted = node.grab("o-1", "alice").of(&child, 2).granted();
    assert_eq!(granted["items"].as_array().map(Vec::len), Some(1));
    let refused = node.grab("o-2", "alice").of("adult", 1).refused(409, "pin_limit");
    assert_eq!(refused["promotion_id"], "hall");
    node.grab("o-2", "bob").of(&child, 1).granted();
    let refused = node.grab("o-3", "eve").of("adult", 1).refused(409, "sold_out");
    assert_eq!(refused["promotion_id"], "hall");
    await_event("sold_out adult");

    let shown = |view: &Value| fields(view, "state remaining available current_price_cents");
    let expected = json!(["sold_out", 100, 0, 900]);
    for path in ["/v1/promotions/adult", "/v1/promotions/adult?consistency=stale"] {
        assert_eq!(shown(&node.get(path).expect(200)), expected, "{path}");
    }
    for query in ["state=sold_out", "state=sold_out&promotion_id=adult"] {
        let listed = node.get(&format!("/v1/promotions?{query}")).expect(200);
        assert_eq!(shown(&listed["promotions"][0]), expected, "{query}");
    }
    // The first read may go to the leader, and later ones to the replica.
    for _ in 0..3 {
        let availability = node.get("/v1/availability?promotion_id=adult").expect(200);
        assert_eq!(shown(&availability), expected);
    }
    let granted = &node.changes("&order_id=o-1")[0];
    let pool_item = json!([{"promotion_id": "hall", "members": [child], "quantity": 2}]);
    assert_eq!(granted["pool_items"], pool_item);
    let snapshot = node.get("/v1/changes/snapshot").text;
    let mut lines = snapshot.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let adult = lines.clone().find(|line| line["promotion_id"] == "adult");
    assert_eq!(shown(&adult.expect("the member")), expected);
    let order = lines.find(|line| line["order_id"] == "o-1").expect("the order");
    assert_eq!((&order["pool_items"], order["items"].get(1)), (&pool_item, None));

    node.order("o-2").cancel("user").expect(200);
    await_event("restocked adult");
    assert_flows_add_up(node);
}

#[test]
fn units_freed_in_a_pool_serve_the_oldest_entry_of_any_member() {
    let (node, child) = hall();
    node.grab("o-1", "alice").of("adult", 2).granted();
    node.grab("o-2", "bob").of("adult", 1).granted();
    node.grab("w-1", "carol").of(&child, 1).waits();
    node.grab("w-2", "dave").of("adult", 1).waits();
    node.order("o-2").cancel("user").expect(200);
    assert_eq!(states(&node, "w-1 w-2"), "held waiting");
    let listed = node.get("/v1/orders?promotion_id=hall&state=held").expect(200);
    assert_eq!(listed["orders"].as_array().map(Vec::len), Some(2), "{listed}");
    wait_until(WITHIN, "the timeline has the served order", || {
        let totals = &node.get("/v1/timeline?promotion_id=hall").expect(200)["totals"];
        let counts = fields(totals, "orders granted waiting cancelled");
        (counts == json!([3, 4, 2, 1])).then_some(()).ok_or(counts.to_string())
    });
    assert_flows_add_up(node);
}

#[test]
fn calling_off_a_pool_releases_the_orders_of_its_members() {
    let (node, child) = hall();
    node.promotion("other").create();
    node.grab("o-1", "alice").of("adult", 1).of("other", 1).granted();
    node.grab("o-2", "bob").of(&child, 1).of("hall", 1).granted();
    let called_off = node.promotion_by_id("hall").call_off(false).expect(200);
    assert_eq!(fields(&called_off, "done held"), json!([true, 0]));
    assert_eq!(node.order("o-1").view()["items"], json!([item("other", 1)]));
    assert_eq!(node.order("o-2").state(), "returned");
    assert_flows_add_up(node);
}

#[test]
fn pools_must_exist_cannot_nest_and_are_fixed_after_a_sale() {
    let (node, _) = hall();
    let with_pool = |pool| node.promotion("new").pools(&[pool]).response();
    assert_eq!(with_pool("nowhere").refused(404, "promotion_not_found")["promotion_id"], "nowhere");
    with_pool("adult").invalid_field("pools");
    let adult = node.promotion_by_id("adult");
    assert_eq!(adult.patch(&json!({"pools": []})).expect(200).get("pools"), None);
    adult.patch(&json!({"pools": ["hall"]})).expect(200);
    node.grab("o-1", "alice").of("adult", 1).granted();
    adult.patch(&json!({"pools": null})).refused(409, "pools_fixed");
}

#[test]
fn lists_and_exports_of_a_pool_show_the_items_of_its_members() {
    let (node, child) = hall();
    node.promotion("other").create();
    node.grab("cart", "alice").of("other", 1).of("adult", 2).granted();
    node.grab("moved", "bob").of("hall", 1).granted();
    let swap = json!({"items": [item("hall", 0)], "take": [item(&child, 1)]});
    let moved = node.order("moved").change(&swap).expect(200);
    assert_eq!(moved["items"][0]["pools"], json!(["hall"]));
    let listed = node.get("/v1/orders?pin=bob").expect(200);
    assert_eq!(listed["orders"], json!([moved]));
    let csv = node.get("/v1/orders.csv?promotion_id=hall").text;
    let cells = |row: &str| row.split(',').take(6).collect::<Vec<_>>().join(" ");
    let rows: Vec<_> = csv.lines().skip(1).map(cells).collect();
    let moved_row = format!("moved held bob {child} 1 5.00");
    assert_eq!(rows, ["cart held alice adult 2 5.00", &moved_row]);
}

#[test]
fn units_that_move_from_a_member_to_its_pool_have_a_price_of_their_own() {
    let node = Node::start();
    let hall = node.promotion("hall").price(900, 100).create();
    let seat = node.promotion("seat").pools(&["hall"]);
    seat.price(900, 500).create();
    node.grab("o-1", "alice").of("hall", 1).of("seat", 2).granted();
    node.order("o-1").confirm().expect(200);
    let price = json!({"original_cents": 900, "promotion_cents": 300, "currency": "CNY"});
    hall.patch(&json!({"price": price})).expect(200);

    let swap = |seats: u32, option: &str| {
        let take = json!([{"promotion_id": "hall", "quantity": 3 - seats}]);
        let items = json!([{"promotion_id": "seat", "quantity": seats}]);
        let change = json!({"take": take, "items": items, option: true});
        node.order("o-1").change(&change)
    };
    hall.stop().expect(200);
    swap(1, "keep_price").refused(409, "stopped");
    hall.resume().expect(200);
    swap(1, "keep_price").expect(200);
    let item = &swap(0, "refund").expect(200)["items"][0];
    assert_eq!(fields(item, "quantity price_cents"), json!([3, 100]));
    let added = [0, 1].map(|at| fields(&item["added"][at], "quantity price_cents"));
    assert_eq!(json!(added), json!([[1, 500], [1, 300]]));
    assert_flows_add_up(node);
}

#[test]
fn the_totals_of_all_promotions_count_each_unit_once() {
    let (node, child) = hall();
    node.promotion("tomorrow").starts_in_ms(24 * HOUR_MS).create();
    node.grab("paid", "alice").of("adult", 1).granted();
    node.order("paid").confirm().expect(200);
    let swap = json!({"items": [item("adult", 0)], "take": [item(&child, 1)], "refund": true});
    node.order("paid").change(&swap).expect(200);
    node.grab("direct", "bob").of("hall", 1).of("adult", 1).granted();
    node.order("direct").cancel("user").expect(200);
    let path = format!("/v1/timeline?to={}", rfc3339(HOUR_MS));
    wait_until(WITHIN, "the timeline has all orders", || {
        let timeline = node.get(&path).expect(200);
        let totals = "orders granted confirmed refunded exchanged cancelled";
        let remaining = timeline["steps"]["remaining"].as_array();
        let found =
            json!([fields(&timeline["totals"], totals), remaining.and_then(|steps| steps.last())]);
        (found == json!([[2, 4, 2, 0, 1, 2], 2])).then_some(()).ok_or(found.to_string())
    });
}
