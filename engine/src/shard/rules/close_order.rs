//! Decides how an order is closed: it is paid, cancelled, or not paid in time.
//!
//! Invariant: all sub-orders of an order are closed in one log entry.

use smallvec::smallvec;

use super::checks::{check_capacity, known_promotion, reject};
use super::shard_set::{Decision, Records, ShardSet};
use super::sub_orders::SubOrderRef;
use crate::command::{Code, Payment, Rejection};
use crate::ids::{OrderId, PromotionId, ShardIndex, UnixMs};
use crate::order::pool::{units_in, with_pools};
use crate::order::{Item, Items, OrderState, ReturnReason};
use crate::record::{FlowRecord, ReturnedFrom};
use crate::shard::DecisionContext;
use crate::shard::read::order::OrderView;
use crate::shard::state::numbers::OrderSlot;

/// How an order is closed. It applies to all sub-orders of the order.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Closing {
    Confirmed,
    Returned(ReturnReason),
}

/// The fields of a cancel that matter once its order is found.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cancel<'a> {
    pub(crate) reason: ReturnReason,
    pub(crate) refund: bool,
    pub(crate) promotion_ids: &'a [PromotionId],
    /// See [`CancelScope::Missing`](crate::command::CancelScope::Missing).
    pub(crate) missing: Option<&'a [PromotionId]>,
}

impl ShardSet<'_> {
    /// The records that expire an order because the deadline of one sub-order has passed. All
    /// sub-orders expire together. After a forced recovery, the first sub-order may be closed
    /// already. In that case only the given sub-order is closed: as paid if the first is paid, and
    /// otherwise as expired.
    pub fn expiry_records(&self, shard_index: ShardIndex, slot: OrderSlot, now: UnixMs) -> Records {
        let sub_order = SubOrderRef { shard_index, slot };
        let first = self.first_sub_order(sub_order).unwrap_or(sub_order);
        let expired = Closing::Returned(ReturnReason::Expired);
        match self.order_at(first).state() {
            OrderState::Confirmed { .. } => {
                self.close_sub_orders(&[sub_order], Closing::Confirmed, now)
            }
            OrderState::Returned { .. } => self.close_sub_orders(&[sub_order], expired, now),
            OrderState::Held | OrderState::Tentative | OrderState::Waiting { .. } => {
                self.close_sub_orders(&self.sub_orders_of(first), expired, now)
            }
        }
    }

    pub(crate) fn decide_confirm(
        &self,
        order_id: &OrderId,
        promotion_hint: Option<&PromotionId>,
        payment: Option<&Payment>,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let sub_order = self.find(order_id, promotion_hint)?;
        if let Some(payment) = payment {
            let decided = self.decide_payment(sub_order, payment, context);
            return decided.map_err(|rejection| self.showing_order(rejection, sub_order));
        }
        match self.order_at(sub_order).state() {
            OrderState::Confirmed { .. } => Ok(self.answer(sub_order)),
            OrderState::Returned { .. } => reject(Code::OrderReturned, None),
            OrderState::Waiting { .. } => reject(Code::OrderWaiting, None),
            OrderState::Held | OrderState::Tentative => self.pay_held(sub_order, context),
        }
    }

    pub(crate) fn decide_cancel(
        &self,
        first: SubOrderRef,
        cancel: Cancel<'_>,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let view = self.order_at(first);
        let order = view.stored();
        // A cancel returns the whole order, so it must not name only some of the promotions.
        let is_named =
            |item: &Item| item.quantity == 0 || cancel.promotion_ids.contains(&item.promotion_id);
        if !order.tombstone()
            && !cancel.promotion_ids.is_empty()
            && !view.requested_items().iter().all(is_named)
        {
            return Err(self.mismatch(first));
        }
        let missing = cancel.missing.filter(|_| !order.tombstone());
        match (order.state(), missing) {
            (OrderState::Confirmed { .. }, _) if !cancel.refund => {
                reject(Code::OrderConfirmed, None)
            }
            // This is no retry. The units are on sale again, and the caller must learn that.
            (OrderState::Returned { reason, .. }, Some(missing))
                if !self.is_withdrawal_retry(first, missing, reason == cancel.reason)? =>
            {
                reject(Code::OrderReturned, None)
            }
            (OrderState::Returned { .. }, _) => match self.finalizing_records(first, context.now) {
                Some(records) => records.map(Decision::Records),
                None => Ok(self.answer(first)),
            },
            (state, _) => {
                let returned = Closing::Returned(cancel.reason);
                let mut records =
                    self.close_sub_orders(&self.sub_orders_of(first), returned, context.now);
                if let Some(missing) = missing {
                    let items = self.missing_items(first, missing)?;
                    if state.holds_units() {
                        self.withdraw(first, &items, &mut records, context.now);
                    }
                }
                Ok(self.with_bookings(first, records, context))
            }
        }
    }

    /// The order's items that a cancel names as `missing`. An empty list names all of them.
    fn missing_items(
        &self,
        first: SubOrderRef,
        missing: &[PromotionId],
    ) -> Result<Items, Rejection> {
        let mut items = self.order_at(first).requested_items();
        if let Some(absent) = missing.iter().find(|id| units_in(&items, id) == 0) {
            return Err(Rejection {
                promotion_id: Some(absent.clone()),
                ..self.mismatch(first)
            });
        }
        items.retain(|item| {
            item.quantity > 0 && (missing.is_empty() || missing.contains(&item.promotion_id))
        });
        Ok(items)
    }

    /// Whether a returned order already reflects a cancel of its `missing` items. An order that
    /// never had units can only be compared by its reason.
    fn is_withdrawal_retry(
        &self,
        first: SubOrderRef,
        missing: &[PromotionId],
        has_same_reason: bool,
    ) -> Result<bool, Rejection> {
        let (items, order) = (self.missing_items(first, missing)?, self.whole_order(first));
        let is_withdrawn = |item: &Item| order.extras().missing.contains(&item.promotion_id);
        Ok(if order.was_granted() {
            items.iter().all(is_withdrawn)
        } else {
            has_same_reason
        })
    }

    /// Marks the items as missing in the `records` of a cancel. Adds the records that take their
    /// units off sale, also in their pools.
    fn withdraw(&self, first: SubOrderRef, items: &Items, records: &mut Records, now: UnixMs) {
        for (_, record) in records.iter_mut() {
            if let FlowRecord::Returned { lines, missing, .. } = record {
                let ids = lines.iter().map(|line| &line.promotion_id);
                missing.extend(ids.filter(|id| units_in(items, id) > 0).cloned());
            }
        }
        let lines = with_pools(items, self.order_at(first).pool_links());
        let lines = lines.iter().filter(|line| line.quantity > 0);
        records.extend(lines.map(|line| self.withdrawal_record(line, now)));
    }

    /// Cancels an order whose grab has not arrived. It stores a tombstone, which makes the late
    /// grab fail. The command must name the order's promotions.
    pub(crate) fn decide_cancel_in_advance(
        &self,
        order_id: &OrderId,
        reason: ReturnReason,
        promotion_ids: &[PromotionId],
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let Some(first) = promotion_ids.first() else {
            return reject(Code::OrderNotFound, None);
        };
        // Order ids are unique, so reject the cancel if an order of other promotions has this id.
        if let Some(sub_order) = self.orders(order_id).next() {
            return Err(self.mismatch(sub_order));
        }
        for id in promotion_ids {
            known_promotion(&self.shard(self.shard_index_of(id)).promotions, id)?;
        }
        let shard_index = self.shard_index_of(first);
        check_capacity(self.shard(shard_index))?;
        let nothing = Item {
            promotion_id: first.clone(),
            quantity: 0,
        };
        let record = FlowRecord::Returned {
            order_id: order_id.clone(),
            lines: Items::from_iter([nothing]),
            reason,
            missing: Vec::new(),
            from: ReturnedFrom::Unknown {
                promotion_id: first.clone(),
            },
            at: context.now,
        };
        Ok(Decision::Records(smallvec![(shard_index, record)]))
    }

    /// The records that close these sub-orders with `outcome`. `sub_orders` must start with the
    /// first sub-order.
    pub(crate) fn close_sub_orders(
        &self,
        sub_orders: &[SubOrderRef],
        outcome: Closing,
        now: UnixMs,
    ) -> Records {
        let mut records = Records::new();
        for sub_order in sub_orders {
            if let Some(record) = closing_record(self.order_at(*sub_order), outcome, now) {
                records.push((sub_order.shard_index, record));
            }
        }
        if let Some(told) = self.note_told(sub_orders[0], outcome, now) {
            records.push(told);
        }
        records
    }
}

/// The record that closes a sub-order with `outcome`, or `None` if nothing needs to
/// change.
pub(crate) fn closing_record(
    order: OrderView<'_>,
    outcome: Closing,
    at: UnixMs,
) -> Option<FlowRecord> {
    let state = order.state();
    match outcome {
        Closing::Confirmed if state.closed_at().is_some() => None,
        Closing::Confirmed => Some(FlowRecord::Confirmed {
            order_id: order.id(),
            lines: order.local_items(),
            from: state,
            at,
        }),
        Closing::Returned(reason) => {
            let from = match state {
                OrderState::Tentative => ReturnedFrom::Tentative,
                OrderState::Held => ReturnedFrom::Held,
                OrderState::Confirmed { at } => ReturnedFrom::Confirmed { at },
                OrderState::Returned { .. } => return None,
                OrderState::Waiting { ticket } => ReturnedFrom::Waiting { ticket },
            };
            let (order_id, mut lines) = (order.id(), order.local_items());
            if !state.holds_units() {
                lines.iter_mut().for_each(|line| line.quantity = 0);
            }
            Some(FlowRecord::Returned {
                order_id,
                lines,
                reason,
                missing: Vec::new(),
                from,
                at,
            })
        }
    }
}
