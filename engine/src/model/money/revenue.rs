//! The revenue of a promotion. It is a running sum, so it outlives the orders.

use serde::{Deserialize, Serialize};

use super::{Cents, Currency, SHOWN_CENTS_MAX};
use crate::ids::{PromotionId, UnixMs};

/// The payments and refunds of all buyers of a promotion.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revenue {
    /// One total for each currency that has payments or refunds, sorted by currency.
    totals: Vec<Total>,
    /// Which payments the totals include.
    pub coverage: Coverage,
}

/// Payments and refunds in one currency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Total {
    pub currency: Currency,
    /// All payments, including those that were refunded later. An exchange moves a payment to the
    /// promotion of the new units.
    pub paid: Cents,
    /// All refunds.
    pub refunded: Cents,
}

/// Which payments a [`Revenue`] includes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Coverage {
    /// The promotion is older than the cluster's first postings. Its earlier orders have not been
    /// counted yet.
    #[default]
    Uncounted,
    /// All of them.
    Complete,
    /// Some payments from before the cluster wrote postings may be missing.
    Incomplete,
}

/// The record that sets a promotion's revenue. The leader writes it after counting the orders that
/// were placed before the cluster wrote postings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevenueCounted {
    pub promotion_id: PromotionId,
    /// The sum of its postings so far.
    pub before: Revenue,
    /// Its revenue from now on.
    pub after: Revenue,
    pub at: UnixMs,
}

impl Revenue {
    /// The sum of these totals.
    pub fn of(totals: impl IntoIterator<Item = Total>, coverage: Coverage) -> Self {
        let mut revenue = Revenue { totals: Vec::new(), coverage };
        for total in totals {
            revenue.add(total, true);
        }
        revenue
    }

    /// One total for each currency that has payments or refunds, sorted by currency.
    pub fn totals(&self) -> &[Total] {
        &self.totals
    }

    /// Adds an amount, or subtracts it again if `forward` is false.
    pub fn add(&mut self, amount: Total, forward: bool) {
        let found = self.totals.binary_search_by_key(&amount.currency, |total| total.currency);
        let position = found.unwrap_or_else(|position| {
            self.totals.insert(position, Total::zero(amount.currency));
            position
        });

        let total = &mut self.totals[position];
        total.add(amount, forward);
        if total.is_zero() {
            self.totals.remove(position);
        }
    }

    /// Whether the orders that are older than the first postings have been counted.
    pub fn is_counted(&self) -> bool {
        self.coverage != Coverage::Uncounted
    }

    /// Whether the count may have missed payments, or a total is too large to show.
    pub fn is_incomplete(&self) -> bool {
        let is_too_large = |total: &Total| total.paid.shown() == SHOWN_CENTS_MAX;
        self.coverage == Coverage::Incomplete || self.totals.iter().any(is_too_large)
    }

    /// An upper bound on its encoded size, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.totals.len() * size_of::<Total>()
    }
}

impl Total {
    pub(crate) fn zero(currency: Currency) -> Self {
        Total { currency, paid: Cents(0), refunded: Cents(0) }
    }

    pub(crate) fn is_zero(self) -> bool {
        self.paid.is_zero() && self.refunded.is_zero()
    }

    pub(crate) fn add(&mut self, other: Total, forward: bool) {
        self.paid.add(other.paid, forward);
        self.refunded.add(other.refunded, forward);
    }
}
