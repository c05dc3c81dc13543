//! Applies the records of the former two-phase commit, and resolves orders that it left in doubt.
//!
//! When each shard had its own log, a multi-shard order was a distributed transaction. Each shard
//! reserved its units (a *tentative* grant). The first shard then committed (*sealed*) the order
//! and notified the other shards, which also committed. Finally, the first shard wrote a *told*
//! record with the step that all other shards had acknowledged. Today, paying or returning such an
//! order adds a *told* record to the same log entry, so the order is never in doubt again.
//!
//! Invariant: `unsettled` holds the orders in doubt. An order is in doubt if it is tentative, or if
//! this is its first shard and the other shards may not know its state. These orders are resolved
//! before anything else is decided.

use crate::ids::{OrderId, ShardIndex, UnixMs};
use crate::order::legacy::Told;
use crate::order::{CartRole, GrantedItem, GrantedItems, OrderState, SubOrder, SubOrderLink};
use crate::record::FlowRecord;
use crate::shard::rules::close_order::Closing;
use crate::shard::rules::shard_set::{Records, ShardSet};
use crate::shard::rules::sub_orders::SubOrderRef;
use crate::shard::{ApplyError, Shard};

impl Shard {
    /// Commits a tentative sub-order, or reverts that if `forward` is false.
    pub(crate) fn seal(
        &mut self,
        order_id: &OrderId,
        pay_by: UnixMs,
        items: &[GrantedItem],
        forward: bool,
    ) -> Result<(), ApplyError> {
        let (from, to) = if forward {
            (OrderState::Tentative, OrderState::Held)
        } else {
            (OrderState::Held, OrderState::Tentative)
        };
        let slot = self.slot_in(order_id, from)?;
        self.leave_state(slot, from);
        let order = self.orders.get_mut(slot);
        order.pay_within_ms =
            u32::try_from(pay_by.ms_since(order.granted_at())).unwrap_or(u32::MAX);
        if let Some(SubOrderLink {
            role: CartRole::First { items: whole },
            ..
        }) = self.carts.get_mut(slot)
        {
            for (item, sealed) in whole.iter_mut().zip(items) {
                item.remaining = sealed.remaining;
            }
            if !forward {
                whole.iter_mut().for_each(|item| item.remaining = 0);
            }
        }
        self.set_order_state(slot, to);
        Ok(())
    }

    /// Aborts a tentative order: releases its units and frees its id.
    pub(crate) fn undo(&mut self, order: Option<&SubOrder>) -> Result<(), ApplyError> {
        let Some(order) = order else { return Ok(()) };
        let slot = self.slot_in(&order.order_id, OrderState::Tentative)?;
        self.return_granted_units(slot)?;
        self.take_order(slot);
        Ok(())
    }

    /// The inverse of [`Shard::undo`].
    pub(crate) fn redo(&mut self, order: Option<&SubOrder>) -> Result<(), ApplyError> {
        let Some(order) = order else { return Ok(()) };
        for item in &order.items {
            self.reserve_units(item)?;
        }
        self.restore_order(order)
    }

    /// Records what all other shards of an order have acknowledged.
    pub(crate) fn set_told(
        &mut self,
        order_id: &OrderId,
        from: Told,
        to: Told,
    ) -> Result<(), ApplyError> {
        let slot = self.order_slot(order_id);
        let slot = slot.ok_or_else(|| ApplyError::NoOrder(order_id.clone()))?;
        let first = self.carts.get_mut(slot).filter(|cart| cart.is_first());
        match first.and_then(|cart| cart.legacy.as_deref_mut()) {
            Some(commit) if commit.told == from => commit.told = to,
            _ => return Err(ApplyError::WrongState(order_id.clone())),
        }
        self.note_unsettled(slot);
        Ok(())
    }

    /// The `Told` record for the first shard: the other shards have acknowledged the step `after`.
    fn told(&self, slot: u32, after: Told, at: UnixMs) -> Option<FlowRecord> {
        let first = self.cart(slot).filter(|cart| cart.is_first())?;
        let before = first.two_phase_commit()?.told;
        let is_new = after != Told::Nothing && before != after;
        is_new.then(|| FlowRecord::Told {
            order_id: self.order_id_at(slot),
            before,
            after,
            at,
        })
    }

    /// Adds the order to `unsettled` or removes it, according to its state.
    pub(crate) fn note_unsettled(&mut self, slot: u32) {
        let Some(cart) = self.cart(slot) else { return };
        let Some(commit) = cart.two_phase_commit() else {
            return;
        };
        let state = self.orders.get(slot).state();
        let is_told = !cart.is_first() || commit.told == Told::expected_in(state);
        let is_settled = state != OrderState::Tentative && is_told;
        if is_settled {
            self.unsettled.remove(&slot);
        } else {
            self.unsettled.insert(slot);
        }
    }

    /// The record that aborts a tentative order.
    fn undone(&self, slot: u32, at: UnixMs) -> Option<FlowRecord> {
        let order = self.orders.get(slot);
        let try_id = self.cart(slot)?.legacy_fields(order.granted_at()).try_id;
        (order.state() == OrderState::Tentative).then(|| FlowRecord::Undone {
            try_id,
            order: Some(Box::new(self.order_at(slot))),
            at,
        })
    }

    /// The record that commits a tentative sub-order on this shard. It is used when the order's
    /// first shard has already committed.
    fn sealed(&self, slot: u32, pay_by: UnixMs, at: UnixMs) -> Option<FlowRecord> {
        let order = self.orders.get(slot);
        (order.state() == OrderState::Tentative).then(|| FlowRecord::Sealed {
            order_id: self.order_id_at(slot),
            lines: self.lines_of(slot),
            pay_by,
            pay_by_before: order.pay_by(),
            items: GrantedItems::new(),
            at,
        })
    }
}

impl ShardSet<'_> {
    /// Finds the next order in doubt, starting at the shard and slot `from`. Returns the position
    /// at which to continue and the records that resolve the order, or `None` if all are resolved.
    ///
    /// The order's first shard determines the outcome. If it has not committed the order, all
    /// sub-orders are aborted. Otherwise the other sub-orders get the state of the first.
    pub fn settle(
        &self,
        from: (ShardIndex, u32),
        now: UnixMs,
    ) -> Option<((ShardIndex, u32), Records)> {
        let (first, slot) = from;
        let sub_order = self
            .shard_indexes()
            .skip(first.index())
            .find_map(|shard_index| {
                let from = if shard_index == first { slot } else { 0 };
                let slot = *self.shard(shard_index).unsettled.range(from..).next()?;
                Some(SubOrderRef { shard_index, slot })
            })?;
        let first = self.first_sub_order(sub_order).unwrap_or(sub_order);
        let order = self.shard(first.shard_index).orders.get(first.slot);
        let record = |sub_order: &SubOrderRef| {
            let shard = self.shard(sub_order.shard_index);
            let record = match order.state() {
                OrderState::Tentative => shard.undone(sub_order.slot, now),
                OrderState::Waiting { .. } => None,
                OrderState::Held => shard.sealed(sub_order.slot, order.pay_by(), now),
                OrderState::Confirmed { .. } => {
                    shard.closing_record(sub_order.slot, Closing::Confirmed, now)
                }
                OrderState::Returned { reason, .. } => {
                    shard.closing_record(sub_order.slot, Closing::Returned(reason), now)
                }
            };
            Some((sub_order.shard_index, record?))
        };
        let sub_orders = self.sub_orders_of(first);
        let mut records: Records = sub_orders.iter().filter_map(record).collect();
        records.extend(self.told(first, Told::expected_in(order.state()), now));
        Some(((sub_order.shard_index, sub_order.slot + 1), records))
    }

    /// For a legacy order, the record that marks its outcome as acknowledged on the first shard.
    pub(crate) fn note_told(
        &self,
        first: SubOrderRef,
        outcome: Closing,
        now: UnixMs,
    ) -> Option<(ShardIndex, FlowRecord)> {
        let told = match outcome {
            Closing::Confirmed => Told::Confirmed,
            Closing::Returned(_) => Told::Returned,
        };
        self.told(first, told, now)
    }

    /// For a legacy order, the record that marks `after` as acknowledged on the first shard.
    fn told(
        &self,
        first: SubOrderRef,
        after: Told,
        now: UnixMs,
    ) -> Option<(ShardIndex, FlowRecord)> {
        let record = self.shard(first.shard_index).told(first.slot, after, now)?;
        Some((first.shard_index, record))
    }
}
