//! Adds postings (records of payments and refunds) to a decision. They are needed when an order is
//! confirmed, and when a paid order is returned or changed.
//!
//! Invariant: once a promotion's revenue is counted, its payments minus its refunds equal the value
//! of its paid units. That includes the paid units of purged orders.

use smallvec::SmallVec;

use super::shard_set::{Decision, Records, ShardSet};
use super::sub_orders::SubOrderRef;
use crate::ids::{OrderId, ShardIndex, UnixMs};
use crate::log::record::FlowRecord;
use crate::model::money::{Amount, Posting, Refund, offset_refunds};
use crate::model::order::pool::units_in;
use crate::model::order::{Order, OrderLines, OrderState, amounts_between, list_of};
use crate::shard::DecisionContext;
use crate::shard::state::orders::Orders;

impl ShardSet<'_> {
    /// Builds a decision from `records`, and adds a posting after each record that moves money.
    /// `first` is the order's first sub-order.
    pub(super) fn with_postings(
        &self,
        first: SubOrderRef,
        mut records: Records,
        context: &DecisionContext,
    ) -> Decision {
        if self.may_move_money(first, &records[0].1) {
            self.post(first, &self.whole_order(first), &mut records, context);
        }
        Decision::Records(records)
    }

    /// A quick check, so that most decisions need not read the whole order.
    pub(super) fn may_move_money(&self, first: SubOrderRef, record: &FlowRecord) -> bool {
        let shard = self.shard(first.shard_index);
        let order = shard.orders.get(first.slot);
        match record {
            FlowRecord::Confirmed { .. } => {
                order.has_cart() || order.has_extras() || shard.orders.has_price(first.slot)
            }
            _ => matches!(order.state(), OrderState::Confirmed { .. }),
        }
    }

    /// Adds the postings. `order` is the order right before it is paid, returned or changed.
    pub(super) fn post(
        &self,
        first: SubOrderRef,
        order: &Order,
        records: &mut Records,
        context: &DecisionContext,
    ) {
        let paid_at = order.confirmed_at();
        let is_returned = records.iter().any(|(_, record)| returns_order(record));
        let mut amounts = match paid_at {
            None => amounts_between(None, Some(order)),
            Some(_) if is_returned => amounts_between(Some(order), None),
            Some(_) => amounts_between(Some(order), Some(&changed(order, records))),
        };

        let is_counted = |amount: &Amount| {
            let id = &amount.promotion_id;
            let promotion = self.shard_of(id).promotion(id);
            promotion.is_some_and(|promotion| promotion.revenue.is_counted())
        };

        // A first payment has no refund to offset.
        // A revenue that is not counted yet may lack the payment that would move away from it.
        if paid_at.is_some() && amounts.iter().all(is_counted) {
            offset_refunds(&mut amounts);
        }

        // Each shard gets at most one posting, after its last record that may have one. Going
        // backwards keeps the positions of the remaining records valid.
        let mut posted_shards: SmallVec<ShardIndex, 2> = SmallVec::new();
        for position in (0..records.len()).rev() {
            let (shard_index, record) = &records[position];
            let shard_index = *shard_index;
            if !record.may_have_posting() || posted_shards.contains(&shard_index) {
                continue;
            }
            posted_shards.push(shard_index);

            let is_here =
                |amount: &&Amount| self.shard_index_of(&amount.promotion_id) == shard_index;
            let shard_amounts = list_of(amounts.iter().filter(is_here).cloned());
            let is_first_shard = shard_index == first.shard_index;
            let confirmed_at = if is_returned && is_first_shard { paid_at } else { None };

            let shard = self.shard(shard_index);
            if let Some(posting) =
                posting(&shard.orders, &order.order_id, shard_amounts, confirmed_at, context.now)
            {
                let record = FlowRecord::Posted(posting);
                records.insert(position + 1, (shard_index, record));
            }
        }
    }
}

fn returns_order(record: &FlowRecord) -> bool {
    match record {
        FlowRecord::Returned { .. } => true,
        FlowRecord::OrderReplaced(replaced) => !replaced.after.state.live(),
        _ => false,
    }
}

/// The order after the records of a change or an exchange.
fn changed(order: &Order, records: &Records) -> Order {
    let mut replaced = records.iter().filter_map(|(_, record)| match record {
        FlowRecord::OrderReplaced(replaced) => Some(replaced.after.clone()),
        _ => None,
    });
    if let Some(first) = replaced.next() {
        return Order::join(first, replaced);
    }

    let mut lines = OrderLines::from(order.lines());
    for (_, record) in records {
        if let FlowRecord::OrderChanged(changed) = record {
            for line in &mut lines {
                line.quantity -= units_in(&changed.lines, &line.promotion_id);
            }
        }
    }

    let mut order = order.clone();
    order.set_lines(lines);
    order
}

/// The posting of one shard's amounts. `None` if it would change nothing.
fn posting(
    orders: &Orders,
    order_id: &OrderId,
    amounts: SmallVec<Amount, 1>,
    confirmed_at: Option<UnixMs>,
    at: UnixMs,
) -> Option<Posting> {
    let is_refund = |amount: &Amount| !amount.total.refunded.is_zero();
    let has_refund = confirmed_at.is_some() || amounts.iter().any(is_refund);
    if !has_refund && amounts.is_empty() {
        return None;
    }

    let refund = if has_refund {
        let earlier = orders.slot_of(order_id).and_then(|slot| orders.refund(slot));
        let mut refund = Box::new(Refund { confirmed_at, ..earlier.cloned().unwrap_or_default() });
        for amount in &amounts {
            refund.add(amount, true);
        }
        Some(refund)
    } else {
        None
    };

    Some(Posting { order_id: order_id.clone(), amounts, refund, at })
}
