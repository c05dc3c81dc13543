//! The views can be read from the responses of older and of newer nodes.

use qiang_engine::UnixMs;
use serde::Deserialize;
use serde_json::{Value, json};

use super::cursor::Cursor;
use super::order_view::{AdditionJson, OrderJson};
use super::promotion_view::{PromotionJson, TermsJson};
use super::time::Time;

const AT: &str = "2026-06-18T00:20:00.000Z";

fn promotion_of_first_release() -> Value {
    json!({
        "promotion_id": "A", "kind": 0, "title": "Tea", "sku_ids": [], "starts_at": null, "ends_at": AT,
        "limits": {"per_order": 2, "per_pin": null, "per_ip": null}, "rate": {"window_ms": 1, "attempts": 5},
        "payment_timeout_ms": 1000, "channels": ["app"], "price": null, "quantity": 9, "original": 9, "added": 0,
        "remaining": 7, "held": 2, "attempts": 1, "granted": 2, "returned": 0, "confirmed": 0, "state": "active",
        "price_state": "promotion", "current_price_cents": null, "shard": 3, "version": 1, "created_at": AT,
    })
}

fn order_of_first_release() -> Value {
    json!({
        "order_id": "o-1", "state": "held", "pin": "alice", "ip": "::1", "channel": "app", "granted_at": AT,
        "items": [{"promotion_id": "A", "quantity": 2}], "pay_by": AT, "closed_at": null, "reason": null,
    })
}

#[test]
fn the_responses_of_the_first_release_are_read_whole() {
    let (promotion, order) = (promotion_of_first_release(), order_of_first_release());
    let read_promotion = json!(PromotionJson::deserialize(&promotion).unwrap());
    let read_order = json!(OrderJson::deserialize(&order).unwrap());
    for (sent, read) in [(promotion, read_promotion), (order, read_order)] {
        for (name, value) in sent.as_object().unwrap() {
            assert_eq!(&read[name], value, "{name}");
        }
    }
}

#[test]
fn the_released_terms_of_a_fair_sale_are_read_whole() {
    let sent = json!({
        "waiting_list": {"max": 5}, "pools": ["hall"], "rate": {"window_ms": 1, "per_pin": 2},
        "draw": {"at": AT, "commitment": "ab".repeat(32), "seed": null},
        "limits": {"per_order": null, "per_pin": 1, "per_ip": null, "per_key": {"card": 1}, "period_ms": 9},
    });
    let read = json!(TermsJson::deserialize(&sent).unwrap());
    for (name, value) in sent.as_object().unwrap() {
        assert_eq!(&read[name], value, "{name}");
    }
}

#[test]
fn unknown_fields_and_values_are_accepted() {
    let (mut promotion, mut order) = (promotion_of_first_release(), order_of_first_release());
    promotion["limits"]["per_moon"] = json!({"full": 1});
    promotion["channels"] = json!(["Not A Name Today"]);
    for view in [&mut promotion, &mut order] {
        view["state"] = json!("frozen");
        view["colour"] = json!("red");
    }
    assert_eq!(PromotionJson::deserialize(&promotion).unwrap().state, "frozen");
    assert_eq!(OrderJson::deserialize(&order).unwrap().state, "frozen");
    let added = json!({"quantity": 1, "at": AT, "colour": "red"});
    assert_eq!(json!(AdditionJson::deserialize(&added).unwrap()), added);
}

#[test]
fn a_missing_counter_is_not_read_as_zero() {
    let mut promotion = promotion_of_first_release();
    promotion.as_object_mut().unwrap().remove("held");
    let error = PromotionJson::deserialize(&promotion).unwrap_err();
    assert_eq!(error.to_string(), "missing field `held`");
}

#[test]
fn every_time_that_a_node_writes_is_read_back() {
    for ms in [0, 1_781_742_000_123, 253_402_300_799_999] {
        let time = Time(UnixMs(ms));
        assert_eq!(Time::deserialize(json!(time)).unwrap(), time);
    }
}

#[test]
fn a_cursor_knows_the_bounds_of_its_log_entry() {
    let cursor = Cursor::deserialize(json!("00000000000000196609")).unwrap();
    assert_eq!((cursor.index(), Cursor::start_of_entry(3)), (3, Cursor(196_608)));
    assert_eq!(cursor.end_of_previous_entry(), Cursor(196_607));
}
