//! Applies and reverts the record of a rollback, which returns the units of an order to the stock.
//! A cancel, a refund and an expiry all write this record.

use super::direction::Direction::Revert;
use crate::ids::{OrderId, PromotionId, UnixMs};
use crate::log::record::ReturnedFrom;
use crate::model::order::{OrderState, ReturnReason};
use crate::shard::state::numbers::OrderSlot;
use crate::shard::state::orders::{Line, NewOrder};
use crate::shard::{ApplyError, Shard};

impl Shard {
    /// Closes the order as returned. [`Shard::move_order`] adds its units to the remaining stock.
    pub(super) fn return_order(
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
                return self.put_tombstone(order_id, promotion_id, returned, at);
            }
        };

        let slot = self.slot_in(order_id, from)?;
        if from == OrderState::Held {
            self.mark_abandoned(slot, reason);
        }

        self.orders.mark(slot, |extras| &mut extras.missing, missing);
        self.move_order(slot, returned)
    }

    /// Stores the rollback of an order whose grab has not arrived, so that the late grab fails.
    fn put_tombstone(
        &mut self,
        order_id: &OrderId,
        promotion_id: &PromotionId,
        returned: OrderState,
        at: UnixMs,
    ) -> Result<(), ApplyError> {
        let vacancy = self.vacancy(order_id)?;
        let line = Line { promotion: self.number(promotion_id)?, ..Line::default() };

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
        Ok(())
    }

    /// The inverse of [`Shard::return_order`].
    pub(super) fn unreturn_order(
        &mut self,
        order_id: &OrderId,
        reason: ReturnReason,
        from: &ReturnedFrom,
        at: UnixMs,
    ) -> Result<(), ApplyError> {
        let returned = OrderState::Returned { at, reason };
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
                self.noting_refunds(order_id, Revert, |shard| shard.move_order(slot, paid))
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

    /// Marks a held order that is about to be returned, if that abandons it. See `abandoned`.
    fn mark_abandoned(&mut self, slot: OrderSlot, reason: ReturnReason) {
        let abandoned_id = |line: Line| {
            let promotion = &self.promotions[line.promotion];
            let is_abandoned = promotion.is_abandoned_by(reason, line.quantity);
            is_abandoned.then(|| promotion.id.clone())
        };
        let abandoned: Vec<PromotionId> =
            self.orders.lines(slot).filter_map(abandoned_id).collect();

        if !self.orders.get(slot).is_offer() {
            self.orders.mark(slot, |extras| &mut extras.abandoned, &abandoned);
        }
    }
}
