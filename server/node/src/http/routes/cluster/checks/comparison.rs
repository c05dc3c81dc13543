//! Compares the promotions with each other. A shop finds its sales by SKU and currency, so it
//! probably does not show a sale that differs from the others in either.
//!
//! Invariant: these findings are only warnings, because a shop may mix them on purpose.

use std::collections::{BTreeMap, BTreeSet};

use qiang_engine::PromotionId;
use qiang_engine::promotion::Promotion;

use super::findings::Findings;

/// The most promotions that one finding names.
const NAMED_MAX: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Comparison {
    has_skus: bool,
    /// The number of promotions in each currency.
    currencies: BTreeMap<String, usize>,
    pools: BTreeSet<PromotionId>,
    /// The priced sales that are running or coming.
    current: Vec<PricedSale>,
}

#[derive(Debug)]
struct PricedSale {
    id: PromotionId,
    currency: String,
    has_sku: bool,
}

impl Comparison {
    /// Adds a promotion. Every one shows what is usual, but only one that `is_current` is reported.
    pub(super) fn add(&mut self, promotion: &Promotion, is_current: bool) {
        let terms = &promotion.terms;
        let has_sku = !terms.sku_ids.is_empty();
        self.has_skus |= has_sku;
        self.pools.extend(terms.pools.iter().cloned());
        let Some(price) = &terms.price else { return };
        *self.currencies.entry(price.currency.clone()).or_default() += 1;
        if is_current {
            self.current.push(PricedSale {
                id: promotion.id.clone(),
                currency: price.currency.clone(),
                has_sku,
            });
        }
    }

    pub(super) fn report(&self, found: &mut Findings) {
        if let Some(ids) = self.names(|sale| self.has_skus && !sale.has_sku) {
            found.warn(
                format!("other promotions have a SKU, but these priced ones have none: {ids}"),
                "Add the SKU, or no product page finds the sale",
            );
        }
        let Some((usual, most)) = self.currencies.iter().max_by_key(|(_, count)| **count) else {
            return;
        };
        for (rarer, _) in self.currencies.iter().filter(|(_, count)| *count < most) {
            if let Some(ids) = self.names(|sale| sale.currency == *rarer) {
                found.warn(
                    format!("the usual currency is {usual}, but these are in {rarer}: {ids}"),
                    "Check that your shop sells in that currency",
                );
            }
        }
    }

    /// Lists the current sales that differ, if any do. No shop shows a pool, so none is listed.
    fn names(&self, differs: impl Fn(&PricedSale) -> bool) -> Option<String> {
        let sales = self.current.iter().filter(|sale| differs(sale));
        let sales = sales.filter(|sale| !self.pools.contains(&sale.id));
        let mut ids = sales.map(|sale| sale.id.as_str());
        let mut named: Vec<&str> = ids.by_ref().take(NAMED_MAX).collect();
        named.extend(ids.next().map(|_| "…"));
        (!named.is_empty()).then(|| named.join(", "))
    }
}
