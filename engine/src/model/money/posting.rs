//! Postings: the payments and refunds of one decision about an order. Also the refund totals that
//! an order stores.

// Revenue that an exchange moves has its own field, because a negative `paid_cents` would break
// readers that expect an unsigned number.

use serde::{Deserialize, Serialize, Serializer};
use smallvec::SmallVec;

use super::{Cents, Currency, Total};
use crate::ids::{OrderId, PromotionId, UnixMs};

/// The payments and refunds of a decision on one shard. In the log, a posting directly follows the
/// record that confirms, returns or changes the sub-order.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "EncodedPosting")]
pub struct Posting {
    pub order_id: OrderId,
    /// The amounts to add to the revenue of this shard's promotions.
    pub amounts: SmallVec<Amount, 1>,
    /// The sub-order's refund totals after the decision. `None` if they do not change.
    pub refund: Option<Box<Refund>>,
    pub at: UnixMs,
}

/// The money that a decision moves, for one promotion, in one currency.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Amount {
    pub promotion_id: PromotionId,
    /// What the buyer pays, and what the buyer gets back.
    pub total: Total,
    /// The earlier payment that an exchange moves to this promotion, or away from it if negative.
    /// In each currency, these values of a decision sum to zero.
    pub moved: i128,
}

impl Amount {
    /// What the amount adds to the revenue of its promotion. A payment that moves away makes `paid`
    /// wrap around, and adding it to the revenue wraps it back.
    pub fn revenue(&self) -> Total {
        Total { paid: Cents(self.total.paid.0.wrapping_add_signed(self.moved)), ..self.total }
    }
}

/// The ids are borrowed for writing.
#[derive(Serialize, Deserialize)]
struct EncodedPosting<O = OrderId, P = PromotionId> {
    order_id: O,
    amounts: SmallVec<(P, Total), 1>,
    more: MoreFields,
    at: UnixMs,
}

/// The first two variants are encoded like an `Option`.
#[derive(Serialize, Deserialize)]
enum MoreFields {
    Nothing,
    Refund(Box<Refund>),
    /// [`Amount::moved`] of each amount.
    Moved(Option<Box<Refund>>, Vec<i128>),
}

impl Serialize for Posting {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let refund = self.refund.clone();
        let more = if self.moves_revenue() {
            let moved = self.amounts.iter().map(|amount| amount.moved);
            MoreFields::Moved(refund, moved.collect())
        } else {
            refund.map_or(MoreFields::Nothing, MoreFields::Refund)
        };

        let amounts = self.amounts.iter().map(|amount| (&amount.promotion_id, amount.total));
        let encoded = EncodedPosting {
            order_id: &self.order_id,
            amounts: amounts.collect(),
            more,
            at: self.at,
        };
        encoded.serialize(serializer)
    }
}

impl From<EncodedPosting> for Posting {
    fn from(stored: EncodedPosting) -> Self {
        let (refund, moved) = match stored.more {
            MoreFields::Nothing => (None, Vec::new()),
            MoreFields::Refund(refund) => (Some(refund), Vec::new()),
            MoreFields::Moved(refund, moved) => (refund, moved),
        };

        let mut moved = moved.into_iter();
        let amount = |(promotion_id, total)| Amount {
            promotion_id,
            total,
            moved: moved.next().unwrap_or(0),
        };
        Posting {
            order_id: stored.order_id,
            amounts: stored.amounts.into_iter().map(amount).collect(),
            refund,
            at: stored.at,
        }
    }
}

/// The refund totals that an order stores.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refund {
    /// The time of payment. It is set only for a returned order, because the `Returned` state does
    /// not store it.
    pub confirmed_at: Option<UnixMs>,
    /// One sum for each promotion and currency, sorted by promotion, then currency. No sum is zero.
    pub amounts: SmallVec<RefundedAmount, 1>,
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

impl Posting {
    /// Whether it moves an earlier payment between promotions.
    pub(crate) fn moves_revenue(&self) -> bool {
        self.amounts.iter().any(|amount| amount.moved != 0)
    }

    /// The sub-order's refund totals before this posting. `None` if they do not change.
    pub(crate) fn refund_before(&self) -> Option<Refund> {
        let mut refund = self.refund.as_deref()?.clone();
        refund.confirmed_at = None;
        for amount in &self.amounts {
            refund.add(amount, false);
        }
        Some(refund)
    }

    /// The posting's size, counted in order items, for the size limit of a log entry.
    pub(crate) fn item_count(&self) -> usize {
        self.amounts.len() + self.refund.as_ref().map_or(0, |refund| refund.amounts.len())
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
        let promotion_id = &amount.promotion_id;
        let currency = amount.total.currency;
        let found =
            self.amounts.binary_search_by(|refunded| refunded.key().cmp(&(promotion_id, currency)));
        let position = found.unwrap_or_else(|position| {
            let nothing =
                RefundedAmount { promotion_id: promotion_id.clone(), currency, cents: Cents(0) };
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

/// Lets the released units of an exchange pay for its new units. Afterwards the buyer either pays
/// or gets money back in each currency, but not both. A second call changes nothing.
///
/// The promotions take their turn in the order of their ids.
pub(crate) fn offset_refunds(amounts: &mut [Amount]) {
    let mut by_id: SmallVec<usize, 2> = (0..amounts.len()).collect();
    by_id.sort_by_key(|position| &amounts[*position].promotion_id);

    for &from in &by_id {
        for &to in &by_id {
            let released = amounts[from].total;
            let taken = amounts[to].total;
            if released.currency == taken.currency {
                let cents = released.refunded.0.min(taken.paid.0);
                amounts[from].total.refunded.0 -= cents;
                amounts[from].moved -= cents.cast_signed();
                amounts[to].total.paid.0 -= cents;
                amounts[to].moved += cents.cast_signed();
            }
        }
    }
}
