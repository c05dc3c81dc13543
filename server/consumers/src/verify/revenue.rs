//! Sums the payments and refunds in flows, for comparison with the revenue of a promotion.
//!
//! Invariant: like `tally`, this module shares no arithmetic with the engine.

use std::collections::BTreeMap;

use qiang_api::reply::money_json::{AmountJson, TotalJson};
use qiang_engine::money::{Amount, Revenue};

/// The sums of one promotion, keyed by names such as `paid_cents CNY`. Zero sums are omitted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TalliedRevenue(BTreeMap<String, i64>);

/// Converts an amount in a log record to the form that the API's flows use.
pub(crate) fn shown_amount(amount: &Amount) -> AmountJson<'static> {
    AmountJson {
        promotion_id: amount.promotion_id.to_string().into(),
        total: TotalJson {
            currency: amount.total.currency.as_str().to_owned().into(),
            ..TotalJson::of(&amount.total)
        },
        moved_cents: AmountJson::of(amount).moved_cents,
    }
}

impl TalliedRevenue {
    pub(crate) fn from_engine(revenue: &Revenue) -> Self {
        TotalJson::list(revenue).into_iter().collect()
    }

    /// Adds the amounts. Like the API's totals, the sums saturate at `i64::MAX`.
    pub fn add(&mut self, amounts: &TotalJson<'_>) {
        for (name, cents) in
            [("paid_cents", amounts.paid_cents), ("refunded_cents", amounts.refunded_cents)]
        {
            if cents != 0 {
                let name = format!("{name} {}", amounts.currency);
                let sum = self.0.entry(name).or_default();
                *sum = sum.saturating_add_unsigned(cents);
            }
        }
    }

    /// Adds the amount of a flow. A payment that an exchange moves counts as paid.
    pub fn post(&mut self, amount: &AmountJson<'_>) {
        self.add(&amount.total);
        let name = format!("paid_cents {}", amount.total.currency);
        match self.get(&name).saturating_add(amount.moved_cents) {
            0 => self.0.remove(&name),
            paid => self.0.insert(name, paid),
        };
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub fn get(&self, name: &str) -> i64 {
        self.0.get(name).copied().unwrap_or_default()
    }
}

impl<'a> FromIterator<TotalJson<'a>> for TalliedRevenue {
    fn from_iter<I: IntoIterator<Item = TotalJson<'a>>>(totals: I) -> Self {
        let mut revenue = Self::default();
        for total in totals {
            revenue.add(&total);
        }
        revenue
    }
}
