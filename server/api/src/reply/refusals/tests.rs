//! Every refusal has its documented status, code, extra fields and headers.

use std::mem::discriminant;

use super::*;
use qiang_engine::order::{Order, OrderState};
use qiang_engine::{OrderId, UnixMs, codec};
use serde_json::Value;

fn document(problem: &Problem) -> Value {
    let mut out = Vec::new();
    problem.write(&mut out);
    serde_json::from_slice(&out).unwrap()
}

fn rejected(code: Code) -> Problem {
    let promotion_id = Some(PromotionId::new("A").unwrap());
    Refusal::Rejected(Rejection::new(code, promotion_id)).into()
}

#[test]
fn every_code_has_its_documented_status() {
    let cases = [
        (Code::PromotionNotFound, 404, "promotion_not_found"),
        (Code::NotStarted, 409, "not_started"),
        (Code::Ended, 409, "ended"),
        (Code::Stopped, 409, "stopped"),
        (Code::Deleted, 409, "deleted"),
        (Code::ChannelClosed, 409, "channel_closed"),
        (Code::RateLimited { retry_after_ms: 1 }, 429, "rate_limited"),
        (Code::OrderMismatch, 422, "order_mismatch"),
        (Code::OrderReturned, 409, "order_returned"),
        (Code::OrderLimit, 409, "order_limit"),
        (Code::PinLimit, 409, "pin_limit"),
        (Code::UnpaidLimit, 409, "unpaid_limit"),
        (Code::OpenOrders, 409, "open_orders"),
        (Code::IpLimit, 409, "ip_limit"),
        (Code::SoldOut { remaining: 0 }, 409, "sold_out"),
        (Code::OrderNotFound, 404, "order_not_found"),
        (Code::OrderConfirmed, 409, "order_confirmed"),
        (Code::PromotionExists, 409, "promotion_exists"),
        (Code::InsufficientRemaining { remaining: 3 }, 409, "insufficient_remaining"),
        (Code::QuantityTooLarge, 400, "invalid_request"),
        (Code::EndBeforeStart, 400, "invalid_request"),
        (Code::AlreadyStarted, 409, "already_started"),
        (Code::VersionConflict { version: 7 }, 409, "version_conflict"),
        (Code::ShardFull, 429, "overloaded"),
        (Code::MemoryFull, 429, "memory_full"),
        (Code::DiskFull, 429, "disk_full"),
        (Code::AmbiguousOrder, 409, "ambiguous_order"),
        (Code::MoreThanOrdered { ordered: 1 }, 400, "invalid_request"),
        (Code::PayByOutOfBounds, 400, "invalid_request"),
        (Code::WaitingListFull, 409, "waiting_list_full"),
        (Code::DrawPending, 409, "draw_pending"),
        (Code::OrderWaiting, 409, "order_waiting"),
        (Code::KeyLimit, 409, "key_limit"),
        (Code::PoolsFixed, 409, "pools_fixed"),
        (Code::PromotionInUse, 409, "promotion_in_use"),
        (Code::MissingKey, 400, "invalid_request"),
        (Code::NestedPool, 400, "invalid_request"),
        (Code::InvalidDraw, 400, "invalid_request"),
        (Code::TooManyItems, 400, "invalid_request"),
        (Code::UnevenSwap, 400, "invalid_request"),
        (Code::PriceChanged, 409, "price_changed"),
        (Code::StaleRevision, 409, "stale_revision"),
        (Code::NotHeld, 409, "not_held"),
        (Code::SkuMismatch, 409, "sku_mismatch"),
    ];

    // Decoding each position lists all codes. The second byte is the value of a code that has one.
    let decode = |position| codec::take::<Code>(&mut &[position, 0][..]).ok();
    for code in (0..=u8::MAX).map_while(decode) {
        let has_case = cases.iter().any(|(case, ..)| discriminant(case) == discriminant(&code));
        assert!(has_case, "{code:?} has no case");
    }

    let manual = include_str!("../../../../../docs/reference/errors.md");
    for (code, status, name) in cases {
        let row = manual.lines().find(|row| {
            row.starts_with(&format!("| {status} |")) && row.contains(&format!("`{name}`"))
        });
        assert!(row.is_some(), "errors.md lacks {status} {name}");

        let problem = rejected(code);
        let document = document(&problem);
        assert_eq!(document["status"], status, "{document}");
        assert_eq!(document["code"], name, "{document}");
        assert_eq!(document["promotion_id"], "A", "{document}");
        assert_eq!(document["type"], format!("urn:problem-type:qiang:{name}"));
        for field in ["title", "detail"] {
            assert!(document[field].as_str().is_some_and(|text| !text.is_empty()), "{document}");
        }
        let reply = problem.into_reply();
        assert_eq!(reply.status, status);
        assert_eq!(reply.retry_after_s.is_some(), status == 429 || status == 503, "{name}");
    }
}

#[test]
fn availability_errors_have_their_own_codes() {
    let seen =
        [Refusal::Overloaded, Refusal::Unavailable, Refusal::OutcomeUnknown].map(|refusal| {
            let reply = Problem::from(refusal).into_reply();
            (reply.status, reply.code, reply.retry_after_s)
        });
    let expected = [
        (429, "overloaded", Some(1)),
        (503, "unavailable", Some(1)),
        (504, "outcome_unknown", None),
    ];
    assert_eq!(seen, expected);
}

#[test]
fn remaining_stock_is_a_field_and_part_of_the_detail() {
    let sold_out = document(&rejected(Code::SoldOut { remaining: 7 }));
    assert_eq!(sold_out["remaining"], 7);
    let too_few = document(&rejected(Code::InsufficientRemaining { remaining: 57 }));
    assert_eq!(too_few["remaining"], 57);
    assert!(too_few["detail"].to_string().contains("57"), "{too_few}");
    assert!(document(&rejected(Code::Ended)).get("remaining").is_none());
}

#[test]
fn a_mismatch_shows_the_existing_order() {
    let order_id = OrderId::new("o-1").unwrap();
    let order = Order::new(order_id, OrderState::Held, UnixMs(0), [].into_iter().collect(), None);
    let rejection = Rejection {
        basis: Basis::Order(Box::new(order)),
        ..Rejection::new(Code::OrderMismatch, None)
    };
    let document = document(&rejection.into());
    assert_eq!(document["order"]["order_id"], "o-1", "{document}");
    assert_eq!(document["order"]["state"], "held", "{document}");
}

#[test]
fn the_retry_time_is_exact_in_the_body_and_rounded_up_in_the_header() {
    for (retry_after_ms, seconds) in [(0, 1), (1, 1), (1000, 1), (1001, 2), (3_600_000, 3600)] {
        let problem = rejected(Code::RateLimited { retry_after_ms });
        assert_eq!(document(&problem)["retry_after_ms"], retry_after_ms);
        let reply = problem.into_reply();
        assert_eq!(reply.retry_after_s, Some(seconds), "{retry_after_ms} ms");
    }
}
