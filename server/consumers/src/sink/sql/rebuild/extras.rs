//! Builds an order's `OrderExtras` from the columns for waiting lists, keys and exchanges. An
//! order's pools are taken from its promotions. That is safe, because a promotion's pools cannot
//! change once it has orders.

use hex::FromHex;
use qiang_api::reply::order_view::AdditionJson;
use qiang_engine::PromotionId;
use qiang_engine::Replica;
use qiang_engine::keys::{KeyHash, OrderKey};
use qiang_engine::order::pool::PoolLink;
use qiang_engine::order::{Addition, Checkout, EarlierUnpaid, OrderExtras, OrderLine, UnitPrice};
use qiang_engine::promotion::Price;
use qiang_engine::routing::shard_of;
use qiang_engine::waiting_list::Listing;

use super::invalid;
use crate::program::Failure;
use crate::sink::sql::rows::merged_keys;
use crate::sink::sql::snapshot::OrderRows;
use crate::sink::sql::tables::{LineRow, OrderRow};

/// The optional parts of a whole order. `state` must already contain the order's promotions.
pub(super) fn extras_of(
    rows: &OrderRows,
    lines: &[OrderLine],
    state: &Replica,
) -> Result<OrderExtras, Failure> {
    let id = &rows.order.order_id;
    let mut extras = OrderExtras {
        listing: rows.order.draw_entry.map(|in_draw| Listing {
            in_draw,
            served: rows.order.granted_at.is_some(),
            is_shrunk: rows.order.shrunk == Some(true),
            served_units: rows.order.served_quantity.and_then(|units| units.try_into().ok()),
            is_offer: rows.lines.iter().any(|line| line.counts_as_unpaid == Some(false)),
        }),
        checkout: checkout_of(&rows.order)?,
        ..OrderExtras::default()
    };

    for (line, item) in rows.lines.iter().zip(lines) {
        let promotion_id = &item.promotion_id;
        let promotion = state.shard(shard_of(promotion_id).shard_index()).promotion(promotion_id);
        let pools = promotion.into_iter().flat_map(|promotion| &promotion.terms.pools);
        extras.pools.extend(
            pools.map(|pool| PoolLink { member: promotion_id.clone(), pool: pool.clone() }),
        );

        extras.keys.extend(keys_of(id, line, promotion_id)?);
        extras.additions.extend(additions_of(id, line, promotion_id)?);

        if line.counts_as_unpaid == Some(true) {
            extras.abandoned.push(promotion_id.clone());
        }
        if extras.checkout.is_some()
            && let Some(holds) = line.earlier_unpaid
        {
            extras.earlier_unpaid.push(EarlierUnpaid {
                promotion_id: promotion_id.clone(),
                holds: holds.try_into().map_err(|error| invalid(id, error))?,
            });
        }
        if line.stock_missing == Some(true) {
            extras.missing.push(promotion_id.clone());
        }
    }

    let has_line = |link: &PoolLink| lines.iter().any(|item| item.promotion_id == link.pool);
    if !extras.pools.iter().all(has_line) {
        return Err(invalid(id, "it lacks the line of a pool"));
    }
    Ok(extras)
}

fn keys_of(
    order_id: &str,
    line: &LineRow,
    promotion_id: &PromotionId,
) -> Result<Vec<OrderKey>, Failure> {
    let order_key = |key: &str| {
        let (name, hash) = key.split_once('=').unwrap_or_default();
        let hash: KeyHash =
            FromHex::from_hex(hash).map_err(|_| invalid(order_id, "a key's hash is invalid"))?;
        Ok(OrderKey {
            promotion_id: promotion_id.clone(),
            name: name.to_owned(),
            hash,
            added_by: None,
        })
    };

    // An older sink stores both values of a changed key.
    merged_keys(&line.key_hashes).iter().flat_map(|keys| keys.split(' ')).map(order_key).collect()
}

fn additions_of(
    order_id: &str,
    line: &LineRow,
    promotion_id: &PromotionId,
) -> Result<Vec<Addition>, Failure> {
    let additions: Vec<AdditionJson<'_>> =
        serde_json::from_str(line.additions.as_deref().unwrap_or("[]"))
            .map_err(|error| invalid(order_id, error))?;

    let addition = |added: AdditionJson<'_>| Addition {
        promotion_id: promotion_id.clone(),
        quantity: added.quantity,
        price: unit_price(
            added.price_cents.map(u64::cast_signed),
            added.currency.map(String::from),
        ),
        at: added.at.0,
    };
    Ok(additions.into_iter().map(addition).collect())
}

fn checkout_of(row: &OrderRow) -> Result<Option<Checkout>, Failure> {
    let fields = |revision| serde_json::json!({"revision": revision, "reuse": row.reuse});
    row.revision
        .map(fields)
        .map(serde_json::from_value)
        .transpose()
        .map_err(|_| invalid(&row.order_id, "its revision or reuse is invalid"))
}

pub(super) fn unit_price(cents: Option<i64>, currency: Option<String>) -> Option<UnitPrice> {
    let cents = cents?.try_into().ok()?;
    UnitPrice::of(&Price { original_cents: cents, promotion_cents: cents, currency: currency? })
}
