//! Finds the leftovers whose row may only have a corrected SKU. If the SKU is part of the id, such
//! a row is a new sale with the full quantity, although the old sale may have sold its units.
//!
//! Invariant: the result is only advice. Other goods may really have taken the slot.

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

/// The sales that an import creates.
pub(super) struct NewSales<'a> {
    skus_by_start: HashMap<Option<Timestamp>, HashSet<BTreeSet<&'a str>>>,
    is_identified_by_sku_and_start: bool,
}

impl<'a> NewSales<'a> {
    pub(super) fn of(rows: &'a [Row], is_identified_by_sku_and_start: bool) -> Self {
        let mut skus_by_start: HashMap<_, HashSet<_>> = HashMap::new();
        for row in rows.iter().filter(|row| row.outcome == Outcome::Valid) {
            let skus: BTreeSet<&str> = row.texts("sku_ids").collect();
            if !skus.is_empty() {
                skus_by_start.entry(row.time("starts_at")).or_default().insert(skus);
            }
        }
        NewSales { skus_by_start, is_identified_by_sku_and_start }
    }

    /// The advice for a leftover, if a new sale has its start and other SKUs, and pruning cannot
    /// take back its quantity.
    pub(super) fn correction(
        &self,
        sale: &'a PlannedJson,
        obstacle: Option<Obstacle>,
        planned: &Planned,
    ) -> Option<SkuCorrection> {
        let slot_pool = sale.pools.iter().find(|id| is_pool_of_slots(id));
        let has_used_pool =
            slot_pool.and_then(|id| planned.get(id)).is_some_and(|pool| pool.has_orders);
        if !has_used_pool && !matches!(obstacle, Some(Obstacle::HasOrders | Obstacle::Started)) {
            return None;
        }

        let start = sale.planned_starts_at.map(Time::timestamp);
        let skus: BTreeSet<&str> = sale.planned_sku_ids.iter().map(String::as_str).collect();
        if skus.is_empty() || self.skus_by_start.get(&start)?.contains(&skus) {
            return None;
        }

        // The pool of shared slots is found only by its id, which has the old SKU.
        let is_moved = sale.starts_at.map(Time::timestamp) != start;
        let is_found = self.is_identified_by_sku_and_start && !is_moved && slot_pool.is_none();
        Some(if is_found { SkuCorrection::Update } else { SkuCorrection::UpdateAndRestore })
    }
}
