//! Applies the records of the former two-phase commit, and resolves orders that it left in doubt.
//!
//! When each shard had its own log, a multi-shard order was a distributed transaction. Each shard
//! reserved its units (a *tentative* grant). The first shard then committed (*sealed*) the order
//! and notified the other shards, which also committed. Finally, the first shard wrote a *told*
//! record with the step that all other shards had acknowledged. Today, paying or returning such an
//! order adds a *told* record to the same log entry, so the order is never in doubt again.
//!
//! Invariant: `Orders` lists the orders in doubt. An order is in doubt if it is tentative, or if
//! this is its first shard and the other shards may not know its state. These orders are resolved
//! before anything else is decided.

use crate::ids::{OrderId, ShardIndex, UnixMs};
use crate::log::record::FlowRecord;
use crate::model::order::legacy::Told;
use crate::model::order::{GrantedItem, GrantedItems, OrderState, SubOrder};
use crate::shard::apply::direction::Direction;
use crate::shard::read::order::OrderView;
use crate::shard::rules::close_order::{Closing, closing_record};
use crate::shard::rules::shard_set::{Records, ShardSet};
use crate::shard::rules::sub_orders::SubOrderRef;
use crate::shard::state::numbers::OrderSlot;
use crate::shard::{ApplyError, Shard};

impl Shard {
    /// Commits a tentative sub-order, or reverts that.
    pub(crate) fn two_phase_commit(
        &mut self,
        order_id: &OrderId,
        pay_by: UnixMs,
        items: &[GrantedItem],
        direction: Direction,
    ) -> Result<(), ApplyError> {
        let (from, to) = direction.orient(OrderState::Tentative, OrderState::Held);
        let slot = self.slot_in(order_id, from)?;

        self.orders.set_pay_by(slot, pay_by);
        if let Some(all_items) = self.orders.cart_items_mut(slot) {
            for (item, sealed) in all_items.iter_mut().zip(items) {
                item.remaining = sealed.remaining;
            }
            if direction == Direction::Revert {
                all_items.iter_mut().for_each(|item| item.remaining = 0);
            }
        }

        self.change_state(slot, from, to);
        Ok(())
    }

    /// Aborts a tentative order: releases its units and frees its id.
    pub(crate) fn two_phase_abort(&mut self, order: Option<&SubOrder>) -> Result<(), ApplyError> {
        let Some(order) = order else { return Ok(()) };
        let slot = self.slot_in(&order.order_id, OrderState::Tentative)?;
        self.revert_granted_units(slot)?;
        self.take_order(slot);
        Ok(())
    }

    /// The inverse of [`Shard::two_phase_abort`].
    pub(crate) fn revert_two_phase_abort(
        &mut self,
        order: Option<&SubOrder>,
    ) -> Result<(), ApplyError> {
        let Some(order) = order else { return Ok(()) };
        for item in &order.items {
            self.reserve_units(item)?;
        }
        self.restore_order(order)
    }

    /// Records what all other shards of an order have acknowledged.
    pub(crate) fn set_two_phase_ack(
        &mut self,
        order_id: &OrderId,
        from: Told,
        to: Told,
    ) -> Result<(), ApplyError> {
        let slot =
            self.orders.slot_of(order_id).ok_or_else(|| ApplyError::NoOrder(order_id.clone()))?;
        self.orders
            .set_two_phase_ack(slot, from, to)
            .ok_or_else(|| ApplyError::WrongState(order_id.clone()))
    }
}

impl ShardSet<'_> {
    /// Finds the next order in doubt, starting at the shard and slot `from`. Returns the position
    /// at which to continue and the records that resolve the order, or `None` if all are resolved.
    ///
    /// The order's first shard determines the outcome. If it has not committed the order, all
    /// sub-orders are aborted. Otherwise the other sub-orders get the state of the first.
    pub fn resolve_next_two_phase_order(
        &self,
        from: (ShardIndex, u32),
        now: UnixMs,
    ) -> Option<((ShardIndex, u32), Records)> {
        let (start_shard, slot) = from;
        let sub_order = self.shard_indexes().skip(start_shard.index()).find_map(|shard_index| {
            let from = if shard_index == start_shard { slot } else { 0 };
            let slot = self.shard(shard_index).orders.next_two_phase_in_doubt(OrderSlot(from))?;
            Some(SubOrderRef { shard_index, slot })
        })?;

        let first = self.first_sub_order(sub_order).unwrap_or(sub_order);
        let order = self.order_at(first).stored();

        let record = |sub_order: &SubOrderRef| {
            let view = self.order_at(*sub_order);
            let record = match order.state() {
                OrderState::Tentative => undone(view, now),
                OrderState::Waiting { .. } => None,
                OrderState::Held => sealed(view, order.pay_by(), now),
                OrderState::Confirmed { .. } => closing_record(view, Closing::Confirmed, now),
                OrderState::Returned { reason, .. } => {
                    closing_record(view, Closing::Returned(reason), now)
                }
            };
            Some((sub_order.shard_index, record?))
        };

        let sub_orders = self.sub_orders_of(first);
        let mut records: Records = sub_orders.iter().filter_map(record).collect();
        records.extend(self.two_phase_ack(first, Told::expected_in(order.state()), now));
        Some(((sub_order.shard_index, sub_order.slot.0 + 1), records))
    }

    /// For a legacy order, the record that marks its outcome as acknowledged on the first shard.
    pub(crate) fn two_phase_ack_of_closing(
        &self,
        first: SubOrderRef,
        outcome: Closing,
        now: UnixMs,
    ) -> Option<(ShardIndex, FlowRecord)> {
        let told = match outcome {
            Closing::Confirmed => Told::Confirmed,
            Closing::Returned(_) => Told::Returned,
        };
        self.two_phase_ack(first, told, now)
    }

    /// For a legacy order, the record that marks `after` as acknowledged on the first shard.
    fn two_phase_ack(
        &self,
        first: SubOrderRef,
        after: Told,
        now: UnixMs,
    ) -> Option<(ShardIndex, FlowRecord)> {
        let record = told(self.order_at(first), after, now)?;
        Some((first.shard_index, record))
    }
}

/// The `Told` record for the first shard: the other shards have acknowledged the step `after`.
fn told(order: OrderView<'_>, after: Told, at: UnixMs) -> Option<FlowRecord> {
    let first = order.cart().filter(|cart| cart.is_first())?;
    let before = first.two_phase_commit()?.told;
    let is_new = after != Told::Nothing && before != after;
    is_new.then(|| FlowRecord::Told { order_id: order.id(), before, after, at })
}

/// The record that aborts a tentative order.
fn undone(order: OrderView<'_>, at: UnixMs) -> Option<FlowRecord> {
    let stored = order.stored();
    let try_id = order.cart()?.legacy_fields(stored.granted_at()).try_id;
    (stored.state() == OrderState::Tentative).then(|| FlowRecord::Undone {
        try_id,
        order: Some(Box::new(order.to_sub_order())),
        at,
    })
}

/// The record that commits a tentative sub-order on this shard. It is used when the order's
/// first shard has already committed.
fn sealed(order: OrderView<'_>, pay_by: UnixMs, at: UnixMs) -> Option<FlowRecord> {
    let stored = order.stored();
    (stored.state() == OrderState::Tentative).then(|| FlowRecord::Sealed {
        order_id: order.id(),
        lines: order.local_items(),
        pay_by,
        pay_by_before: stored.pay_by(),
        items: GrantedItems::new(),
        at,
    })
}
