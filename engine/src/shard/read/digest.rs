//! A running hash over promotions and orders that does not depend on their sequence. Each promotion
//! and order adds one hash to a wrapping sum. `apply` updates the sum by subtracting the old hash
//! and adding the new one.
//!
//! A hot promotion changes with every record. So it leaves the sum when it becomes dirty, and is
//! hashed again only when its change is collected, or when the digest is read before that.

use crate::ids::PromotionId;
use crate::model::money::{Cents, Currency, Refund, Revenue};
use crate::model::order::OrderState;
use crate::model::plan::Statement;
use crate::model::promotion::{CloseReason, Promotion};
use crate::routing::murmur_hash_64a;
use crate::shard::Shard;
use crate::shard::state::numbers::PromotionNumber;

impl Shard {
    /// The running hash over promotions and orders.
    pub fn digest(&self) -> u64 {
        let dirty_terms = self.dirty.iter().map(|dirty| self.term_at(dirty.number));
        dirty_terms.fold(self.digest, u64::wrapping_add)
    }

    /// Takes a promotion out of the sum, because it has become dirty.
    pub(super) fn unhash_promotion(&mut self, number: PromotionNumber) {
        let term = std::mem::take(&mut self.promotions.derived_mut(number).digest);
        self.digest = self.digest.wrapping_sub(term);
    }

    /// Adds a promotion to the sum, because it is no longer dirty.
    pub(super) fn hash_promotion(&mut self, number: PromotionNumber) {
        let term = self.term_at(number);
        self.promotions.derived_mut(number).digest = term;
        self.digest = self.digest.wrapping_add(term);
    }

    /// What a promotion and its revenue add to the digest, or 0 if it was purged.
    fn term_at(&self, number: PromotionNumber) -> u64 {
        let term = |promotion| promotion_term(promotion).wrapping_add(revenue_term(promotion));
        self.promotions.get(number).map_or(0, term)
    }
}

/// What a promotion adds to the digest: a hash of its id, counters and lifecycle state.
fn promotion_term(promotion: &Promotion) -> u64 {
    let counters = &promotion.counters;
    let closed = match promotion.closed {
        None => 0,
        Some((CloseReason::Ended, at)) => at.0 << 2 | 1,
        Some((CloseReason::Deleted, at)) => at.0 << 2 | 2,
    };

    let id = murmur_hash_64a(promotion.id.as_bytes(), 0);
    [
        counters.original,
        counters.added.cast_unsigned(),
        counters.remaining,
        counters.held,
        counters.confirmed,
        counters.granted,
        counters.returned,
        u64::from(promotion.stopped),
        closed,
        promotion.version,
    ]
    .into_iter()
    .fold(id, mix)
}

/// What an order adds to the digest: a hash of its id and state.
pub(crate) fn order_term(order_id: &[u8], state: OrderState) -> u64 {
    let state = match state {
        OrderState::Tentative => 1,
        OrderState::Held => 2,
        OrderState::Confirmed { .. } => 3,
        OrderState::Returned { .. } => 4,
        OrderState::Waiting { .. } => 5,
    };
    murmur_hash_64a(order_id, state)
}

/// What an erased order adds to the digest, besides its [`order_term`].
pub(crate) fn erased_order_term(order_id: &[u8]) -> u64 {
    murmur_hash_64a(order_id, u64::MAX)
}

/// What a promotion's revenue adds to the digest. This is 0 until there is a posting or the revenue
/// is counted, so nodes of older versions compute the same digest. Grabs do not change the value.
fn revenue_term(promotion: &Promotion) -> u64 {
    let revenue = &promotion.revenue;
    if *revenue == Revenue::default() {
        return 0;
    }
    let id = murmur_hash_64a(promotion.id.as_bytes(), 1 + revenue.coverage as u64);
    revenue.totals().iter().fold(id, |hash, total| {
        let hash = mix_amount(hash, total.currency, total.paid);
        mix_amount(hash, total.currency, total.refunded)
    })
}

/// What an order's refund adds to the digest, besides its [`order_term`].
pub(crate) fn refund_term(order_id: &[u8], refund: &Refund) -> u64 {
    let id = murmur_hash_64a(order_id, u64::MAX - 1);
    let paid = mix(id, refund.confirmed_at.map_or(0, |at| at.0));
    refund.amounts.iter().fold(paid, |hash, amount| {
        let hash = murmur_hash_64a(amount.promotion_id.as_bytes(), hash);
        mix_amount(hash, amount.currency, amount.cents)
    })
}

/// What a plan's statement adds to the digest.
pub(crate) fn statement_term(id: &PromotionId, statement: &Statement) -> u64 {
    let plan = murmur_hash_64a(statement.plan.as_bytes(), statement.version);
    mix(murmur_hash_64a(id.as_bytes(), plan), statement.quantity)
}

fn mix_amount(hash: u64, currency: Currency, cents: Cents) -> u64 {
    murmur_hash_64a(&cents.0.to_le_bytes(), murmur_hash_64a(&currency.0, hash))
}

/// One step of a multiply-and-rotate mix; the constant is 2⁶⁴ divided by the golden ratio.
fn mix(hash: u64, word: u64) -> u64 {
    (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29)
}
