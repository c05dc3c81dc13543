//! Converts the row of a promotion to the engine's promotion.
//!
//! Invariant: the counters match the rebuilt orders, and sold units are never restocked.

use std::collections::HashMap;
use std::sync::Arc;

use qiang_api::reply::promotion_view::{DrawJson, TermsJson};
use qiang_api::request::offer::Offer;
use qiang_api::request::promotion_body::read_offer;
use qiang_engine::money::Revenue;
use qiang_engine::promotion::{CloseReason, Counters, Promotion};
use qiang_engine::waiting_list::{Bytes32, Draw};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{invalid, unix_ms};
use crate::program::Failure;
use crate::sink::sql::rows::DEFAULT_CHANNELS;
use crate::sink::sql::snapshot::OrderRows;
use crate::sink::sql::tables::PromotionRow;

/// For each promotion, the units in held orders and in confirmed orders.
pub(super) struct UnitsInOrders(HashMap<String, (u64, u64)>);

impl UnitsInOrders {
    pub(super) fn of(orders: &[OrderRows]) -> Self {
        let mut units: HashMap<String, (u64, u64)> = HashMap::new();
        for OrderRows { order, lines } in orders {
            for line in lines {
                let (held, confirmed) = units.entry(line.promotion_id.clone()).or_default();
                // Ignore an invalid quantity here. It is reported when the order is converted.
                let quantity = u64::from(u32::try_from(line.quantity).unwrap_or_default());
                match order.state.as_str() {
                    "held" => *held += quantity,
                    "confirmed" => *confirmed += quantity,
                    _ => {}
                }
            }
        }
        UnitsInOrders(units)
    }
}

/// Converts a row, and reports the units that no order accounts for.
pub(super) fn promotion(
    row: &PromotionRow,
    units: &UnitsInOrders,
    warnings: &mut Vec<String>,
) -> Result<Promotion, Failure> {
    let id = &row.promotion_id;
    let seed = seed_of(row, warnings)?;
    let mut current = offer(id, row.terms.as_deref(), seed)?;
    let created = offer(id, row.created_terms.as_deref().or(row.terms.as_deref()), seed)?;

    let channels = &created.terms.channels;
    if channels.iter().eq(current.terms.channels.iter()) {
        current.terms.channels = channels.clone();
    }

    let created_at = unix_ms(id, "created_at", row.created_at.as_deref())?;
    let reason = row.closed.as_deref().map(|reason| match reason {
        "deleted" => CloseReason::Deleted,
        _ => CloseReason::Ended,
    });
    // The sink at commit b78fc2d left `closed_at` null if the promotion closed before it started.
    let closed_at = unix_ms(id, "closed_at", row.closed_at.as_deref()).unwrap_or(created_at);

    let in_orders = units.0.get(id).copied().unwrap_or_default();
    Ok(Promotion {
        id: current.promotion_id,
        terms: Arc::new(*current.terms),
        created_terms: Arc::new(*created.terms),
        counters: settle(row, stored_counters(row)?, in_orders, warnings),
        stopped: row.stopped.unwrap_or_default(),
        closed: reason.map(|reason| (reason, closed_at)),
        version: row.version.unwrap_or(1),
        created_at,
        revenue: match row.revenue {
            Some(_) => {
                row.counted_revenue().ok_or_else(|| invalid(id, "its revenue is invalid"))?
            }
            None => Revenue::default(),
        },
        called_off_at: row
            .called_off_at
            .as_deref()
            .map(|at| unix_ms(id, "called_off_at", Some(at)))
            .transpose()?,
    })
}

/// Parses terms like the request that creates a promotion.
fn offer(id: &str, terms: Option<&str>, seed: Bytes32) -> Result<Offer, Failure> {
    let mut terms: Map<String, Value> = terms
        .and_then(|text| serde_json::from_str(text).ok())
        .ok_or_else(|| invalid(id, "its terms are not a JSON object"))?;

    let draw = terms.remove("draw");
    let has_default_channels = terms.remove(DEFAULT_CHANNELS) == Some(true.into());
    let imported_quantity = terms.remove("imported_quantity");

    let mut body = Value::Object(terms);
    body["promotion_id"] = id.into();
    body["quantity"] = 1.into();
    let mut offer = read_offer(body.to_string().as_bytes()).map_err(|why| invalid(id, why))?;

    if has_default_channels {
        offer.terms.channels = offer.terms.channels.clone().into_default();
    }
    offer.terms.imported_quantity = imported_quantity.as_ref().and_then(Value::as_u64);

    if let Some(stored) = draw {
        let stored = DrawJson::deserialize(stored)
            .map_err(|why| invalid(id, format_args!("its draw is invalid: {why}")))?;
        let mut draw = Draw::new(stored.at.0, seed);
        draw.drawn = stored.seed.is_some();
        offer.terms.draw = Some(draw);
    }

    Ok(offer)
}

/// The seed of the promotion's draw. The seed is published only by the draw. If the draw has not
/// happened yet, the tables lack the seed, and a new one is generated.
fn seed_of(row: &PromotionRow, warnings: &mut Vec<String>) -> Result<Bytes32, Failure> {
    let id = &row.promotion_id;
    let terms: TermsJson<'_> = serde_json::from_str(row.terms.as_deref().unwrap_or_default())
        .map_err(|why| invalid(id, format_args!("its terms are invalid: {why}")))?;

    let Some(draw) = terms.draw else {
        return Ok(Bytes32::default());
    };
    if let Some(seed) = draw.seed {
        return Ok(seed.0);
    }

    warnings.push(format!(
        "promotion {id}: its draw has a new seed, because the tables never hold a secret one; \
         the waiting orders are kept, so publish the new commitment"
    ));
    let seed = ring::rand::generate(&ring::rand::SystemRandom::new())
        .map_err(|_| invalid(id, "the operating system gave no random seed"))?;
    Ok(seed.expose())
}

fn stored_counters(row: &PromotionRow) -> Result<Counters, Failure> {
    let id = &row.promotion_id;
    let units = |units: i64| u64::try_from(units).map_err(|_| invalid(id, "a counter is negative"));
    let counters = Counters {
        original: units(row.original)?,
        added: row.added,
        remaining: units(row.remaining)?,
        held: units(row.held)?,
        confirmed: units(row.confirmed)?,
        granted: units(row.granted)?,
        returned: units(row.returned)?,
    };
    if counters.balanced() { Ok(counters) } else { Err(invalid(id, "its counters do not balance")) }
}

/// Makes the counters agree with the units in the orders. Held units without an order go on sale,
/// because nobody can pay for them. Paid units without an order stay sold.
fn settle(
    row: &PromotionRow,
    stored: Counters,
    (held, paid): (u64, u64),
    warnings: &mut Vec<String>,
) -> Counters {
    let confirmed = stored.confirmed.max(paid);
    let taken = held + confirmed;
    let taken_before = stored.held + stored.confirmed;
    let offered = stored.remaining + taken_before;
    let granted = stored.granted.max(taken);

    let mut warn = |units: u64, what: &str| {
        if units > 0 {
            warnings.push(format!("promotion {}: {units} {what}", row.promotion_id));
        }
    };

    warn(
        taken_before.saturating_sub(taken),
        "units were held by orders that are not in the tables; they are on sale again",
    );
    warn(
        taken.saturating_sub(taken_before),
        "units are in orders but were not in its counters; they were added to them",
    );

    // For a closed promotion, missing paid orders are normal: the cluster may have purged them.
    if row.closed.is_none() {
        warn(
            confirmed - paid,
            "paid units belong to orders that are not in the tables; they stay sold, \
             but do not count towards any buyer's limit",
        );
    }

    let missing = taken.saturating_sub(offered);
    Counters {
        original: stored.original,
        added: stored.added.saturating_add_unsigned(missing),
        remaining: offered.saturating_sub(taken),
        held,
        confirmed,
        granted,
        returned: granted - taken,
    }
}
