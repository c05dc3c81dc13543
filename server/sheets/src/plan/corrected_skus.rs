//! Finds the leftovers whose row may only have a corrected SKU. If the SKU is part of the id, such
//! a row is a new sale with the full quantity, although the old sale may have sold its units.
//!
//! Invariant: the result is a question, never a refusal. Other goods may really have taken the
//! slot.

use std::collections::{BTreeSet, HashMap, HashSet};

use jiff::Timestamp;
use qiang_api::reply::plan_view::PlannedJson;
use qiang_api::reply::time::Time;
use serde::Serialize;

use super::{Obstacle, Planned};
use crate::{Outcome, Row, is_pool_of_slots};

/// How to correct the SKU of a sale without selling its quantity twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SkuCorrection {
    /// Update the sale's SKUs. The corrected row then finds the sale by its SKU and start.
    Update,
    /// Update the sale's SKUs, and restore the row's old SKU. Only that leads to the sale.
    UpdateAndRestore,
}

/// A sale's start, quantity and price.
type Offer = (Option<Timestamp>, u64, u64);

/// The offer that a sale had in its sheet.
fn planned_offer(sale: &PlannedJson) -> Option<Offer> {
    let start = sale.planned_starts_at.map(Time::timestamp);
    Some((start, sale.planned_quantity, sale.planned_promotion_cents?))
}

/// The sales that an import creates.
#[derive(Default)]
pub(super) struct NewSales<'a> {
    ids_by_offer: HashMap<Offer, Vec<&'a str>>,
    ids_by_start: HashMap<Timestamp, Vec<&'a str>>,
    starts_and_skus: HashSet<(Option<Timestamp>, BTreeSet<&'a str>)>,
    is_identified_by_sku_and_start: bool,
}

impl<'a> NewSales<'a> {
    pub(super) fn of(rows: &'a [Row], is_identified_by_sku_and_start: bool) -> Self {
        let mut sales = NewSales { is_identified_by_sku_and_start, ..Self::default() };
        for row in rows.iter().filter(|row| row.outcome == Outcome::Valid) {
            let skus: BTreeSet<&str> = row.texts("sku_ids").collect();
            if skus.is_empty() {
                continue;
            }

            let start = row.time("starts_at");
            sales.starts_and_skus.insert((start, skus));
            if let Some(start) = start {
                sales.ids_by_start.entry(start).or_default().push(row.id());
            }

            let cents = row.term("price")["promotion_cents"].as_u64();
            if let Some((quantity, cents)) = row.term("quantity").as_u64().zip(cents) {
                sales.ids_by_offer.entry((start, quantity, cents)).or_default().push(row.id());
            }
        }
        sales
    }

    /// Finds out whether a new sale resembles a leftover whose quantity pruning cannot take back.
    /// Returns the advice, and the ids of the new sales that are equally likely.
    pub(super) fn repetition(
        &self,
        sale: &'a PlannedJson,
        obstacle: Option<Obstacle>,
        planned: &Planned,
    ) -> Option<(SkuCorrection, &[&'a str])> {
        let slot_pool = sale.pools.iter().find(|id| is_pool_of_slots(id));
        let has_used_pool =
            slot_pool.and_then(|id| planned.get(id)).is_some_and(|pool| pool.has_orders);
        if !has_used_pool && !matches!(obstacle, Some(Obstacle::HasOrders | Obstacle::Started)) {
            return None;
        }

        let start = sale.planned_starts_at.map(Time::timestamp);
        let skus: BTreeSet<&str> = sale.planned_sku_ids.iter().map(String::as_str).collect();
        if skus.is_empty() || self.starts_and_skus.contains(&(start, skus)) {
            return None;
        }

        // Two sales without a start are alike only if they have the same quantity and price.
        let ids = planned_offer(sale)
            .and_then(|offer| self.ids_by_offer.get(&offer))
            .or_else(|| self.ids_by_start.get(&start?))?;

        // The pool of shared slots is found only by its id, which has the old SKU.
        let is_moved = sale.starts_at.map(Time::timestamp) != start;
        let is_found = self.is_identified_by_sku_and_start && !is_moved && slot_pool.is_none();
        let correction =
            if is_found { SkuCorrection::Update } else { SkuCorrection::UpdateAndRestore };
        Some((correction, ids))
    }
}
