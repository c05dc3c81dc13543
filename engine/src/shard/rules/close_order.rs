//! Decides how an order is closed: it is paid, cancelled, or not paid in time.
//!
//! Invariant: all parts of an order are closed in one log entry.

use smallvec::smallvec;

use super::checks::reject;
use super::parts::OrderPart;
use super::shard_set::{Decision, Records, ShardSet};
use crate::command::{Code, Rejection};
use crate::ids::{OrderId, PromotionId, ShardIndex, UnixMs};
use crate::order::{Item, Items, OrderState, ReturnReason};
use crate::record::{Record, ReturnedFrom};
use crate::shard::{DecisionContext, Shard};

/// How an order is closed. It applies to all parts of the order.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Closing {
    Confirmed,
    Returned(ReturnReason),
}

impl Shard {
    /// The record that closes the part at `slot` with `outcome`, or `None` if nothing needs to
    /// change.
    pub(crate) fn closing_record(&self, slot: u32, outcome: Closing, at: UnixMs) -> Option<Record> {
        let state = self.orders.get(slot).state();
        match outcome {
            Closing::Confirmed if state.closed_at().is_some() => None,
            Closing::Confirmed => Some(Record::Confirmed {
                order_id: self.order_id_at(slot),
                lines: self.lines_of(slot),
                from: state,
                at,
            }),
            Closing::Returned(reason) => {
                let from = match state {
                    OrderState::Tentative => ReturnedFrom::Tentative,
                    OrderState::Held => ReturnedFrom::Held,
                    OrderState::Confirmed { at } => ReturnedFrom::Confirmed { at },
                    OrderState::Returned { .. } => return None,
                };
                let (order_id, lines) = (self.order_id_at(slot), self.lines_of(slot));
                Some(Record::Returned {
                    order_id,
                    lines,
                    reason,
                    from,
                    at,
                })
            }
        }
    }
}

impl ShardSet<'_> {
    /// The records that expire an order because the deadline of one part has passed. All parts
    /// expire together. After a forced recovery, the primary part may be closed already. Then only
    /// this part is closed, to match it.
    pub fn expiry_records(&self, shard_index: ShardIndex, slot: u32, now: UnixMs) -> Records {
        let part = OrderPart { shard_index, slot };
        let primary = self.primary_of(part).unwrap_or(part);
        let shard = self.shard(primary.shard_index);
        let expired = Closing::Returned(ReturnReason::Expired);
        match shard.orders.get(primary.slot).state() {
            OrderState::Confirmed { .. } => self.close_parts(&[part], Closing::Confirmed, now),
            OrderState::Returned { .. } => self.close_parts(&[part], expired, now),
            OrderState::Held | OrderState::Tentative => {
                self.close_parts(&self.parts_of(primary), expired, now)
            }
        }
    }

    pub(crate) fn decide_confirm(
        &self,
        order_id: &OrderId,
        promotion_hint: Option<&PromotionId>,
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let part = self.find(order_id, promotion_hint)?;
        match self.shard(part.shard_index).orders.get(part.slot).state() {
            OrderState::Confirmed { .. } => Ok(self.answer(part)),
            OrderState::Returned { .. } => reject(Code::OrderReturned, None),
            OrderState::Held | OrderState::Tentative => {
                let parts = self.parts_of(part);
                let confirmed = self.close_parts(&parts, Closing::Confirmed, context.now);
                Ok(Decision::Records(confirmed))
            }
        }
    }

    pub(crate) fn decide_cancel(
        &self,
        part: OrderPart,
        reason: ReturnReason,
        refund: bool,
        promotion_ids: &[PromotionId],
        context: &DecisionContext,
    ) -> Result<Decision, Rejection> {
        let shard = self.shard(part.shard_index);
        let order = shard.orders.get(part.slot);
        // A cancel returns the whole order, so reject one that names only some of its promotions.
        let is_named =
            |item: &Item| item.quantity == 0 || promotion_ids.contains(&item.promotion_id);
        if !order.tombstone()
            && !promotion_ids.is_empty()
            && !shard.order_items(part.slot).iter().all(is_named)
        {
            return Err(self.mismatch(part));
        }
        match order.state() {
            OrderState::Confirmed { .. } if !refund => reject(Code::OrderConfirmed, None),
            OrderState::Returned { .. } => Ok(self.answer(part)),
            _ => {
                let returned = Closing::Returned(reason);
                let records = self.close_parts(&self.parts_of(part), returned, context.now);
                Ok(Decision::Records(records))
            }
        }
    }

    /// Cancels an order whose grab has not arrived, by leaving a tombstone. The command must name
    /// the order's promotions.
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
        // Order ids are unique. This id belongs to an order with other promotions.
        if let Some(part) = self.orders(order_id).next() {
            return Err(self.mismatch(part));
        }
        for id in promotion_ids {
            self.shard(self.shard_index_of(id)).known_promotion(id)?;
        }
        let shard_index = self.shard_index_of(first);
        self.shard(shard_index).check_capacity()?;
        let nothing = Item {
            promotion_id: first.clone(),
            quantity: 0,
        };
        let record = Record::Returned {
            order_id: order_id.clone(),
            lines: Items::from_iter([nothing]),
            reason,
            from: ReturnedFrom::Unknown {
                promotion_id: first.clone(),
            },
            at: context.now,
        };
        Ok(Decision::Records(smallvec![(shard_index, record)]))
    }

    /// The records that close these parts with `outcome`. The primary part must come first.
    pub(crate) fn close_parts(
        &self,
        parts: &[OrderPart],
        outcome: Closing,
        now: UnixMs,
    ) -> Records {
        let primary = parts[0];
        let record = |part: &OrderPart| {
            let record = self
                .shard(part.shard_index)
                .closing_record(part.slot, outcome, now)?;
            Some((part.shard_index, record))
        };
        let mut records: Records = parts.iter().filter_map(record).collect();
        records.extend(self.note_told(primary, outcome, now));
        records
    }
}
