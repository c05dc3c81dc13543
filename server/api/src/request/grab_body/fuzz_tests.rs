//! The fuzz target `sale_request`: serde must read every body that the fast parser accepts in the
//! same way. The other bodies, paths and queries of a sale must not cause a panic.

use std::collections::BTreeMap;

use qiang_engine::OrderId;
use qiang_engine::promotion::Channel;
use serde_json::value::RawValue;

use super::{GrabBody, parse_grab, plain};
use crate::request::availability_query::AvailabilityQuery;
use crate::request::batch_body::{parse_any_requests, parse_requests};
use crate::request::json::{Object, parse};
use crate::request::order_body::{parse_cancel, parse_confirm, parse_order_target};
use crate::request::order_change_body::parse_order_change;
use crate::request::settle_body::{SettleBody, parse_settle};

const ACCEPTED: &str = "serde accepts what the fast parser accepts";

/// Returns whether `input` is valid as any part of a sale request.
pub fn check_sale_request(input: &[u8]) -> bool {
    compare_with_serde(input);
    let declared = Vec::<Channel>::new();
    let mixed = parse_requests(input, &declared);
    let by_serde = parse_any_requests(input, &declared);
    assert_eq!(format!("{mixed:?}"), format!("{by_serde:?}"));
    // `Debug` hides the values of keys.
    for (fast, full) in mixed.iter().flatten().zip(by_serde.iter().flatten()) {
        assert_eq!(fast.command.as_ref().ok(), full.command.as_ref().ok());
    }
    compare_elements_with_serde(input);
    let order = || OrderId::new("o").expect("an id");
    let query = str::from_utf8(input).unwrap_or_default();
    let (id, order_query) = query.split_once('?').unwrap_or_default();
    let is_valid = [
        mixed.is_ok(),
        parse_grab(input, &declared).is_ok(),
        parse_settle(order(), input).is_ok(),
        parse_confirm(order(), None, input).is_ok(),
        parse_cancel(order(), None, input).is_ok(),
        parse_order_change(order(), None, input).is_ok(),
        parse_order_target(id, Some(order_query)).is_ok(),
        AvailabilityQuery::parse_one(Some(query), &declared).is_ok(),
        AvailabilityQuery::parse_list(Some(query), &declared).is_ok(),
    ];
    is_valid.contains(&true)
}

/// The full parser of a batch also uses the fast parser for each grab.
fn compare_elements_with_serde(input: &[u8]) {
    type Fields<'a> = BTreeMap<&'a str, &'a RawValue>;
    let batch: BTreeMap<&str, Vec<&RawValue>> = serde_json::from_slice(input).unwrap_or_default();
    for element in batch.values().flatten() {
        let fields: Fields<'_> = serde_json::from_str(element.get()).unwrap_or_default();
        if let Some(grab) = fields.get("grab") {
            compare_with_serde(grab.get().as_bytes());
        }
    }
}

fn compare_with_serde(input: &[u8]) {
    let grab_in = |json: &[u8]| parse::<Object<GrabBody>>(json).expect(ACCEPTED).0;
    if let Some(grab) = plain::read_grab(input) {
        assert_eq!(grab, grab_in(input));
    }
    if let Some(settle) = plain::read_settle(input) {
        let Object(expected) = parse::<Object<SettleBody>>(input).expect(ACCEPTED);
        assert_eq!(settle, expected);
    }
}

#[test]
fn the_fast_parser_and_serde_agree_on_each_kind_of_request() {
    let items = r#""items":[{"promotion_id":"A","quantity":2,"total_cents":30,"currency":"CNY","sku_ids":["s","m"]}]"#;
    let grab = format!(
        r#"{{"order_id":"o","pin":"p","ip":"10.0.0.1","channel":"app",{items},"replace":true,"revision":1,"keys":{{"card":"c"}}}}"#
    );
    for input in [
        &grab,
        &format!(r#"{{"requests":[{{"grab":{grab}}},{{"settle":{{"order_id":"o",{items}}}}}]}}"#),
        &format!(r#"{{{items},"keys":{{"card":"c"}}}}"#),
        r#"{"reason":"user","refund":true}"#,
        r#"{"take":[{"promotion_id":"A","quantity":1}],"pay_by":"2126-06-18T00:00:00Z"}"#,
        "o%201?promotion_id=A",
        "promotion_id=A&channel=app",
        "sku_id=a%2Cb&sku_id=c&current=true",
    ] {
        qiang_testkit::keep_for_fuzzer("sale_request", input.as_bytes());
        assert!(check_sale_request(input.as_bytes()), "{input}");
    }
}
