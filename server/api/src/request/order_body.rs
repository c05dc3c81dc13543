//! Parses confirms and cancels.
//!
//! The routes for a single order take `order_id` from the path and `promotion_id` from the query.
//! In a batch, both are JSON fields of each element.

use qiang_engine::command::Payment;
use qiang_engine::limits::ITEMS_MAX;
use qiang_engine::{Command, OrderId, PromotionId};
use serde::Deserialize;

use super::items::ItemsBody;
use super::json::{List, Object, parse, present};
use super::query::{Query, path_id};
use crate::Problem;
use crate::request::cancel_reason::CancelReason;
use crate::request::sale_request::CancelOrder;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct CancelBody {
    reason: CancelReason,
    #[serde(default)]
    refund: bool,
    #[serde(default, deserialize_with = "present")]
    promotion_ids: Option<List<PromotionId, 0, ITEMS_MAX>>,
    #[serde(default, deserialize_with = "present")]
    restock: Option<bool>,
    #[serde(default, deserialize_with = "present")]
    missing: Option<List<PromotionId, 1, ITEMS_MAX>>,
}

/// A [`CancelBody`] with its order id. The fields are repeated here, because serde cannot reject
/// unknown fields if a struct is flattened.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct BatchCancelBody {
    order_id: OrderId,
    #[serde(default, deserialize_with = "present")]
    promotion_id: Option<PromotionId>,
    reason: CancelReason,
    #[serde(default)]
    refund: bool,
    #[serde(default, deserialize_with = "present")]
    promotion_ids: Option<List<PromotionId, 0, ITEMS_MAX>>,
    #[serde(default, deserialize_with = "present")]
    restock: Option<bool>,
    #[serde(default, deserialize_with = "present")]
    missing: Option<List<PromotionId, 1, ITEMS_MAX>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct BatchConfirmBody {
    order_id: OrderId,
    #[serde(default, deserialize_with = "present")]
    promotion_id: Option<PromotionId>,
    #[serde(default, deserialize_with = "present")]
    items: Option<ItemsBody>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct ConfirmBody {
    #[serde(default, deserialize_with = "present")]
    items: Option<ItemsBody>,
}

impl ConfirmBody {
    fn for_order(
        self,
        order_id: OrderId,
        promotion_hint: Option<PromotionId>,
    ) -> Result<Command, Problem> {
        let mut payment = None;
        if let Some(items_body) = self.items {
            items_body.check_not_empty()?;
            let ItemsBody { items, totals, skus: _ } = items_body.summed()?;
            payment = Some(Box::new(Payment { items, totals }));
        }
        Ok(Command::Confirm { order_id, promotion_hint, payment })
    }
}

impl CancelBody {
    fn for_order(
        self,
        order_id: OrderId,
        promotion_id: Option<PromotionId>,
    ) -> Result<CancelOrder, Problem> {
        let missing = match (self.restock, self.missing) {
            (Some(true), Some(_)) => {
                let what = "must be false or absent, because missing units are not restocked";
                return Err(Problem::invalid("restock", what));
            }
            (_, Some(missing)) => Some(missing.0),
            (Some(false), None) => Some(Vec::new()),
            (_, None) => None,
        };

        Ok(CancelOrder {
            order_id,
            reason: self.reason.0,
            refund: self.refund,
            promotion_ids: self.promotion_ids.map_or_default(|ids| ids.0),
            promotion_id,
            missing,
        })
    }
}

/// Parses the order id in a path, and the optional parameter `promotion_id`.
///
/// # Errors
/// 400 `invalid_request`, naming the invalid id or parameter.
pub fn parse_order_target(
    id: &str,
    query: Option<&str>,
) -> Result<(OrderId, Option<PromotionId>), Problem> {
    let order_id = path_id("order_id", id)?;
    if let Some(promotion_id) = query.and_then(plain_promotion_id) {
        return Ok((order_id, Some(promotion_id)));
    }

    let mut query = Query::parse(query)?;
    let promotion_id = query.take_id("promotion_id")?;
    query.finish()?;
    Ok((order_id, promotion_id))
}

/// A shortcut without allocation for the query `promotion_id=ID`. Returns `None` if the query has
/// other parameters, escapes or an invalid id.
fn plain_promotion_id(query: &str) -> Option<PromotionId> {
    let value = query.strip_prefix("promotion_id=")?;
    let is_special = |byte| matches!(byte, b'%' | b'+' | b'&');
    if value.bytes().any(is_special) {
        return None;
    }
    PromotionId::new(value).ok()
}

/// Parses the body of a single confirm, which may be empty.
///
/// # Errors
/// 400 `invalid_request`, naming the invalid field.
pub fn parse_confirm(
    order_id: OrderId,
    promotion_id: Option<PromotionId>,
    body: &[u8],
) -> Result<Command, Problem> {
    let body = match body {
        [] => ConfirmBody::default(),
        _ => parse::<Object<ConfirmBody>>(body)?.0,
    };
    body.for_order(order_id, promotion_id)
}

/// Parses the body of a single cancel.
///
/// # Errors
/// 400 `invalid_request`, naming the invalid field.
pub fn parse_cancel(
    order_id: OrderId,
    promotion_id: Option<PromotionId>,
    body: &[u8],
) -> Result<CancelOrder, Problem> {
    let Object(body) = parse::<Object<CancelBody>>(body)?;
    body.for_order(order_id, promotion_id)
}

pub(super) fn parse_batch_cancel(body: &[u8]) -> Result<Command, Problem> {
    let Object(body) = parse::<Object<BatchCancelBody>>(body)?;
    let cancel = CancelBody {
        reason: body.reason,
        refund: body.refund,
        promotion_ids: body.promotion_ids,
        restock: body.restock,
        missing: body.missing,
    };
    Ok(cancel.for_order(body.order_id, body.promotion_id)?.into_command())
}

pub(super) fn parse_batch_confirm(body: &[u8]) -> Result<Command, Problem> {
    let Object(body) = parse::<Object<BatchConfirmBody>>(body)?;
    ConfirmBody { items: body.items }.for_order(body.order_id, body.promotion_id)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_plain_query_is_read_as_by_the_general_parser(
            query in "promotion_id=(a|抢|=|%41|%|\\+|&| ){0,4}",
        ) {
            if let Some(plain) = plain_promotion_id(&query) {
                let mut general = Query::parse(Some(&query)).unwrap();
                assert_eq!(general.take_id("promotion_id").unwrap(), Some(plain));
                general.finish().unwrap();
            }
        }
    }
}
