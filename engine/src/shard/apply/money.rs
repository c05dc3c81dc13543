//! Applies and reverts the records that change the revenue of promotions and the refunds of orders.

use super::direction::Direction::{self, Apply, Revert};
use crate::ids::PromotionId;
use crate::model::money::{Posting, Refund, Revenue, RevenueCounted};
use crate::shard::read::digest;
use crate::shard::state::numbers::OrderSlot;
use crate::shard::{ApplyError, Shard};

impl Shard {
    /// Applies a posting, or reverts it.
    pub(super) fn post(
        &mut self,
        posting: &Posting,
        direction: Direction,
    ) -> Result<(), ApplyError> {
        for amount in &posting.amounts {
            let add = |revenue: &mut Revenue| revenue.add(amount.revenue(), direction == Apply);
            self.change_revenue(&amount.promotion_id, add)?;
        }

        let refund = match direction {
            Apply => posting.refund.as_deref().cloned(),
            Revert => posting.refund_before(),
        };
        if let Some(refund) = refund {
            let slot = self
                .orders
                .slot_of(&posting.order_id)
                .ok_or_else(|| ApplyError::NoOrder(posting.order_id.clone()))?;
            self.set_refund(slot, refund);
        }
        Ok(())
    }

    /// Replaces the revenue of a promotion, or reverts that.
    pub(super) fn count_revenue(
        &mut self,
        counted: &RevenueCounted,
        direction: Direction,
    ) -> Result<(), ApplyError> {
        let to = direction.target(&counted.before, &counted.after);
        let number = self.number(&counted.promotion_id)?;

        self.promotions.unlist(number);
        let changed = self.change_revenue(&counted.promotion_id, |revenue| revenue.clone_from(to));
        self.promotions.list(number);

        if !self.has_uncounted_revenue() {
            let count = self.revenue_count.take();
            self.discards.push(count);
        }
        changed
    }

    pub(super) fn note_change_for_revenue(&mut self, slot: OrderSlot) {
        if let Some(count) = &mut self.revenue_count {
            count.note_change(slot);
        }
    }

    fn change_revenue(
        &mut self,
        promotion_id: &PromotionId,
        change: impl FnOnce(&mut Revenue),
    ) -> Result<(), ApplyError> {
        let number = self.number(promotion_id)?;
        self.mark_dirty(number);

        change(&mut self.promotions[number].revenue);
        Ok(())
    }

    /// Replaces the refund of an order and updates the digest. An empty refund is not stored.
    pub(super) fn set_refund(&mut self, slot: OrderSlot, refund: Refund) {
        let order_id = self.orders.id_bytes(slot);
        if let Some(before) = self.orders.refund(slot) {
            let term = digest::refund_term(order_id, before);
            self.digest = self.digest.wrapping_sub(term);
        }
        if !refund.is_empty() {
            let term = digest::refund_term(order_id, &refund);
            self.digest = self.digest.wrapping_add(term);
        }

        self.orders.set_refund(slot, refund);
    }
}
