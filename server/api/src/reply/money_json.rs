//! JSON views of revenue, payments and refunds.
//!
//! Invariant: every amount is in minor units, names its currency, and fits a signed 64-bit integer.

use qiang_engine::FlowRecord;
use qiang_engine::money::{Amount, Cents, Posting, RefundedAmount, Revenue, Total};
use qiang_engine::promotion::Promotion;
use serde::{Deserialize, Serialize};

use super::Text;

/// The fields that show a promotion's revenue.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RevenueJson<'a> {
    pub revenue: Vec<TotalJson<'a>>,
    pub revenue_incomplete: bool,
}

/// Payments and refunds in one currency.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TotalJson<'a> {
    pub currency: Text<'a>,
    pub paid_cents: u64,
    pub refunded_cents: u64,
}

/// The amounts that one change records as paid and refunded for one promotion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AmountJson<'a> {
    pub promotion_id: Text<'a>,
    #[serde(flatten)]
    pub total: TotalJson<'a>,
    /// The earlier payment that an exchange moves to this promotion, or away from it if negative.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub moved_cents: i64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(cents: &i64) -> bool {
    *cents == 0
}

/// The total refund of one order, for one promotion and currency.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefundJson<'a> {
    pub promotion_id: Text<'a>,
    pub currency: Text<'a>,
    pub refunded_cents: u64,
}

/// The fields of a flow that concern money.
#[derive(Debug, Serialize)]
pub(super) struct FlowMoneyJson<'a> {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    amounts: Vec<AmountJson<'a>>,
    /// The refunds of the order's lines on this shard, after this flow. Present only if the flow
    /// changes or replaces the refunds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    refunds: Vec<RefundJson<'a>>,
    /// The promotion's total revenue as of this flow. To keep the total current, a consumer adds
    /// the `amounts` of later flows. Their `moved_cents` count as `paid_cents`.
    #[serde(flatten)]
    revenue: Option<RevenueJson<'a>>,
}

impl<'a> RevenueJson<'a> {
    pub(super) fn of(promotion: &'a Promotion) -> Self {
        RevenueJson {
            revenue: TotalJson::list(&promotion.revenue),
            revenue_incomplete: promotion.is_revenue_incomplete(),
        }
    }

    fn counted(revenue: &'a Revenue) -> Option<Self> {
        revenue.is_counted().then(|| RevenueJson {
            revenue: TotalJson::list(revenue),
            revenue_incomplete: revenue.is_incomplete(),
        })
    }
}

impl<'a> TotalJson<'a> {
    pub fn list(revenue: &'a Revenue) -> Vec<Self> {
        revenue.totals().iter().map(Self::of).collect()
    }

    pub fn of(total: &'a Total) -> Self {
        TotalJson {
            currency: total.currency.as_str().into(),
            paid_cents: total.paid.shown(),
            refunded_cents: total.refunded.shown(),
        }
    }
}

impl<'a> AmountJson<'a> {
    pub fn list(amounts: &'a [Amount]) -> Vec<Self> {
        amounts.iter().map(Self::of).collect()
    }

    pub fn of(amount: &'a Amount) -> Self {
        let moved = Cents(amount.moved.unsigned_abs()).shown().cast_signed();
        AmountJson {
            promotion_id: amount.promotion_id.as_str().into(),
            total: TotalJson::of(&amount.total),
            moved_cents: if amount.moved < 0 { -moved } else { moved },
        }
    }
}

impl<'a> RefundJson<'a> {
    pub(super) fn list(amounts: &'a [RefundedAmount]) -> Vec<Self> {
        let json = |amount: &'a RefundedAmount| RefundJson {
            promotion_id: amount.promotion_id.as_str().into(),
            currency: amount.currency.as_str().into(),
            refunded_cents: amount.cents.shown(),
        };
        amounts.iter().map(json).collect()
    }
}

impl<'a> FlowMoneyJson<'a> {
    pub(super) fn of(record: &'a FlowRecord, posting: Option<&'a Posting>) -> Self {
        let (stored_refund, revenue) = match record {
            FlowRecord::OrderReplaced(replaced) => (replaced.after.refund.as_deref(), None),
            FlowRecord::PromotionCreated { promotion } => (None, Some(&promotion.revenue)),
            FlowRecord::RevenueCounted(counted) => (None, Some(&counted.after)),
            _ => (None, None),
        };
        let posted_refund = posting.and_then(|posting| posting.refund.as_deref());

        FlowMoneyJson {
            amounts: AmountJson::list(posting.map_or(&[], |posting| &posting.amounts)),
            refunds: RefundJson::list(
                posted_refund.or(stored_refund).map_or(&[], |refund| &refund.amounts),
            ),
            revenue: revenue.and_then(RevenueJson::counted),
        }
    }
}
