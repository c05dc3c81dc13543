//! Tracks the refunds of promotions that were created before the cluster wrote postings. The
//! revenue count needs these totals. Old orders do not show which of their returned units had been
//! paid, so the refunds are taken from the records.
//!
//! Invariant: these totals are not replicated state, because they depend on which snapshot the
//! replica loaded. They are never saved, compared or shown. Only the leader's revenue count reads
//! them.

use crate::ids::{OrderId, PromotionId};
use crate::model::money::{Cents, Revenue, Total};
use crate::model::order::{Order, OrderState, amounts_between};
use crate::shard::apply::direction::Direction;
use crate::shard::state::numbers::PromotionNumber;
use crate::shard::{ApplyError, Shard};

impl Shard {
    /// Starts to track the refunds of a promotion that was just inserted. The promotion is skipped
    /// if its revenue is already counted, or if the replica may have missed some refunds.
    pub(crate) fn watch_refunds(&mut self, number: PromotionNumber) {
        let promotion = &self.promotions[number];
        if !promotion.revenue.is_counted() && promotion.counters.returned == 0 {
            self.earlier_refunds.insert(number, Revenue::default());
        } else {
            self.earlier_refunds.remove(&number);
        }
    }

    /// Stops tracking a promotion's refunds, because their total can no longer be known.
    pub(crate) fn forget_refunds(&mut self, promotion_id: &PromotionId) {
        if let Some(number) = self.promotions.number_of(promotion_id) {
            self.earlier_refunds.remove(&number);
        }
    }

    /// Runs `change` and adds any resulting refund to the tracked totals. `change` applies a record
    /// about an order, or reverts that record.
    pub(crate) fn noting_refunds(
        &mut self,
        order_id: &OrderId,
        direction: Direction,
        change: impl FnOnce(&mut Self) -> Result<(), ApplyError>,
    ) -> Result<(), ApplyError> {
        if !self.has_uncounted_revenue() {
            return change(self);
        }

        let paid_earlier = self.paid_lines(order_id);
        change(self)?;
        let paid_later = self.paid_lines(order_id);

        let (before, after) = direction.orient(paid_earlier, paid_later);
        let Some(before) = before else { return Ok(()) };

        for lot in before.lots().filter(|lot| lot.price.is_none()) {
            self.forget_refunds(lot.promotion_id);
        }
        for amount in amounts_between(Some(&before), after.as_ref()) {
            let number = self.promotions.number_of(&amount.promotion_id);
            if let Some(refunds) = number.and_then(|number| self.earlier_refunds.get_mut(&number)) {
                refunds
                    .add(Total { paid: Cents(0), ..amount.total }, direction == Direction::Apply);
            }
        }
        Ok(())
    }

    /// This shard's part of an order, if the order is paid. Only the order's first shard knows
    /// which lines belong to pools. On other shards, such a line looks like a purchased item.
    fn paid_lines(&self, order_id: &OrderId) -> Option<Order> {
        let slot = self.orders.slot_of(order_id)?;
        let is_paid = matches!(self.orders.get(slot).state(), OrderState::Confirmed { .. });
        is_paid.then(|| Order::join(self.order_at(slot).to_sub_order(), []))
    }
}
