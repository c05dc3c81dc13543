//! Parses the body of `POST /v1/batch`. Also defines `ParsedBatch`, which all batch routes use.
//!
//! Invariant: each element is parsed separately, so an invalid element does not fail the others.

use qiang_engine::command::Grab;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::channels::DeclaredChannels;
use super::grab_body::{parse_grab, parse_plain_requests};
use super::json::{List, Object, parse, present};
use super::order_body::{parse_batch_cancel, parse_batch_confirm};
use crate::Problem;
use crate::limits::BATCH_GRABS_MAX;
use crate::request::sale_request::BatchRequest;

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
}

/// One element of `requests`.
#[derive(Debug)]
pub struct Element {
    /// Whether the element is a grab. It is also true for an invalid grab, because the metrics
    /// count those too.
    pub is_grab: bool,
    pub request: Result<BatchRequest, Problem>,
}

/// A parsed batch: the elements to execute, and the errors of the others.
#[derive(Debug)]
pub struct ParsedBatch<T> {
    /// The elements to execute, in request order.
    pub valid: Vec<T>,
    /// The position and the error of each invalid element, sorted by position.
    pub invalid: Vec<(usize, Problem)>,
}

impl<T> ParsedBatch<T> {
    pub fn of(elements: impl ExactSizeIterator<Item = Result<T, Problem>>) -> Self {
        let mut batch = ParsedBatch {
            valid: Vec::with_capacity(elements.len()),
            invalid: Vec::new(),
        };
        for (position, element) in elements.enumerate() {
            match element {
                Ok(element) => batch.valid.push(element),
                Err(problem) => batch.invalid.push((position, problem)),
            }
        }
        batch
    }

    /// Runs `check` on each valid element, and moves the elements that fail to `invalid`.
    pub fn checked(self, check: impl Fn(&T) -> Result<(), Problem>) -> Self {
        let positions = 0..self.count();
        let (mut valid, mut invalid) =
            (self.valid.into_iter(), self.invalid.into_iter().peekable());
        ParsedBatch::of(positions.map(|position| {
            if let Some((_, problem)) = invalid.next_if(|(at, _)| *at == position) {
                return Err(problem);
            }
            let element = valid.next().expect("an element is valid or invalid");
            check(&element).map(|()| element)
        }))
    }

    /// The number of elements, valid or not.
    pub fn count(&self) -> usize {
        self.valid.len() + self.invalid.len()
    }
}

/// Parses a batch of grabs, confirms and cancels.
///
/// # Errors
/// 400 `invalid_request` if the batch itself is malformed.
pub fn parse_requests(
    body: &[u8],
    declared: &dyn DeclaredChannels,
) -> Result<Vec<Element>, Problem> {
    let on_grab = |grab: Result<Grab, Problem>| Element {
        is_grab: true,
        request: grab.map(BatchRequest::Grab),
    };
    let on_other = |element: &RawValue| parse_element(element, declared);
    match parse_plain_requests(body, declared, on_grab, on_other) {
        Some(elements) => Ok(elements),
        None => parse_any_requests(body, declared),
    }
}

/// Parses a batch with the full JSON parser, which also reports the errors of the batch itself.
fn parse_any_requests(
    body: &[u8],
    declared: &dyn DeclaredChannels,
) -> Result<Vec<Element>, Problem> {
    let Object(batch) = parse::<Object<RequestsBody<'_>>>(body)?;
    let parse = |element| parse_element(element, declared);
    Ok(batch.requests.0.into_iter().map(parse).collect())
}

fn parse_element(element: &RawValue, declared: &dyn DeclaredChannels) -> Element {
    let body = parse::<Object<ElementBody<'_>>>(element.get().as_bytes());
    let mut is_grab = false;
    let request = body.and_then(
        |Object(body)| match (body.grab, body.confirm, body.cancel) {
            (Some(grab), None, None) => {
                is_grab = true;
                parse_grab(grab.get().as_bytes(), declared).map(BatchRequest::Grab)
            }
            (None, Some(confirm), None) => parse_batch_confirm(confirm.get().as_bytes()),
            (None, None, Some(cancel)) => parse_batch_cancel(cancel.get().as_bytes()),
            _ => {
                let what = "a request must have exactly one of the fields grab, confirm and cancel";
                Err(Problem::invalid("", what))
            }
        },
    );
    Element { is_grab, request }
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
        {"cancel":{"order_id":"o","reason":"user"}}]} "#;

    #[test]
    fn one_pass_gives_the_full_parsers_result_whichever_byte_is_wrong() {
        let declared = Vec::new();
        let batch = BATCH.as_bytes();
        let plain = parse_plain_requests(batch, &declared, |_| "grab", |_| "other").unwrap();
        assert_eq!(plain.iter().filter(|kind| **kind == "grab").count(), 2);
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
