//! Finds the sales whose row may only have a corrected start. If the start is part of the id, such
//! a row is a new sale with the full quantity, although the old sale may have sold its units.
//!
//! Invariant: stopping or keeping the old sale does not end the question, because neither takes
//! back what it has sold.

use std::collections::{BTreeMap, HashMap};

use qiang_api::reply::plan_view::PlannedJson;
use qiang_api::reply::time::Time;

use super::corrected_skus::SUSPECTS_MAX;
use super::days::Days;
use crate::questions::Sale;
use crate::{Row, SheetOptions, is_pool_of_slots};

/// The coming and running sales of a plan that have no row, by SKU.
pub(super) struct SalesWithoutRow<'a> {
    /// Those that have started or have orders. Their row may have moved to any day.
    used: HashMap<&'a str, Vec<&'a PlannedJson>>,
    /// The kept ones among the others. They are no leftovers, so nothing offers to discard them.
    kept: HashMap<&'a str, Vec<(&'a PlannedJson, Days)>>,
    options: &'a SheetOptions,
}

impl<'a> SalesWithoutRow<'a> {
    pub(super) fn new(
        sales: impl Iterator<Item = &'a PlannedJson>,
        options: &'a SheetOptions,
    ) -> Self {
        let mut index = SalesWithoutRow { used: HashMap::new(), kept: HashMap::new(), options };
        for sale in sales {
            let [start, end] = [sale.starts_at, sale.ends_at].map(|at| at.map(Time::timestamp));
            let is_used = sale.has_orders || start <= Some(options.now);

            for sku in &sale.planned_sku_ids {
                if is_used {
                    index.used.entry(sku).or_default().push(sale);
                } else if sale.kept && sale.state != "stopped" {
                    index.kept.entry(sku).or_default().push((sale, Days::of(start, end, options)));
                }
            }
        }
        index
    }

    /// Some of the sales whose stock the new sale of this row may offer a second time.
    pub(super) fn repeated_by(&self, row: &Row) -> Vec<Sale> {
        let skus = || row.texts("sku_ids");
        let days = Days::of(row.time("starts_at"), row.time("ends_at"), self.options);

        let used = skus().filter_map(|sku| self.used.get(sku)).flatten().copied();
        let kept_on_same_day = skus()
            .filter_map(|sku| self.kept.get(sku))
            .flatten()
            .filter(|(_, kept_days)| kept_days.overlaps(days))
            .map(|(sale, _)| *sale);

        // The slots of one pool sell its quantity only once.
        let shares_stock = |sale: &PlannedJson| {
            row.texts("pools")
                .any(|id| is_pool_of_slots(id) && sale.pools.iter().any(|old| old == id))
        };
        let by_id: BTreeMap<&String, &PlannedJson> = used
            .chain(kept_on_same_day)
            .filter(|sale| !shares_stock(sale))
            .take(SUSPECTS_MAX)
            .map(|sale| (&sale.promotion_id, sale))
            .collect();
        by_id.into_values().map(Sale::planned).collect()
    }
}
