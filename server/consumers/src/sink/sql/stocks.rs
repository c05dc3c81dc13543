//! What the sink remembers about each promotion, to complete the rows of its orders.

use std::collections::HashMap;

use qiang_engine::money::Revenue;

use super::tables::PromotionRow;

/// The facts about a promotion that are needed to build the rows of its orders.
#[derive(Debug, Clone, Default)]
pub(super) struct PromotionStock {
    pub(super) remaining: i64,
    pub(super) price_cents: Option<i64>,
    pub(super) currency: Option<String>,
    pub(super) unpaid_counts_cancels: bool,
    /// The pools that it takes its units from.
    pub(super) pools: Vec<String>,
    /// `None` until the cluster has counted it.
    pub(super) revenue: Option<Revenue>,
    /// Flows up to this cursor must not be counted again.
    pub(super) counted_from: u64,
}

/// The promotions that have a row and are not purged. Flows of other promotions are not counted.
pub(super) type Stocks = HashMap<String, PromotionStock>;

impl From<&PromotionRow> for PromotionStock {
    fn from(row: &PromotionRow) -> Self {
        let mut stock =
            PromotionStock { counted_from: row.counted_from, ..PromotionStock::default() };
        stock.merge(row);
        stock
    }
}

impl PromotionStock {
    /// Adds a delta of the promotion's row.
    pub(super) fn merge(&mut self, row: &PromotionRow) {
        self.remaining += row.remaining;
        if row.revenue.is_some() {
            self.revenue = row.counted_revenue();
        }
        if row.terms.is_some() {
            let terms = row.read_terms().unwrap_or_default();
            self.unpaid_counts_cancels = terms.limits.unpaid_counts_cancels;
            self.pools = terms.pools.iter().map(ToString::to_string).collect();
            self.price_cents = row.price_cents;
            self.currency.clone_from(&row.currency);
        }
    }
}
