//! `apply` and `revert`: the only entry points that change a shard.
//!
//! Each has one match arm per kind of record. The other files of this folder do the work.

use super::direction::Direction::{Apply, Revert};
use super::grab::state_of;
use crate::log::record::FlowRecord;
use crate::model::order::{OrderState, SubOrder};
use crate::shard::{ApplyError, Shard};

impl Shard {
    /// Applies an accepted record. An error means that the record does not match this state.
    pub fn apply(&mut self, record: &FlowRecord) -> Result<(), ApplyError> {
        match record {
            FlowRecord::PromotionCreated { promotion } => self.put_promotion(promotion),
            FlowRecord::PromotionChanged(changed) => self.change_terms(changed, Apply),
            FlowRecord::PromotionClosed { promotion_id, reason, at, .. } => {
                self.set_closed(promotion_id, Some((*reason, *at)), Apply)
            }
            FlowRecord::PromotionCalledOff(call_off) => self.call_off(call_off, Apply),
            FlowRecord::Granted(granted) => self.place(granted, state_of(granted), None),
            FlowRecord::GrantedTogether(granted) => self.place(granted, OrderState::Held, None),
            FlowRecord::Placed(placed) => {
                self.place(&placed.grant, placed.state(), Some(&placed.extras()))
            }
            FlowRecord::OrderReplaced(replaced) => self.replace_order(replaced, Apply),
            FlowRecord::Sealed { order_id, pay_by, items, .. } => {
                self.two_phase_commit(order_id, *pay_by, items, Apply)
            }
            FlowRecord::Confirmed { order_id, from, at, .. } => {
                let slot = self.slot_in(order_id, *from)?;
                self.move_order(slot, OrderState::Confirmed { at: *at })
            }
            // `noting_refunds` only keeps totals for promotions of older releases.
            FlowRecord::Returned { order_id, reason, missing, from, at, .. } => self
                .noting_refunds(order_id, Apply, |shard| {
                    shard.return_order(order_id, *reason, missing, from, *at)
                }),
            FlowRecord::Undone { order, .. } => self.two_phase_abort(order.as_deref()),
            FlowRecord::Told { order_id, before, after, .. } => {
                self.set_two_phase_ack(order_id, *before, *after)
            }
            FlowRecord::Forgotten { orders, .. } => self.purge_orders(orders),
            FlowRecord::PromotionForgotten { promotion, .. } => self.take_promotion(&promotion.id),
            FlowRecord::OrderChanged(changed) => self.change_order(changed, Apply),
            FlowRecord::OrdersErased(erased) => self.erase_orders(erased),
            FlowRecord::PinErased(erased) => self.erase_pin(erased, Apply),
            FlowRecord::Posted(posting) => self.post(posting, Apply),
            FlowRecord::RevenueCounted(counted) => self.count_revenue(counted, Apply),
            FlowRecord::PromotionPlanned(planned) => self.replace_statement(
                &planned.promotion_id,
                planned.before.as_ref(),
                planned.after.as_ref(),
            ),
            FlowRecord::PromotionReopened { changed, .. } => {
                self.set_ended(&changed.promotion_id, None)?;
                self.change_terms(changed, Apply)
            }
            FlowRecord::Checkpoint { digest, .. } => self.check_digest(*digest),
        }
    }

    /// Reverts the most recently applied record. This is the exact inverse of [`Shard::apply`].
    pub fn revert(&mut self, record: &FlowRecord) -> Result<(), ApplyError> {
        match record {
            FlowRecord::PromotionCreated { promotion } => self.take_promotion(&promotion.id),
            FlowRecord::PromotionChanged(changed) => self.change_terms(changed, Revert),
            FlowRecord::PromotionClosed { promotion_id, before, .. } => {
                self.set_closed(promotion_id, *before, Revert)
            }
            FlowRecord::PromotionCalledOff(call_off) => self.call_off(call_off, Revert),
            FlowRecord::Granted(granted) => self.unplace(granted, state_of(granted)),
            FlowRecord::GrantedTogether(granted) => self.unplace(granted, OrderState::Held),
            FlowRecord::Placed(placed) => self.unplace(&placed.grant, placed.state()),
            FlowRecord::OrderReplaced(replaced) => self.replace_order(replaced, Revert),
            FlowRecord::Sealed { order_id, pay_by_before, .. } => {
                self.two_phase_commit(order_id, *pay_by_before, &[], Revert)
            }
            FlowRecord::Confirmed { order_id, from, at, .. } => {
                let slot = self.slot_in(order_id, OrderState::Confirmed { at: *at })?;
                self.move_order(slot, *from)
            }
            FlowRecord::Returned { order_id, reason, from, at, .. } => {
                self.unreturn_order(order_id, *reason, from, *at)
            }
            FlowRecord::Undone { order, .. } => self.revert_two_phase_abort(order.as_deref()),
            FlowRecord::Told { order_id, before, after, .. } => {
                self.set_two_phase_ack(order_id, *after, *before)
            }
            FlowRecord::Forgotten { orders, .. } => self.restore_orders(orders),
            FlowRecord::PromotionForgotten { promotion, .. } => self.put_promotion(promotion),
            FlowRecord::OrderChanged(changed) => self.change_order(changed, Revert),
            FlowRecord::OrdersErased(erased) => self.unerase_orders(erased),
            FlowRecord::PinErased(erased) => self.erase_pin(erased, Revert),
            FlowRecord::Posted(posting) => self.post(posting, Revert),
            FlowRecord::RevenueCounted(counted) => self.count_revenue(counted, Revert),
            FlowRecord::PromotionPlanned(planned) => self.replace_statement(
                &planned.promotion_id,
                planned.after.as_ref(),
                planned.before.as_ref(),
            ),
            FlowRecord::PromotionReopened { changed, ended_at } => {
                self.change_terms(changed, Revert)?;
                self.set_ended(&changed.promotion_id, Some(*ended_at))
            }
            FlowRecord::Checkpoint { digest, .. } => self.check_digest(*digest),
        }
    }

    pub(crate) fn check_digest(&self, recorded: u64) -> Result<(), ApplyError> {
        let here = self.digest();
        if here == recorded { Ok(()) } else { Err(ApplyError::Diverged { here, recorded }) }
    }

    fn purge_orders(&mut self, orders: &[SubOrder]) -> Result<(), ApplyError> {
        orders.iter().try_for_each(|order| {
            let slot = self.slot_in(&order.order_id, order.state)?;
            self.take_order(slot);

            // Only the order shows which of its lines belong to pools. Once it is purged, the
            // tracked refunds of its promotions cannot be trusted.
            for item in &order.items {
                self.forget_refunds(&item.promotion_id);
            }
            Ok(())
        })
    }

    fn restore_orders(&mut self, orders: &[SubOrder]) -> Result<(), ApplyError> {
        orders.iter().try_for_each(|order| self.restore_order(order))
    }
}
