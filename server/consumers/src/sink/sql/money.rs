//! The columns that hold money: the revenue of a promotion, and the refunds of an order's line.
//!
//! Invariant: a promotion's `revenue` is null until the cluster reports a total. The sink never
//! starts its own total, because it may not have seen all the promotion's flows.

use qiang_api::reply::money_json::{AmountJson, RefundJson, TotalJson};
use qiang_engine::money::{Amount, Coverage, Currency, RefundedAmount, Revenue, Total};
use serde::{Deserialize, Serialize};

use super::tables::{LineRow, PromotionRow};

/// An element of the column `refunds`.
#[derive(Serialize, Deserialize)]
struct LineRefund {
    currency: String,
    refunded_cents: u64,
}

/// `None` if the currency is invalid.
fn total_of(total: &TotalJson<'_>) -> Option<Total> {
    Some(Total {
        currency: Currency::new(&total.currency)?,
        paid: total.paid_cents.into(),
        refunded: total.refunded_cents.into(),
    })
}

/// What the amount of a flow adds to its promotion's revenue. `None` if the amount is invalid.
pub(super) fn revenue_change(amount: &AmountJson<'_>) -> Option<Total> {
    let amount = Amount {
        promotion_id: amount.promotion_id.parse().ok()?,
        total: total_of(&amount.total)?,
        moved: amount.moved_cents.into(),
    };
    Some(amount.revenue())
}

/// The revenue in the fields `revenue` and `revenue_incomplete`. `None` if a currency is invalid.
pub(super) fn revenue_of(totals: &[TotalJson<'_>], is_incomplete: Option<bool>) -> Option<Revenue> {
    let totals: Option<Vec<Total>> = totals.iter().map(total_of).collect();
    let coverage = match is_incomplete {
        Some(false) => Coverage::Complete,
        _ => Coverage::Incomplete,
    };
    Some(Revenue::of(totals?, coverage))
}

impl PromotionRow {
    /// `None` if the revenue is not counted, or if its column is invalid.
    pub(super) fn counted_revenue(&self) -> Option<Revenue> {
        let totals: Vec<TotalJson<'_>> = serde_json::from_str(self.revenue.as_deref()?).ok()?;
        revenue_of(&totals, self.revenue_incomplete)
    }

    pub(super) fn with_revenue(self, revenue: Option<&Revenue>) -> Self {
        PromotionRow {
            revenue: revenue.map(|revenue| to_json(&TotalJson::list(revenue))),
            revenue_incomplete: revenue.map(Revenue::is_incomplete),
            ..self
        }
    }
}

impl LineRow {
    /// Sets the refunds of the line. `refunds` may include those of other lines.
    pub(super) fn set_refunds(&mut self, refunds: &[RefundJson<'_>]) {
        let line_refunds: Vec<LineRefund> = refunds
            .iter()
            .filter(|refund| refund.promotion_id == self.promotion_id)
            .map(|refund| LineRefund {
                currency: refund.currency.to_string(),
                refunded_cents: refund.refunded_cents,
            })
            .collect();

        let currency = self.unit_currency.as_ref();
        let in_currency = line_refunds.iter().find(|refund| Some(&refund.currency) == currency);
        self.refunded_cents = in_currency.map(|refund| refund.refunded_cents);
        self.refunds = (!line_refunds.is_empty()).then(|| to_json(&line_refunds));
    }

    /// Splits a delta into one row per refunded currency. A delta does not know the line's
    /// currency, so the SQL statement takes `refunded_cents` from the row whose currency matches.
    pub(super) fn by_refunded_currency(&self) -> impl Iterator<Item = LineRow> {
        let refunds = self.parsed_refunds().unwrap_or_default();
        refunds.into_iter().map(|refund| LineRow {
            unit_currency: Some(refund.currency),
            refunded_cents: Some(refund.refunded_cents),
            ..self.clone()
        })
    }

    /// The refunds of the line. `None` if the row is invalid.
    pub(super) fn refunded_amounts(&self) -> Option<Vec<RefundedAmount>> {
        let amount = |refund: LineRefund| {
            Some(RefundedAmount {
                promotion_id: self.promotion_id.parse().ok()?,
                currency: Currency::new(&refund.currency)?,
                cents: refund.refunded_cents.into(),
            })
        };

        let mut refunds = self.parsed_refunds()?;
        refunds.retain(|refund| refund.refunded_cents > 0);
        refunds.into_iter().map(amount).collect()
    }

    fn parsed_refunds(&self) -> Option<Vec<LineRefund>> {
        serde_json::from_str(self.refunds.as_deref().unwrap_or("[]")).ok()
    }
}

fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("plain fields always have a JSON form")
}
