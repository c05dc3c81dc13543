//! Parses a settle. The single route takes `order_id` from the path. In a batch, it is a field.

use std::sync::Arc;

use qiang_engine::command::{Payment, Settle};
use qiang_engine::{Command, OrderId};
use serde::Deserialize;

use super::grab_body::read_plain_settle;
use super::items::ItemsBody;
use super::json::{Object, parse};
use super::keys::KeysBody;
use crate::Problem;

#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SettleBody {
    pub(super) items: ItemsBody,
    #[serde(default)]
    pub(super) keys: KeysBody,
}

/// A [`SettleBody`] with its order id. The fields are repeated here, because serde cannot reject
/// unknown fields if a struct is flattened.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct BatchSettleBody {
    order_id: OrderId,
    items: ItemsBody,
    #[serde(default)]
    keys: KeysBody,
}

impl SettleBody {
    pub(super) fn for_order(self, order_id: OrderId) -> Result<Command, Problem> {
        let mut items_body = self.items;
        items_body.check_not_empty()?;
        if items_body.items.len() > 1 {
            items_body = items_body.summed()?;
        }

        let ItemsBody { items, totals, skus: _ } = items_body;
        Ok(Command::Settle(Arc::new(Settle {
            order_id,
            payment: Payment { items, totals },
            keys: self.keys.into_keys(),
        })))
    }
}

/// Parses the body of a single settle.
///
/// # Errors
/// 400 `invalid_request`, naming the invalid field.
pub fn parse_settle(order_id: OrderId, body: &[u8]) -> Result<Command, Problem> {
    let body = match read_plain_settle(body) {
        Some(body) => body,
        None => parse::<Object<SettleBody>>(body)?.0,
    };
    body.for_order(order_id)
}

pub(super) fn parse_batch_settle(body: &[u8]) -> Result<Command, Problem> {
    let Object(body) = parse::<Object<BatchSettleBody>>(body)?;
    SettleBody { items: body.items, keys: body.keys }.for_order(body.order_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BODY: &str = r#"{"items":[{"promotion_id":"A","quantity":2,"total_cents":30,"currency":"CNY"},
        {"promotion_id":"B","quantity":1,"sku_ids":["s","m"]}], "keys":{"card":"c"}}"#;

    #[test]
    fn the_fast_parser_gives_the_full_parsers_result_whichever_byte_is_wrong() {
        let valid = BODY.as_bytes();
        assert!(read_plain_settle(valid).is_some());
        for at in 0..valid.len() {
            for wrong in [&b""[..], b" ", b",", b"}", b"\"", b"0", b"\\", b"\xff"] {
                let body = [&valid[..at], wrong, &valid[at + 1..]].concat();
                if let Some(plain) = read_plain_settle(&body) {
                    assert_eq!(plain, parse::<Object<SettleBody>>(&body).unwrap().0);
                }
            }
        }
    }

    #[test]
    fn an_invalid_settle_names_its_field() {
        let item = r#"{"promotion_id":"A","quantity":1}"#;
        let priced = r#"{"promotion_id":"A","quantity":1,"total_cents":5,"currency":"CNY"}"#;
        for (body, field) in [
            (String::new(), ""),
            ("{}".to_owned(), "items"),
            (r#"{"items":[]}"#.to_owned(), "items"),
            (format!(r#"{{"items":[{item},{priced}]}}"#), "items"),
            (format!(r#"{{"items":[{item}],"keys":{{"card":""}}}}"#), "keys.card"),
            (format!(r#"{{"items":[{item}],"order_id":"o"}}"#), "order_id"),
        ] {
            let problem = parse_settle(OrderId::new("o").unwrap(), body.as_bytes()).unwrap_err();
            assert_eq!((problem.status(), problem.field()), (400, field), "{body}");
        }
    }
}
