//! Changes to a running promotion: its start, its end, a single limit, and a retried change. An
//! order keeps the price of its grab.

use std::thread;

use qiang_tests::{Node, audit, id_on_another_shard, rfc3339};
use serde_json::{Value, json};

#[test]
fn the_start_can_be_moved_until_the_sale_has_started() {
    let node = Node::start();
    let sale = node.promotion("A").starts_in_ms(3_600_000).create();
    let later = rfc3339(7_200_000);
    let moved = sale.patch(&json!({"starts_at": later})).expect(200);
    assert_eq!(moved["starts_at"], later);
    node.grab("o-1", "alice").of("A", 1).refused(409, "not_started");
    let begun = sale.patch(&json!({"starts_at": null})).expect(200);
    assert_eq!(begun["state"], "active");
    node.grab("o-1", "alice").of("A", 1).granted();
    let again = sale.patch(&json!({"starts_at": later}));
    again.refused(409, "already_started");
    sale.patch(&json!({"starts_at": null})).expect(200);
}

#[test]
fn an_ended_sale_resumes_when_its_end_is_moved_later() {
    let mut node = Node::start();
    node.promotion("A").create();
    node.grab("o-1", "alice").of("A", 1).granted();
    let sale = node.promotion_by_id("A");
    sale.patch(&json!({"ends_at": rfc3339(-1_000)})).expect(200);
    node.grab("o-2", "alice").of("A", 1).refused(409, "ended");
    sale.patch(&json!({"add_quantity": 5})).refused(409, "ended");
    sale.patch(&json!({"ends_at": rfc3339(-500)})).refused(409, "ended");
    let change = json!({"ends_at": rfc3339(3_600_000), "add_quantity": 5});
    let on = sale.patch(&change).expect(200);
    assert_eq!((&on["state"], &on["remaining"]), (&json!("active"), &json!(104)));
    node.grab("o-2", "alice").of("A", 1).granted();
    node.kill();
    node.restart();
    assert_eq!(node.promotion_by_id("A").state(), "active");
    audit(&node);
}

#[test]
fn units_that_are_removed_from_an_ended_sale_are_not_sold_when_it_reopens() {
    let mut node = Node::start();
    let sale = node.promotion("A").quantity(4).per_pin(2).create();
    node.grab("o-1", "alice").of("A", 1).granted();
    sale.merge(&json!({"ends_at": rfc3339(-1_000)})).expect(200);

    sale.merge(&json!({"add_quantity": -4})).refused(409, "insufficient_remaining");
    sale.merge(&json!({"add_quantity": -1, "title": "Over"})).refused(409, "ended");
    assert_eq!(sale.merge(&json!({"add_quantity": -1})).expect(200)["state"], "ended");
    node.cli(&["promo", "update", "A", "--add-quantity", "-2"]).ok();

    node.kill();
    node.restart();
    let sale = node.promotion_by_id("A");
    assert_eq!((sale.state().as_str(), sale.remaining()), ("ended", 0));

    sale.merge(&json!({"ends_at": null})).expect(200);
    node.grab("o-2", "bob").of("A", 1).refused(409, "sold_out");
    audit(&node);
}

#[test]
fn a_change_with_an_expected_version_is_applied_once() {
    let node = Node::start();
    let sale = node.promotion("A").create();
    let change = json!({"add_quantity": 50, "expected_version": sale.number("version")});
    sale.patch(&change).expect(200);
    let refused = sale.patch(&change).refused(409, "version_conflict");
    assert_eq!(refused["version"], sale.number("version"));
    assert_eq!(sale.remaining(), 150);
}

#[test]
fn units_are_not_added_or_removed_without_an_expected_version() {
    let node = Node::start();
    let sale = node.promotion("A").create();
    let before = sale.view();

    for change in [
        json!({"add_quantity": 50}),
        json!({"add_quantity": -50}),
        json!({"add_quantity": 50, "expected_version": null}),
        json!({"add_quantity": 50, "limits": {"per_pin": 1}}),
    ] {
        node.patch("/v1/promotions/A", &change).invalid_field("expected_version");
    }

    assert_eq!(sale.view(), before);
}

#[test]
fn concurrent_restocks_all_count() {
    let node = Node::start();
    let sale = node.promotion("A").quantity(0).create();
    let restock = || node.promotion_by_id("A").patch(&json!({"add_quantity": 1})).expect(200);
    thread::scope(|scope| {
        for _ in 0..32 {
            scope.spawn(|| [restock(), restock()]);
        }
    });
    assert_eq!(sale.remaining(), 64);
}

#[test]
fn a_change_as_plain_json_keeps_the_fields_that_it_does_not_name() {
    let node = Node::start();
    let sale = node.promotion("A").create();
    let terms = json!({
        "limits": {"per_pin": 1, "per_key": {"card": 1}},
        "rate": {"window_ms": 1000, "attempts": 9, "per_pin": 2},
        "price": {"original_cents": 900, "promotion_cents": 500, "currency": "EUR"},
        "waiting_list": {"max": 5, "payment_timeout_ms": 60_000},
    });
    let mut expected = sale.patch(&terms).expect(200);

    let mut change = json!({});
    for (object, field) in [
        ("limits", "per_order"),
        ("rate", "attempts"),
        ("price", "promotion_cents"),
        ("waiting_list", "max"),
    ] {
        change[object] = json!({field: 400});
        expected[object][field] = 400.into();
    }
    let changed = sale.patch(&change).expect(200);
    for object in ["limits", "rate", "price", "waiting_list"] {
        assert_eq!(changed[object], expected[object]);
    }
}

#[test]
fn one_limit_is_changed_and_the_others_stay() {
    let node = Node::start();
    let sale = node.promotion("A").per_pin(1).per_ip(2).create();
    let raised = sale.merge(&json!({"limits": {"per_ip": 500}})).expect(200);
    assert_eq!(
        (&raised["limits"]["per_pin"], &raised["limits"]["per_ip"]),
        (&json!(1), &json!(500))
    );
    let lifted = sale.merge(&json!({"limits": {"per_pin": null}})).expect(200);
    assert_eq!(
        (&lifted["limits"]["per_pin"], &lifted["limits"]["per_ip"]),
        (&Value::Null, &json!(500))
    );
    sale.merge(&json!({"price": {"promotion_cents": 5}})).invalid_field("price.currency");
    let version = sale.number("version");
    let stale = json!({"title": "late", "expected_version": version - 1});
    sale.merge(&stale).refused(409, "version_conflict");
}

#[test]
fn null_gives_a_field_the_value_of_a_promotion_without_it() {
    let node = Node::start();
    node.put("/v1/config", &json!({"version": 0, "channels": ["store"]})).expect(200);
    let plain =
        node.post("/v1/promotions", &json!({"promotion_id": "A", "quantity": 1})).expect(201);
    let terms = json!({
        "title": "Milk", "sku_ids": ["M-1"], "channels": ["app"], "payment_timeout_ms": 120_000,
        "limits": {"per_ip": 1}, "rate": {"window_ms": 1000, "attempts": 5},
        "waiting_list": {"max": 5}, "price": {"promotion_cents": 5, "currency": "USD"},
        "starts_at": "2094-01-01T00:00:00Z", "ends_at": "2094-01-02T00:00:00Z",
    });

    let sale = node.promotion_by_id("A");
    for (field, value) in terms.as_object().expect("an object") {
        assert_ne!(sale.merge(&json!({field: value})).expect(200)[field], plain[field]);
        assert_eq!(sale.merge(&json!({field: null})).expect(200)[field], plain[field], "{field}");
    }
}

#[test]
fn ipv6_addresses_with_the_same_prefix_share_one_limit() {
    let node = Node::start();
    let sale = node.promotion("A").with("limits", json!({"per_ip": 2, "ipv6_prefix": 64})).create();
    let from = |order: &str, ip: &str| node.grab(order, order).of("A", 1).ip(ip);
    from("o-1", "2001:db8::1").granted();
    from("o-2", "2001:db8::2").granted();
    let refused = from("o-3", "2001:db8::3").refused(409, "ip_limit");
    assert_eq!(refused["orders"], json!(["o-1", "o-2"]));
    from("o-3", "2001:db8:0:1::3").granted();
    assert_eq!(node.order("o-2").view()["ip"], "2001:db8::2");
    sale.merge(&json!({"limits": {"ipv6_prefix": null}})).expect(200);
    from("o-4", "2001:db8::4").refused(409, "ip_limit");
    sale.merge(&json!({"limits": {"ipv6_prefix": 128}})).expect(200);
    from("o-4", "2001:db8::4").granted();
    sale.merge(&json!({"limits": {"ipv6_prefix": 48}})).expect(200);
    from("o-5", "2001:db8:0:2::5").refused(409, "ip_limit");
    node.order("o-1").cancel("user").expect(200);
    from("o-5", "2001:db8:0:2::5").refused(409, "ip_limit");
}

#[test]
fn an_order_keeps_the_price_of_its_grab() {
    let mut node = Node::start();
    let other = id_on_another_shard("B", &["A"]);
    node.promotion("A").quantity(2).price(5_000, 4_000).create();
    node.promotion(&other).create();
    let granted = node.grab("o-1", "alice").of("A", 1).of(&other, 1).granted();
    let prices = |response: &Value| {
        let items = response["items"].as_array().expect("items").iter();
        items.map(|item| item["price_cents"].as_u64()).collect::<Vec<_>>()
    };
    assert_eq!(prices(&granted), [Some(4_000), None]);
    let dearer =
        json!({"price": {"original_cents": 9_000, "promotion_cents": 8_000, "currency": "USD"}});
    node.promotion_by_id("A").patch(&dearer).expect(200);
    let last = node.grab("o-2", "bob").of("A", 1).granted();
    assert_eq!((prices(&last), &last["items"][0]["currency"]), (vec![Some(8_000)], &json!("USD")));
    node.promotion_by_id("A").patch(&json!({"price": null})).expect(200);
    for _ in 0..2 {
        assert_eq!(prices(&node.order("o-1").view()), [Some(4_000), None]);
        assert_eq!(prices(&node.order("o-2").view()), [Some(8_000)]);
        let again = node.grab("o-1", "alice").of("A", 1).of(&other, 1).replayed();
        assert_eq!(prices(&again), [Some(4_000), None]);
        node.kill();
        node.restart();
    }
}

#[test]
fn the_command_that_reopens_a_sale_says_to_set_its_units_aside() {
    let node = Node::start();
    let sale = node.promotion("A").create();
    let notes = |end: &str| node.cli(&["--yes", "promo", "update", "A", "--ends-at", end]).stderr;
    assert!(!notes("2099-11-11T00:00:00Z").contains("reopens"));

    sale.call_off(false).expect(200);
    assert!(notes("2099-11-12T00:00:00Z").contains("note: this reopens A. If your shop has taken"));
    assert_eq!(sale.state(), "active");
}
