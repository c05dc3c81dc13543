//! Parses the body of `POST /v1/batch`.
//!
//! Invariant: each element is parsed separately, so an invalid element does not fail the others.

use serde::Deserialize;
use serde_json::value::RawValue;

use super::channels::DeclaredChannels;
use super::grab_body::{parse_grab, parse_plain_requests};
use super::json::{List, Object, parse, present};
use super::order_body::{parse_batch_cancel, parse_batch_confirm};
use super::settle_body::parse_batch_settle;
use crate::Problem;
use crate::limits::BATCH_GRABS_MAX;
use crate::request::sale_request::{Operation, SaleRequest};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RequestsBody<'a> {
    #[serde(borrow)]
    requests: List<&'a RawValue, 0, BATCH_GRABS_MAX>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ElementBody<'a> {
    #[serde(borrow, default, deserialize_with = "present")]
    grab: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "present")]
    confirm: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "present")]
    cancel: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "present")]
    settle: Option<&'a RawValue>,
}

/// Parses a batch of grabs, confirms, cancels and settles.
///
/// # Errors
/// 400 `invalid_request` if the batch itself is malformed.
pub fn parse_requests(
    body: &[u8],
    declared: &dyn DeclaredChannels,
) -> Result<Vec<SaleRequest>, Problem> {
    let on_other = |element: &RawValue| parse_element(element, declared);
    match parse_plain_requests(body, declared, on_other) {
        Some(elements) => Ok(elements),
        None => parse_any_requests(body, declared),
    }
}

/// Parses a batch with the full JSON parser, which also reports the errors of the batch itself.
pub(super) fn parse_any_requests(
    body: &[u8],
    declared: &dyn DeclaredChannels,
) -> Result<Vec<SaleRequest>, Problem> {
    let Object(batch) = parse::<Object<RequestsBody<'_>>>(body)?;
    let parse = |element| parse_element(element, declared);
    Ok(batch.requests.0.into_iter().map(parse).collect())
}

fn parse_element(element: &RawValue, declared: &dyn DeclaredChannels) -> SaleRequest {
    let body = parse::<Object<ElementBody<'_>>>(element.get().as_bytes());
    let fields = body.map(|Object(body)| [body.grab, body.confirm, body.cancel, body.settle]);

    let (operation, command) = match fields {
        Ok([Some(grab), None, None, None]) => {
            return SaleRequest::grab(parse_grab(grab.get().as_bytes(), declared));
        }
        Ok([None, Some(confirm), None, None]) => {
            (Operation::Confirm, parse_batch_confirm(confirm.get().as_bytes()))
        }
        Ok([None, None, Some(cancel), None]) => {
            (Operation::Cancel, parse_batch_cancel(cancel.get().as_bytes()))
        }
        Ok([None, None, None, Some(settle)]) => {
            (Operation::Settle, parse_batch_settle(settle.get().as_bytes()))
        }
        Ok(_) => {
            let what =
                "a request must have exactly one of the fields grab, confirm, cancel and settle";
            (Operation::Other, Err(Problem::invalid("", what)))
        }
        Err(problem) => (Operation::Other, Err(problem)),
    };

    SaleRequest { operation, command }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BATCH: &str = r#" {"requests": [
        {"grab":{"order_id":"o","pin":"p","ip":"::1","channel":"app","items":[{"promotion_id":"A","quantity":1}]}},
        {"confirm":{"order_id":"o"}} , 7, null,
        {"grab":{"order_id":"\u006f","pin":"p","ip":"::1","channel":"app","items":[{"promotion_id":"A","quantity":2}]}},
        {"grab":{"order_id":"..","pin":"p","ip":"::1","channel":"app","items":[{"promotion_id":"A","quantity":1}]}},
        {"grab":{"order_id":"o","pin":"p","ip":"::1","channel":"app","items":[{"promotion_id":"A","quantity":1}]},"confirm":{}},
        {"settle":{"order_id":"o","items":[{"promotion_id":"A","quantity":1,"total_cents":5,"currency":"CNY"}],"keys":{"k":"v"}}},
        {"cancel":{"order_id":"o","reason":"user"}}]} "#;

    #[test]
    fn one_pass_gives_the_full_parsers_result_whichever_byte_is_wrong() {
        let declared = Vec::new();
        let batch = BATCH.as_bytes();
        qiang_testkit::keep_for_fuzzer("sale_request", batch);
        let other = |_: &RawValue| SaleRequest {
            operation: Operation::Other,
            command: Err(Problem::unavailable()),
        };
        let plain = parse_plain_requests(batch, &declared, other).unwrap();
        let count = |kind| plain.iter().filter(|it| it.operation == kind).count();
        assert_eq!((count(Operation::Grab), count(Operation::Settle)), (2, 1));
        for at in 0..batch.len() {
            for wrong in [&b""[..], b" ", b",", b"}", b"]", b"\"", b"1", b"\xff"] {
                let body = [&batch[..at], wrong, &batch[at + 1..]].concat();
                assert_eq!(
                    format!("{:?}", parse_requests(&body, &declared)),
                    format!("{:?}", parse_any_requests(&body, &declared)),
                    "{}",
                    String::from_utf8_lossy(&body)
                );
            }
        }
    }
}
