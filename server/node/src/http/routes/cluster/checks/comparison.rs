//! Compares the promotions with each other. A shop finds its sales by SKU and currency, so it
//! probably does not show a sale that differs from the others in either.
//!
//! Invariant: these findings are only warnings, because a shop may mix them on purpose.

use std::collections::{BTreeMap, BTreeSet};

use qiang_engine::PromotionId;
use qiang_engine::promotion::{Promotion, Terms};

use super::findings::{Findings, list};

#[derive(Debug, Default)]
pub(super) struct Comparison {
    has_skus: bool,
    /// The number of promotions in each currency.
    currencies: BTreeMap<String, usize>,
    pools: BTreeSet<PromotionId>,
    /// The priced sales that are running or coming.
    current: BTreeMap<PromotionId, PricedSale>,
}

#[derive(Debug)]
struct PricedSale {
    currency: String,
    has_sku: bool,
}

impl Comparison {
    /// Adds a promotion that has not ended. It is reported only if it `is_current`.
    pub(super) fn add_open(&mut self, promotion: &Promotion, is_current: bool) {
        let terms = &promotion.terms;
        self.pools.extend(terms.pools.iter().cloned());
        self.count(terms);
        if is_current && let Some(price) = &terms.price {
            let sale =
                PricedSale { currency: price.currency.clone(), has_sku: !terms.sku_ids.is_empty() };
            self.current.insert(promotion.id.clone(), sale);
        }
    }

    /// Adds an ended promotion. One that sold nothing may have been a mistake, so it does not show
    /// what is usual.
    pub(super) fn add_ended(&mut self, promotion: &Promotion) {
        self.pools.extend(promotion.terms.pools.iter().cloned());
        if promotion.counters.confirmed > 0 {
            self.count(&promotion.terms);
        }
    }

    /// Whether one of the added promotions has `id` as its pool.
    pub(super) fn is_pool(&self, id: &PromotionId) -> bool {
        self.pools.contains(id)
    }

    fn count(&mut self, terms: &Terms) {
        self.has_skus |= !terms.sku_ids.is_empty();
        if let Some(price) = &terms.price {
            *self.currencies.entry(price.currency.clone()).or_default() += 1;
        }
    }

    pub(super) fn report(&self, found: &mut Findings) {
        if let Some(ids) = self.names(|sale| self.has_skus && !sale.has_sku) {
            found.summarise(
                format!("other promotions have a SKU, but these priced ones have none: {ids}"),
                "Add the SKU, or no product page finds the sale",
            );
        }
        if let Some(detail) = self.currency_finding() {
            found.summarise(detail, "Check that your shop sells in these currencies");
        }
    }

    /// Lists the current sales that are not in the usual currency. On a tie, none is usual.
    fn currency_finding(&self) -> Option<String> {
        let most = self.currencies.values().max()?;
        let commonest: Vec<&str> = self
            .currencies
            .iter()
            .filter(|(_, count)| *count == most)
            .map(|(currency, _)| currency.as_str())
            .collect();

        let is_unusual = |currency: &&String| commonest != [currency.as_str()];
        let with_sales = |currency: &String| {
            let ids = self.names(|sale| sale.currency == *currency)?;
            Some(format!("{currency} ({ids})"))
        };
        let sales: Vec<String> =
            self.currencies.keys().filter(is_unusual).filter_map(with_sales).collect();
        if sales.is_empty() {
            return None;
        }

        let names = commonest.join(", ");
        let sales = sales.join(", ");
        Some(if commonest.len() == 1 {
            format!("the usual currency is {names}, but these differ: {sales}")
        } else {
            format!("the currencies {names} are equally common, so compare these: {sales}")
        })
    }

    /// Lists the current sales that differ, if any do. No shop shows a pool, so none is listed.
    fn names(&self, differs: impl Fn(&PricedSale) -> bool) -> Option<String> {
        let ids = self
            .current
            .iter()
            .filter(|(id, sale)| differs(sale) && !self.is_pool(id))
            .map(|(id, _)| id.as_str());
        list(ids)
    }
}
