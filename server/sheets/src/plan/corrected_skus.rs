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

use super::{KeepReason, Planned};
use crate::{Outcome, Row, is_pool_of_slots};

/// The most new sales that are asked about for one sale that they may repeat, and the reverse.
pub(super) const SUSPECTS_MAX: usize = 20;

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
    /// Each list is sorted by start.
    rows_by_end: HashMap<Timestamp, Vec<&'a Row>>,
    rows_by_price: HashMap<u64, Vec<&'a Row>>,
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
            if let Some(cents) = cents {
                sales.rows_by_price.entry(cents).or_default().push(row);
            }
            if let Some(end) = row.time("ends_at") {
                sales.rows_by_end.entry(end).or_default().push(row);
            }
        }

        for rows in sales.rows_by_end.values_mut().chain(sales.rows_by_price.values_mut()) {
            rows.sort_by_cached_key(|row| row.time("starts_at"));
        }
        sales
    }

    /// Finds out whether a new sale resembles a leftover whose quantity pruning cannot take back.
    /// Returns the advice, and the ids of the new sales that are equally likely.
    pub(super) fn repetition(
        &self,
        sale: &'a PlannedJson,
        keep_reason: Option<KeepReason>,
        planned: &Planned,
    ) -> Option<(SkuCorrection, Vec<&'a str>)> {
        let slot_pool = sale.pools.iter().find(|id| is_pool_of_slots(id));
        let has_used_pool =
            slot_pool.and_then(|id| planned.get(id)).is_some_and(|pool| pool.has_orders);
        if !has_used_pool
            && !matches!(keep_reason, Some(KeepReason::HasOrders | KeepReason::Started))
        {
            return None;
        }

        let start = sale.planned_starts_at.map(Time::timestamp);
        let skus: BTreeSet<&str> = sale.planned_sku_ids.iter().map(String::as_str).collect();
        if skus.is_empty() || self.starts_and_skus.contains(&(start, skus.clone())) {
            return None;
        }

        let with_same_start = planned_offer(sale)
            .and_then(|offer| self.ids_by_offer.get(&offer))
            .or_else(|| self.ids_by_start.get(&start?));
        let Some(ids) = with_same_start else {
            let ids = self.overlapping(sale, &skus)?;
            return Some((SkuCorrection::UpdateAndRestore, ids));
        };

        // The pool of shared slots is found only by its id, which has the old SKU.
        let is_moved = sale.starts_at.map(Time::timestamp) != start;
        let is_found = self.is_identified_by_sku_and_start && !is_moved && slot_pool.is_none();
        let correction =
            if is_found { SkuCorrection::Update } else { SkuCorrection::UpdateAndRestore };
        Some((correction, ids.iter().copied().take(SUSPECTS_MAX).collect()))
    }

    /// The new sales of other SKUs that overlap `sale`, and have its end or else its price. Whoever
    /// corrects the SKU of a running sale may also give it a new start or quantity.
    fn overlapping(&self, sale: &PlannedJson, skus: &BTreeSet<&str>) -> Option<Vec<&'a str>> {
        let [start, end] = [sale.starts_at, sale.ends_at].map(|at| at.map(Time::timestamp));
        let ids_of = |rows: &Vec<&'a Row>| -> Vec<&'a str> {
            rows.iter()
                .take_while(|row| end.is_none() || row.time("starts_at") < end)
                .filter(|row| row.time("ends_at").is_none_or(|at| Some(at) > start))
                .filter(|row| row.texts("sku_ids").collect::<BTreeSet<_>>() != *skus)
                .take(SUSPECTS_MAX)
                .map(|row| row.id())
                .collect()
        };

        let with_end = end.and_then(|end| self.rows_by_end.get(&end));
        let with_price =
            sale.planned_promotion_cents.and_then(|cents| self.rows_by_price.get(&cents));
        with_end.into_iter().chain(with_price).map(ids_of).find(|ids| !ids.is_empty())
    }
}
