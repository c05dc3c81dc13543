//! Bookings: the payments and refunds of one decision about an order. Also the refund totals that
//! an order stores.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::{Cents, Currency, Total};
use crate::ids::{OrderId, PromotionId, UnixMs};

/// The payments and refunds of a decision on one shard. In the log, a booking directly follows the
/// record that confirms, returns or changes the sub-order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Booking {
    pub order_id: OrderId,
    /// The amounts to add to the revenue of this shard's promotions.
    pub amounts: SmallVec<[Amount; 1]>,
    /// The sub-order's refund totals after the decision. `None` if they do not change.
    pub refund: Option<Box<Refund>>,
    pub at: UnixMs,
}

/// The payment and the refund of a decision, for one promotion, in one currency.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amount {
    pub promotion_id: PromotionId,
    pub total: Total,
}

/// The refund totals that an order stores.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refund {
    /// The time of payment. It is set only for a returned order, because the `Returned` state does
    /// not store it.
    pub confirmed_at: Option<UnixMs>,
    /// One sum for each promotion and currency, sorted by promotion, then currency. No sum is zero.
    pub amounts: SmallVec<[RefundedAmount; 1]>,
}

/// The total that was refunded to an order for one promotion, in one currency.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefundedAmount {
    pub promotion_id: PromotionId,
    pub currency: Currency,
    pub cents: Cents,
}

impl RefundedAmount {
    pub(crate) fn key(&self) -> (&PromotionId, Currency) {
        (&self.promotion_id, self.currency)
    }
}

impl Booking {
    /// The sub-order's refund totals before this booking. `None` if they do not change.
    pub(crate) fn refund_before(&self) -> Option<Refund> {
        let mut refund = self.refund.as_deref()?.clone();
        refund.confirmed_at = None;
        for amount in &self.amounts {
            refund.add(amount, false);
        }
        Some(refund)
    }

    /// The booking's size, counted in order items, for the size limit of a log entry.
    pub(crate) fn item_count(&self) -> usize {
        self.amounts.len()
            + self
                .refund
                .as_ref()
                .map_or(0, |refund| refund.amounts.len())
    }
}

impl Refund {
    pub fn is_empty(&self) -> bool {
        self.confirmed_at.is_none() && self.amounts.is_empty()
    }

    /// The value for an order's `refund` field: `None` if this refund is empty.
    pub fn boxed(self) -> Option<Box<Self>> {
        (!self.is_empty()).then(|| Box::new(self))
    }

    pub fn extend(&mut self, amounts: impl IntoIterator<Item = RefundedAmount>) {
        self.amounts.extend(amounts);
        self.amounts.sort_by(|a, b| a.key().cmp(&b.key()));
    }

    /// Adds the refunded part of an amount, or subtracts it again if `forward` is false.
    pub(crate) fn add(&mut self, amount: &Amount, forward: bool) {
        let (promotion_id, currency) = (&amount.promotion_id, amount.total.currency);
        let found =
            (self.amounts).binary_search_by(|known| known.key().cmp(&(promotion_id, currency)));
        let position = found.unwrap_or_else(|position| {
            let nothing = RefundedAmount {
                promotion_id: promotion_id.clone(),
                currency,
                cents: Cents(0),
            };
            self.amounts.insert(position, nothing);
            position
        });
        let cents = &mut self.amounts[position].cents;
        cents.add(amount.total.refunded, forward);
        if cents.is_zero() {
            self.amounts.remove(position);
        }
    }
}
