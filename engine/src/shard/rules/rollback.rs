//! Decides a rollback, which puts the units of an order back on sale. The shop cancels or refunds
//! the order, or the order expires. `apply/rollback.rs` then returns the units.
//!
//! Invariant: units are returned once, however often a rollback is retried.

use smallvec::SmallVec;

use super::checks::{check_capacity, known_promotion, reject};
use super::close_order::Closing;
use super::shard_set::{Decision, Records, ShardSet};
use super::sub_orders::SubOrderRef;
use crate::ids::{OrderId, PromotionId, ShardIndex, UnixMs};
use crate::log::record::{FlowRecord, ReturnedFrom};
use crate::model::command::{Code, Rejection};
use crate::model::order::pool::{units_in, with_pools};
use crate::model::order::{Item, Items, OrderState, ReturnReason};
use crate::shard::DecisionContext;
use crate::shard::state::numbers::OrderSlot;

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

        let missing = if order.tombstone() { None } else { cancel.missing };
        match (order.state(), missing) {
            (OrderState::Confirmed { .. }, _) if !cancel.refund => {
                reject(Code::OrderConfirmed, None)
            }

            // The order was returned without taking these items off sale. Their units are on sale
            // again, so the caller must get an error.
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
                        self.take_off_sale(first, &items, &mut records, context.now);
                    }
                }

                Ok(self.with_postings(first, records, context))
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
            return Err(Rejection { promotion_id: Some(absent.clone()), ..self.mismatch(first) });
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
        let items = self.missing_items(first, missing)?;
        let order = self.whole_order(first);

        let is_withdrawn = |item: &Item| order.extras().missing.contains(&item.promotion_id);
        Ok(if order.was_granted() { items.iter().all(is_withdrawn) } else { has_same_reason })
    }

    /// Marks the items as missing in the `records` of a cancel. Adds the records that take their
    /// units off sale, also in their pools.
    fn take_off_sale(&self, first: SubOrderRef, items: &Items, records: &mut Records, now: UnixMs) {
        for (_, record) in records.iter_mut() {
            if let FlowRecord::Returned { lines, missing, .. } = record {
                let ids = lines.iter().map(|line| &line.promotion_id);
                missing.extend(ids.filter(|id| units_in(items, id) > 0).cloned());
            }
        }

        let lines = with_pools(items, self.order_at(first).pool_links());
        let lines_with_units = lines.iter().filter(|line| line.quantity > 0);
        records.extend(lines_with_units.map(|line| self.withdrawal_record(line, now)));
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

        let nothing = Item { promotion_id: first.clone(), quantity: 0 };
        let record = FlowRecord::Returned {
            order_id: order_id.clone(),
            lines: Items::from_iter([nothing]),
            reason,
            missing: Vec::new(),
            from: ReturnedFrom::Unknown { promotion_id: first.clone() },
            at: context.now,
        };
        Ok(Decision::Records(SmallVec::from([(shard_index, record)])))
    }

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
}
