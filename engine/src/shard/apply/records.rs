//! `apply` and `revert`: the only entry points that change a shard.
//!
//! Each has one match arm per kind of record. The shared primitives are in `moves`.

use std::sync::Arc;

use super::moves::Units;
use crate::ids::{OrderId, PromotionId, UnixMs};
use crate::order::{GrantedItem, OrderExtras, OrderState, ReturnReason, SubOrder};
use crate::promotion::{CloseReason, Limits, Promotion};
use crate::record::{CallOff, FlowRecord, GrantRecord, PromotionChanged, ReturnedFrom};
use crate::shard::read::digest;
use crate::shard::state::numbers::{OrderSlot, PromotionNumber};
use crate::shard::state::orders::{Line, NewOrder, stored_remaining};
use crate::shard::{ApplyError, Shard};

impl Shard {
    /// Applies an accepted record. An error means that the record does not match this state.
    pub fn apply(&mut self, record: &FlowRecord) -> Result<(), ApplyError> {
        match record {
            FlowRecord::PromotionCreated { promotion } => self.put_promotion(promotion),
            FlowRecord::PromotionChanged(changed) => self.change_terms(changed, true),
            FlowRecord::PromotionClosed {
                promotion_id,
                reason,
                at,
                ..
            } => self.change_promotion(promotion_id, |promotion| {
                promotion.closed = Some((*reason, *at));
                promotion.version += 1;
                true
            }),
            FlowRecord::PromotionCalledOff(call_off) => self.call_off(call_off, true),
            FlowRecord::Granted(granted) => self.place(granted, state_of(granted), None),
            FlowRecord::GrantedTogether(granted) => self.place(granted, OrderState::Held, None),
            FlowRecord::Placed(placed) => {
                self.place(&placed.grant, placed.state(), Some(&placed.extras()))
            }
            FlowRecord::OrderReplaced(replaced) => self.replace_order(replaced, true),
            FlowRecord::Sealed {
                order_id,
                pay_by,
                items,
                ..
            } => self.seal(order_id, *pay_by, items, true),
            FlowRecord::Confirmed {
                order_id, from, at, ..
            } => {
                let slot = self.slot_in(order_id, *from)?;
                self.move_order(slot, OrderState::Confirmed { at: *at })
            }
            FlowRecord::Returned {
                order_id,
                reason,
                missing,
                from,
                at,
                ..
            } => self.noting_refunds(order_id, true, |shard| {
                shard.return_order(order_id, *reason, missing, from, *at)
            }),
            FlowRecord::Undone { order, .. } => self.undo(order.as_deref()),
            FlowRecord::Told {
                order_id,
                before,
                after,
                ..
            } => self.set_told(order_id, *before, *after),
            FlowRecord::Forgotten { orders, .. } => self.purge_orders(orders),
            FlowRecord::PromotionForgotten { promotion, .. } => self.take_promotion(&promotion.id),
            FlowRecord::OrderChanged(changed) => self.change_order(changed, true),
            FlowRecord::OrdersErased(erased) => self.erase_orders(erased),
            FlowRecord::PinErased(erased) => self.erase_pin(erased, true),
            FlowRecord::Booked(booking) => self.book(booking, true),
            FlowRecord::RevenueCounted(counted) => self.count_revenue(counted, true),
            FlowRecord::PromotionPlanned(own) => {
                self.replace_statement(&own.promotion_id, own.before.as_ref(), own.after.as_ref())
            }
            FlowRecord::PromotionReopened { changed, .. } => {
                self.set_ended(&changed.promotion_id, None)?;
                self.change_terms(changed, true)
            }
            FlowRecord::Checkpoint { digest, .. } => self.check_digest(*digest),
        }
    }

    /// Reverts the most recently applied record. This is the exact inverse of [`Shard::apply`].
    pub fn revert(&mut self, record: &FlowRecord) -> Result<(), ApplyError> {
        match record {
            FlowRecord::PromotionCreated { promotion } => self.take_promotion(&promotion.id),
            FlowRecord::PromotionChanged(changed) => self.change_terms(changed, false),
            FlowRecord::PromotionClosed {
                promotion_id,
                before,
                ..
            } => self.change_promotion(promotion_id, |promotion| {
                promotion.closed = *before;
                promotion.version -= 1;
                true
            }),
            FlowRecord::PromotionCalledOff(call_off) => self.call_off(call_off, false),
            FlowRecord::Granted(granted) => self.unplace(granted, state_of(granted)),
            FlowRecord::GrantedTogether(granted) => self.unplace(granted, OrderState::Held),
            FlowRecord::Placed(placed) => self.unplace(&placed.grant, placed.state()),
            FlowRecord::OrderReplaced(replaced) => self.replace_order(replaced, false),
            FlowRecord::Sealed {
                order_id,
                pay_by_before,
                ..
            } => self.seal(order_id, *pay_by_before, &[], false),
            FlowRecord::Confirmed {
                order_id, from, at, ..
            } => {
                let slot = self.slot_in(order_id, OrderState::Confirmed { at: *at })?;
                self.move_order(slot, *from)
            }
            FlowRecord::Returned {
                order_id,
                reason,
                from,
                at,
                ..
            } => {
                let returned = OrderState::Returned {
                    at: *at,
                    reason: *reason,
                };
                let slot = self.slot_in(order_id, returned)?;
                self.orders.unmark(slot, |extras| &mut extras.missing);
                match from {
                    ReturnedFrom::Held => {
                        self.move_order(slot, OrderState::Held)?;
                        self.orders.unmark(slot, |extras| &mut extras.abandoned);
                        Ok(())
                    }
                    ReturnedFrom::Tentative => self.move_order(slot, OrderState::Tentative),
                    ReturnedFrom::Confirmed { at } => {
                        let paid = OrderState::Confirmed { at: *at };
                        self.noting_refunds(order_id, false, |shard| shard.move_order(slot, paid))
                    }
                    ReturnedFrom::Waiting { ticket } => {
                        self.move_order(slot, OrderState::Waiting { ticket: *ticket })
                    }
                    ReturnedFrom::Unknown { .. } => {
                        self.take_order(slot);
                        Ok(())
                    }
                }
            }
            FlowRecord::Undone { order, .. } => self.redo(order.as_deref()),
            FlowRecord::Told {
                order_id,
                before,
                after,
                ..
            } => self.set_told(order_id, *after, *before),
            FlowRecord::Forgotten { orders, .. } => self.restore_orders(orders),
            FlowRecord::PromotionForgotten { promotion, .. } => self.put_promotion(promotion),
            FlowRecord::OrderChanged(changed) => self.change_order(changed, false),
            FlowRecord::OrdersErased(erased) => self.unerase_orders(erased),
            FlowRecord::PinErased(erased) => self.erase_pin(erased, false),
            FlowRecord::Booked(booking) => self.book(booking, false),
            FlowRecord::RevenueCounted(counted) => self.count_revenue(counted, false),
            FlowRecord::PromotionPlanned(own) => {
                self.replace_statement(&own.promotion_id, own.after.as_ref(), own.before.as_ref())
            }
            FlowRecord::PromotionReopened { changed, ended_at } => {
                self.change_terms(changed, false)?;
                self.set_ended(&changed.promotion_id, Some(*ended_at))
            }
            FlowRecord::Checkpoint { digest, .. } => self.check_digest(*digest),
        }
    }

    pub(crate) fn check_digest(&self, recorded: u64) -> Result<(), ApplyError> {
        let here = self.digest;
        if here == recorded {
            Ok(())
        } else {
            Err(ApplyError::Diverged { here, recorded })
        }
    }

    // Promotions.

    /// Inserts a promotion. Loading a snapshot also uses this.
    pub(crate) fn put_promotion(&mut self, promotion: &Promotion) -> Result<(), ApplyError> {
        if self.promotions.number_of(&promotion.id).is_some() {
            return Err(ApplyError::PromotionThere(promotion.id.clone()));
        }
        let number = self.promotions.insert(promotion.clone());
        let term = digest::promotion_term(promotion);
        let both = term.wrapping_add(digest::revenue_term(promotion));
        self.digest = self.digest.wrapping_add(both);
        self.promotions.derived_mut(number).digest = term;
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

    fn take_promotion(&mut self, promotion_id: &PromotionId) -> Result<(), ApplyError> {
        let number = self.number(promotion_id)?;
        if self.promotions.has_orders(number) {
            return Err(ApplyError::HasOrders(promotion_id.clone()));
        }
        self.mark_dirty(number);
        let term = self.promotions.derived(number).digest;
        let both = term.wrapping_add(digest::revenue_term(&self.promotions[number]));
        self.digest = self.digest.wrapping_sub(both);
        self.promotions.remove(number);
        self.buyers.remove_promotion(number, &mut self.discards);
        Ok(())
    }

    pub(crate) fn number(&self, promotion_id: &PromotionId) -> Result<PromotionNumber, ApplyError> {
        self.promotions
            .number_of(promotion_id)
            .ok_or_else(|| ApplyError::NoPromotion(promotion_id.clone()))
    }

    /// Changes a promotion and updates the digest. `change` returns whether the change was valid.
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
        let changed = change(promotion) && promotion.counters.balanced();
        let term = digest::promotion_term(promotion);
        let before = std::mem::replace(&mut self.promotions.derived_mut(number).digest, term);
        self.digest = self.digest.wrapping_sub(before).wrapping_add(term);
        if self.waiting.get(number).is_some() {
            let promotion = &self.promotions[number];
            self.waiting.index_member(number, promotion);
        }
        if changed {
            Ok(())
        } else {
            Err(ApplyError::Unbalanced(self.promotions[number].id.clone()))
        }
    }

    fn call_off(&mut self, call_off: &CallOff, is_applied: bool) -> Result<(), ApplyError> {
        self.change_promotion(&call_off.promotion_id, |promotion| {
            if let Some(after_end) = call_off.after_end {
                promotion.called_off_at = is_applied.then_some(call_off.at).or(after_end.previous);
            }
            if !call_off.ends {
                return true;
            }
            promotion.closed = is_applied.then_some((CloseReason::Ended, call_off.at));
            if is_applied {
                promotion.version += 1;
            } else {
                promotion.version -= 1;
            }
            true
        })
    }

    /// Marks a promotion as ended at `at`, or reopens it if `at` is `None`.
    fn set_ended(&mut self, id: &PromotionId, at: Option<UnixMs>) -> Result<(), ApplyError> {
        self.change_promotion(id, |promotion| {
            promotion.closed = at.map(|at| (CloseReason::Ended, at));
            true
        })
    }

    fn change_terms(
        &mut self,
        changed: &PromotionChanged,
        forward: bool,
    ) -> Result<(), ApplyError> {
        let number = self.number(&changed.promotion_id)?;
        let before = self.promotions[number].terms.clone();
        if let Some((old, new)) = changed
            .terms_before
            .as_ref()
            .zip(changed.terms_after.as_ref())
        {
            self.recount_waiting(number, if forward { &new.limits } else { &old.limits });
        }
        self.change_promotion(&changed.promotion_id, |promotion| {
            let (terms, stopped, add) = if forward {
                (
                    &changed.terms_after,
                    changed.stopped_after,
                    changed.add_quantity,
                )
            } else {
                (
                    &changed.terms_before,
                    changed.stopped_before,
                    -changed.add_quantity,
                )
            };
            if let Some(terms) = terms {
                promotion.terms = terms.clone();
            }
            promotion.stopped = stopped;
            promotion.version = promotion
                .version
                .wrapping_add_signed(if forward { 1 } else { -1 });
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
                shard
                    .buyers
                    .count_for_limits(slot, add, &shard.orders, &shard.promotions);
            }
        };
        count(self, false);
        let terms = Arc::make_mut(&mut self.promotions[number].terms);
        terms.limits.ignores_waiting = limits.ignores_waiting;
        count(self, true);
    }

    // Orders: a new order and its inverse.

    fn place(
        &mut self,
        granted: &GrantRecord,
        state: OrderState,
        extras: Option<&OrderExtras>,
    ) -> Result<(), ApplyError> {
        let vacancy = self.vacancy(&granted.order_id)?;
        let mut lines = smallvec::SmallVec::<[Line; 1]>::new();
        for item in &granted.items {
            let number = self.number(&item.promotion_id)?;
            let mut line = Line {
                promotion: number,
                quantity: item.quantity,
                ..Line::default()
            };
            // A waiting order gets its price when it is served.
            if state.holds_units() {
                self.move_units(number, item.quantity, Units::Remaining, Units::Held)?;
                let remaining = self.promotions[number].counters.remaining;
                (line.remaining, line.price) = (
                    stored_remaining(remaining),
                    self.promotions.derived(number).price,
                );
            }
            lines.push(line);
        }
        let order = NewOrder {
            order_id: &granted.order_id,
            vacancy,
            buyer: Some((&granted.pin, granted.ip, &granted.channel)),
            granted_at: granted.at,
            pay_within_ms: granted.pay_within_ms,
            state,
            cart: granted.cart.as_deref(),
            extras,
            checkout: granted.checkout(),
        };
        self.put_order(order, &mut lines)?;
        Ok(())
    }

    fn unplace(&mut self, granted: &GrantRecord, state: OrderState) -> Result<(), ApplyError> {
        let slot = self.slot_in(&granted.order_id, state)?;
        if state.holds_units() {
            self.return_granted_units(slot)?;
        }
        self.take_order(slot);
        Ok(())
    }

    /// Moves the units of an item from remaining to held.
    pub(crate) fn reserve_units(&mut self, item: &GrantedItem) -> Result<(), ApplyError> {
        let number = self.number(&item.promotion_id)?;
        self.move_units(number, item.quantity, Units::Remaining, Units::Held)
    }

    /// Undoes a grant: puts its units back in stock and lowers `granted`. `returned` is unchanged.
    pub(crate) fn return_granted_units(&mut self, slot: OrderSlot) -> Result<(), ApplyError> {
        let lines: smallvec::SmallVec<[Line; 1]> = self.orders.lines(slot).collect();
        lines.iter().try_for_each(|line| {
            self.move_units(line.promotion, line.quantity, Units::Held, Units::Remaining)
        })
    }

    fn return_order(
        &mut self,
        order_id: &OrderId,
        reason: ReturnReason,
        missing: &[PromotionId],
        from: &ReturnedFrom,
        at: UnixMs,
    ) -> Result<(), ApplyError> {
        let returned = OrderState::Returned { at, reason };
        let from = match from {
            ReturnedFrom::Held => OrderState::Held,
            ReturnedFrom::Tentative => OrderState::Tentative,
            ReturnedFrom::Confirmed { at } => OrderState::Confirmed { at: *at },
            ReturnedFrom::Waiting { ticket } => OrderState::Waiting { ticket: *ticket },
            ReturnedFrom::Unknown { promotion_id } => {
                let vacancy = self.vacancy(order_id)?;
                let line = Line {
                    promotion: self.number(promotion_id)?,
                    ..Line::default()
                };
                let tombstone = NewOrder {
                    order_id,
                    vacancy,
                    buyer: None,
                    granted_at: at,
                    pay_within_ms: 0,
                    state: returned,
                    cart: None,
                    extras: None,
                    checkout: None,
                };
                self.put_order(tombstone, &mut [line])?;
                return Ok(());
            }
        };
        let slot = self.slot_in(order_id, from)?;
        if from == OrderState::Held {
            self.mark_abandoned(slot, reason);
        }
        self.orders
            .mark(slot, |extras| &mut extras.missing, missing);
        self.move_order(slot, returned)
    }

    /// Marks a held order that is about to be returned, if that abandons it. See `abandoned`.
    fn mark_abandoned(&mut self, slot: OrderSlot, reason: ReturnReason) {
        let abandoned = |line: Line| {
            let promotion = &self.promotions[line.promotion];
            let is_abandoned = promotion.is_abandoned_by(reason, line.quantity);
            is_abandoned.then(|| promotion.id.clone())
        };
        let abandoned: Vec<PromotionId> = self.orders.lines(slot).filter_map(abandoned).collect();
        if !self.orders.get(slot).is_offer() {
            self.orders
                .mark(slot, |extras| &mut extras.abandoned, &abandoned);
        }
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
        let mut orders = orders.iter();
        orders.try_for_each(|order| self.restore_order(order))
    }
}

/// The state in which a [`FlowRecord::Granted`] leaves its order.
fn state_of(granted: &GrantRecord) -> OrderState {
    match granted.cart {
        Some(_) => OrderState::Tentative,
        None => OrderState::Held,
    }
}
