//! Parses a change of an order, which may include an exchange.
//!
//! Invariant: each promotion is named once, in `items` or in `take`.

use qiang_engine::command::{Exchange, OrderChange};
use qiang_engine::limits::{ITEMS_MAX, QUANTITY_MAX};
use qiang_engine::order::{Item, Items, ReturnReason};
use qiang_engine::{OrderId, Pin, PromotionId};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::json::{BoundedUint, List, Object, TimeText, parse, present};
use super::keys::KeysBody;
use crate::Problem;

/// The desired state of an order.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ChangeOrderBody {
    #[serde(default, deserialize_with = "present")]
    items: Option<KeptList>,
    #[serde(default, deserialize_with = "present")]
    take: Option<KeptList>,
    #[serde(default)]
    keys: KeysBody,
    #[serde(default)]
    refund: bool,
    #[serde(default, deserialize_with = "present")]
    restock: Option<bool>,
    #[serde(default, deserialize_with = "present")]
    pay_by: Option<TimeText>,
    #[serde(default, deserialize_with = "present")]
    pin: Option<Pin>,
    #[serde(default)]
    keep_price: bool,
    #[serde(default, deserialize_with = "present")]
    position: Option<BoundedUint<1, QUANTITY_MAX>>,
}

type KeptList = List<Object<KeptBody>, 1, ITEMS_MAX>;

/// The order's quantity of one promotion after the change.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct KeptBody {
    promotion_id: PromotionId,
    quantity: BoundedUint<0, QUANTITY_MAX>,
}

/// Whether the body is a JSON object with the field `take`. The fields are not validated.
pub fn is_exchange(body: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct AnyChange {
        take: Option<IgnoredAny>,
    }
    serde_json::from_slice::<Object<AnyChange>>(body)
        .is_ok_and(|Object(change)| change.take.is_some())
}

/// Parses the body of `PATCH /v1/orders/{id}`.
///
/// # Errors
/// 400 `invalid_request`, naming the invalid field.
pub fn parse_order_change(
    order_id: OrderId,
    promotion_hint: Option<PromotionId>,
    body: &[u8],
) -> Result<OrderChange, Problem> {
    let Object(body) = parse::<Object<ChangeOrderBody>>(body)?;

    // `refund` and `restock` apply only to the units that the change releases. Without `items` or
    // `take`, no units are released, so both options would be silently ignored.
    if body.items.is_none() && body.take.is_none() && (body.refund || body.restock.is_some()) {
        let what = "is missing: refund and restock need the quantities that the order keeps";
        return Err(Problem::invalid("items", what));
    }
    if body.take.is_none() && (body.keep_price || !body.keys.is_empty()) {
        return Err(Problem::invalid(
            "take",
            "is missing: keys and keep_price apply only to units that are taken",
        ));
    }
    if body.position.as_ref().is_some_and(|position| position.0 != 1) {
        let what = "must be 1: a waiting order can only be moved to the front";
        return Err(Problem::invalid("position", what));
    }

    let items = distinct_items("items", items_in(body.items), &[])?;
    let take = distinct_items("take", items_in(body.take), &items)?;
    let keys = body.keys.into_keys();

    Ok(OrderChange {
        order_id,
        promotion_hint,
        items,
        reason: ReturnReason::User,
        // A swap releases paid units, but the engine ensures that it refunds nothing.
        refund: body.refund || body.keep_price,
        restock: body.restock.unwrap_or(true),
        pay_by: body.pay_by.map(|time| time.0),
        pin: body.pin,
        exchange: (!take.is_empty()).then_some(Exchange { take, keys }),
        keep_price: body.keep_price,
        to_front: body.position.is_some(),
    })
}

fn items_in(list: Option<KeptList>) -> Items {
    let item = |Object(kept): Object<KeptBody>| Item {
        promotion_id: kept.promotion_id,
        quantity: kept.quantity.u32(),
    };
    list.into_iter().flat_map(|list| list.0).map(item).collect()
}

/// Checks that the list `field` has no duplicate promotion, and no promotion from `earlier`.
///
/// # Errors
/// 400 `invalid_request`, naming the second occurrence.
pub fn distinct_items(field: &str, items: Items, earlier: &[Item]) -> Result<Items, Problem> {
    for (at, item) in items.iter().enumerate() {
        if earlier.iter().chain(&items[..at]).any(|other| other.promotion_id == item.promotion_id) {
            let field = format!("{field}[{at}].promotion_id");
            return Err(Problem::invalid(&field, "is given twice"));
        }
    }
    Ok(items)
}
