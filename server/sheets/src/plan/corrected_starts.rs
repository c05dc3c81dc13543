//! Finds the sales whose row may only have a corrected start. If the start is part of the id, such
//! a row is a new sale with the full quantity, although the old sale may have sold its units.
//!
//! Invariant: on the old sale's own days, neither stopping nor keeping it ends the question,
//! because neither takes back what it has sold. If that sale ends, the question stays for the rest
//! of the day.

use std::collections::{BTreeMap, HashMap};

use qiang_api::reply::plan_view::PlannedJson;
use qiang_api::reply::time::Time;

use super::corrected_skus::SUSPECTS_MAX;
use super::days::Days;
use crate::questions::Sale;
use crate::{Row, SheetOptions, is_pool_of_slots};

/// The sales of a plan that have no row, by SKU.
pub(super) struct SalesWithoutRow<'a> {
    /// The open ones that have started or have orders. Their row may have moved to any day.
    used: HashMap<&'a str, Vec<&'a PlannedJson>>,
    /// Those that are kept, or have ended with orders. A row on another day is simply the next
    /// sale. That also holds for the used ones if this import keeps them.
    others: HashMap<&'a str, Vec<(&'a PlannedJson, Days)>>,
    options: &'a SheetOptions,
}

impl<'a> SalesWithoutRow<'a> {
    pub(super) fn new(
        sales: impl Iterator<Item = &'a PlannedJson>,
        options: &'a SheetOptions,
        keeps: bool,
    ) -> Self {
        let mut index = SalesWithoutRow { used: HashMap::new(), others: HashMap::new(), options };
        for sale in sales {
            let [start, end] = [sale.starts_at, sale.ends_at].map(|at| at.map(Time::timestamp));
            let is_used = sale.is_open() && (sale.has_orders || start <= Some(options.now));
            let is_kept = sale.is_open() && sale.kept && sale.state != "stopped";
            let has_sold = sale.state == "ended" && sale.has_orders;

            for sku in &sale.planned_sku_ids {
                if is_used && !keeps {
                    index.used.entry(sku).or_default().push(sale);
                } else if is_used || is_kept || has_sold {
                    let days = Days::of(start, end, options);
                    index.others.entry(sku).or_default().push((sale, days));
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
        let on_same_day = skus()
            .filter_map(|sku| self.others.get(sku))
            .flatten()
            .filter(|(_, own_days)| own_days.overlaps(days))
            .map(|(sale, _)| *sale);

        // The slots of one pool sell its quantity only once.
        let shares_stock = |sale: &PlannedJson| {
            row.texts("pools")
                .any(|id| is_pool_of_slots(id) && sale.pools.iter().any(|old| old == id))
        };
        let by_id: BTreeMap<&String, &PlannedJson> = used
            .chain(on_same_day)
            .filter(|sale| !shares_stock(sale))
            .take(SUSPECTS_MAX)
            .map(|sale| (&sale.promotion_id, sale))
            .collect();
        by_id.into_values().map(Sale::planned).collect()
    }
}
