//! Parses the response to a batch in one pass.
//!
//! It checks that there is one result per order, and that each success names the order at the same
//! position in the request.
//!
//! A full JSON parse would cost the generator more CPU than a grab costs the server, so this only
//! searches for field names. A field name cannot match inside a string, where quotes are escaped.

use super::fields::{FieldFinder, starts_with_id};
use super::{BadResponse, ResponseStatus};

/// The bytes between the status and the order id in a successful result.
const GRANT: &[u8] = b",\"order_id\":\"";

/// The length of an HTTP status code.
const STATUS_DIGITS: usize = 3;

/// Parses `count` results. The callback `expected` takes a result's index and writes the order id
/// that this result must have to a buffer.
pub(super) fn read_batch(
    body: &[u8],
    count: u32,
    has_settles: bool,
    expected: impl Fn(usize, &mut Vec<u8>),
    fields: &FieldFinder,
    responses: &mut Vec<ResponseStatus>,
) -> Result<(), BadResponse> {
    let mut starts = fields.status.find_iter(body).peekable();
    let mut order = Vec::new();
    let mut index = 0;
    while let Some(start) = starts.next() {
        let from = start + fields.status.needle().len();
        let result = &body[from..starts.peek().copied().unwrap_or(body.len())];

        let (digits, rest) = result.split_at(STATUS_DIGITS.min(result.len()));
        let status: u16 =
            std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok()).ok_or_else(
                || BadResponse("the status of a batch result is not a number".to_owned()),
            )?;

        let response = if status == 200 {
            order.clear();
            expected(index, &mut order);
            let response = if has_settles {
                fields.settlement(rest, &order)
            } else {
                let is_named = starts_with_id(rest, GRANT, &order);
                is_named.then(|| ResponseStatus::new(status, fields.grant(rest)))
            };
            response.ok_or_else(|| {
                let order = String::from_utf8_lossy(&order);
                BadResponse(format!("result {index} does not name order {order}"))
            })?
        } else {
            ResponseStatus::new(status, fields.code(rest))
        };

        responses.push(response);
        index += 1;
    }

    if index == count as usize {
        Ok(())
    } else {
        Err(BadResponse(format!("{index} results for {count} orders")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(body: &str, count: u32) -> Result<Vec<(u16, &'static str)>, BadResponse> {
        let mut responses = Vec::new();
        let expected =
            |index: usize, out: &mut Vec<u8>| out.extend_from_slice(format!("o{index}").as_bytes());
        let fields = FieldFinder::default();
        let has_settles = body.contains("unsold");
        read_batch(body.as_bytes(), count, has_settles, expected, &fields, &mut responses)?;
        let text = responses.iter().map(|a| (a.status, a.code.as_str()));
        Ok(text.collect())
    }

    const BODY: &str = r#"{"results":[{"status":200,"order_id":"o0","outcome":"granted","replayed":false,"items":[]},{"type":"t","title":"Sold out","status":409,"code":"sold_out","detail":"a \"status\":200 in a text"},{"status":200,"order_id":"o2","outcome":"granted","replayed":true,"items":[]}]}"#;

    #[test]
    fn every_result_is_read() {
        let expected = vec![(200, "granted"), (409, "sold_out"), (200, "replayed")];
        assert_eq!(read(BODY, 3), Ok(expected));
    }

    #[test]
    fn a_result_for_another_order_is_rejected() {
        let error = read(&BODY.replace("\"o2\"", "\"o3\""), 3).unwrap_err();
        assert!(error.to_string().contains("order o2"), "{error}");
        let error = read(&BODY.replace("\"o2\"", "\"o22\""), 3).unwrap_err();
        assert!(error.to_string().contains("order o2"), "{error}");
    }

    #[test]
    fn a_settle_succeeds_only_if_it_sold_everything_of_its_order() {
        let sold = r#"{"results":[{"status":200,"sold":[{}],"unsold":[],"order":{"order_id":"o0","state":"confirmed"}}]}"#;
        assert_eq!(read(sold, 1), Ok(vec![(200, "ok")]));
        for wrong in [sold.replace("[]", "[{}]"), sold.replace("confirmed", "held")] {
            assert_eq!(read(&wrong, 1), Ok(vec![(409, "unsold")]));
        }
        assert!(read(&sold.replace("o0", "o1"), 1).is_err());
    }

    #[test]
    fn a_wrong_result_count_is_rejected() {
        assert!(read(BODY, 2).is_err() && read(BODY, 4).is_err());
    }
}
