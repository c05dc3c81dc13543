//! Applies and reverts the records that create, change, close and purge a promotion.
//!
//! Invariant: every change of a counter goes through [`Shard::change_promotion_at`], which checks
//! that the counters balance.

use std::sync::Arc;

use super::direction::Direction;
use crate::ids::{PromotionId, UnixMs};
use crate::log::record::{CallOff, PromotionChanged};
use crate::model::promotion::{CloseReason, Limits, Promotion};
use crate::shard::state::numbers::PromotionNumber;
use crate::shard::{ApplyError, Shard};

impl Shard {
    /// Inserts a promotion. Loading a snapshot also uses this.
    pub(crate) fn put_promotion(&mut self, promotion: &Promotion) -> Result<(), ApplyError> {
        if self.promotions.number_of(&promotion.id).is_some() {
            return Err(ApplyError::PromotionThere(promotion.id.clone()));
        }

        let number = self.promotions.insert(promotion.clone());
        self.promotions.update_price(number);
        self.promotions.attempts(number).reset();
        self.watch_refunds(number);
        self.buyers.index_limits(
            number,
            &Limits::default(),
            &self.orders,
            &self.promotions,
            &mut self.discards,
        );

        self.mark_dirty(number);
        Ok(())
    }

    pub(super) fn take_promotion(&mut self, promotion_id: &PromotionId) -> Result<(), ApplyError> {
        let number = self.number(promotion_id)?;
        if self.promotions.has_orders(number) {
            return Err(ApplyError::HasOrders(promotion_id.clone()));
        }

        self.mark_dirty(number);
        self.promotions.remove(number);
        self.buyers.remove_promotion(number, &mut self.discards);
        Ok(())
    }

    pub(crate) fn number(&self, promotion_id: &PromotionId) -> Result<PromotionNumber, ApplyError> {
        self.promotions
            .number_of(promotion_id)
            .ok_or_else(|| ApplyError::NoPromotion(promotion_id.clone()))
    }

    /// Changes a promotion. `change` returns whether the change was valid.
    fn change_promotion(
        &mut self,
        promotion_id: &PromotionId,
        change: impl FnOnce(&mut Promotion) -> bool,
    ) -> Result<(), ApplyError> {
        let number = self.number(promotion_id)?;
        self.promotions.unlist(number);
        let changed = self.change_promotion_at(number, change);
        self.promotions.list(number);
        changed
    }

    /// Like [`Shard::change_promotion`], but does not update the promotion's indexes. Call it
    /// directly only to change counters.
    pub(crate) fn change_promotion_at(
        &mut self,
        number: PromotionNumber,
        change: impl FnOnce(&mut Promotion) -> bool,
    ) -> Result<(), ApplyError> {
        self.mark_dirty(number);
        let promotion = &mut self.promotions[number];
        let is_valid = change(promotion) && promotion.counters.balanced();

        if self.waiting.get(number).is_some() {
            let promotion = &self.promotions[number];
            self.waiting.index_member(number, promotion);
        }

        if is_valid {
            Ok(())
        } else {
            Err(ApplyError::Unbalanced(self.promotions[number].id.clone()))
        }
    }

    pub(super) fn set_closed(
        &mut self,
        id: &PromotionId,
        closed: Option<(CloseReason, UnixMs)>,
        direction: Direction,
    ) -> Result<(), ApplyError> {
        self.change_promotion(id, |promotion| {
            promotion.closed = closed;
            promotion.version = promotion.version.strict_add_signed(direction.signed(1));
            true
        })
    }

    pub(super) fn call_off(
        &mut self,
        call_off: &CallOff,
        direction: Direction,
    ) -> Result<(), ApplyError> {
        self.change_promotion(&call_off.promotion_id, |promotion| {
            if let Some(cutoff) = call_off.cutoff {
                promotion.called_off_at = direction.target(cutoff.previous, Some(call_off.at));
            }

            if !call_off.ends {
                return true;
            }
            promotion.closed = direction.target(None, Some((CloseReason::Ended, call_off.at)));
            promotion.version = promotion.version.strict_add_signed(direction.signed(1));
            true
        })
    }

    /// Marks a promotion as ended at `at`, or reopens it if `at` is `None`.
    pub(super) fn set_ended(
        &mut self,
        id: &PromotionId,
        at: Option<UnixMs>,
    ) -> Result<(), ApplyError> {
        self.change_promotion(id, |promotion| {
            promotion.closed = at.map(|at| (CloseReason::Ended, at));
            true
        })
    }

    pub(super) fn change_terms(
        &mut self,
        changed: &PromotionChanged,
        direction: Direction,
    ) -> Result<(), ApplyError> {
        let number = self.number(&changed.promotion_id)?;
        let before = self.promotions[number].terms.clone();
        if let Some((old, new)) = changed.terms_before.as_ref().zip(changed.terms_after.as_ref()) {
            self.recount_waiting(number, direction.target(&old.limits, &new.limits));
        }

        self.change_promotion(&changed.promotion_id, |promotion| {
            if let Some(terms) = direction.target(&changed.terms_before, &changed.terms_after) {
                promotion.terms = terms.clone();
            }
            promotion.stopped = direction.target(changed.stopped_before, changed.stopped_after);
            promotion.version = promotion.version.wrapping_add_signed(direction.signed(1));

            let add = direction.signed(changed.add_quantity);
            let counters = &mut promotion.counters;
            counters.added += add;
            let remaining = counters.remaining.checked_add_signed(add);
            counters.remaining = remaining.unwrap_or_default();
            remaining.is_some()
        })?;

        self.promotions.update_price(number);
        self.buyers.index_limits(
            number,
            &before.limits,
            &self.orders,
            &self.promotions,
            &mut self.discards,
        );
        Ok(())
    }

    /// Recounts a promotion's waiting orders for `limits`, which are about to take effect.
    fn recount_waiting(&mut self, number: PromotionNumber, limits: &Limits) {
        if limits.ignores_waiting == self.promotions[number].terms.limits.ignores_waiting
            || !self.waiting.depends_on(number)
        {
            return;
        }

        let count = |shard: &mut Self, add| {
            for slot in shard.waiting.slots_with(number) {
                shard.buyers.count_usage(
                    slot,
                    shard.orders.get(slot).state(),
                    add,
                    &shard.orders,
                    &shard.promotions,
                );
                shard.buyers.count_for_limits(slot, add, &shard.orders, &shard.promotions);
            }
        };

        // Subtract the orders' usage under the old setting, and add it again under the new one.
        count(self, false);
        let terms = Arc::make_mut(&mut self.promotions[number].terms);
        terms.limits.ignores_waiting = limits.ignores_waiting;
        count(self, true);
    }
}
