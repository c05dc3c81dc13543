//! Remembers the refunds of promotions that are older than the bookings, for the count of their
//! revenue. Their orders do not show which returned units had been paid, but their records do.
//!
//! Invariant: this is no replicated state. It depends on the snapshot that the replica loaded, so
//! it is not saved, compared or shown. It reaches the state only through the leader's count.

use crate::ids::{OrderId, PromotionId};
use crate::money::{Cents, Revenue, Total, amounts_between};
use crate::order::{Order, OrderState};
use crate::shard::{ApplyError, Shard};

impl Shard {
    /// Starts to remember the refunds of a promotion that was just inserted, unless the replica may
    /// have missed some.
    pub(crate) fn watch_refunds(&mut self, number: u32) {
        let promotion = self.promotion_at(number);
        if !promotion.revenue.is_counted() && promotion.counters.returned == 0 {
            self.earlier_refunds.insert(number, Revenue::default());
        } else {
            self.earlier_refunds.remove(&number);
        }
    }

    /// Gives up on knowing all refunds of a promotion.
    pub(crate) fn forget_refunds(&mut self, promotion_id: &PromotionId) {
        if let Some(number) = self.promotion_number(promotion_id) {
            self.earlier_refunds.remove(&number);
        }
    }

    /// Runs `change`, which applies a record about an order, or reverts it if `forward` is false.
    /// Notes what the record refunds.
    pub(crate) fn noting_refunds(
        &mut self,
        order_id: &OrderId,
        forward: bool,
        change: impl FnOnce(&mut Self) -> Result<(), ApplyError>,
    ) -> Result<(), ApplyError> {
        if !self.has_uncounted_revenue() {
            return change(self);
        }
        let first = self.paid_lines(order_id);
        change(self)?;
        let second = self.paid_lines(order_id);
        let (before, after) = if forward {
            (first, second)
        } else {
            (second, first)
        };
        let Some(before) = before else { return Ok(()) };
        for lot in before.lots().filter(|lot| lot.price.is_none()) {
            self.forget_refunds(lot.promotion_id);
        }
        for amount in amounts_between(Some(&before), after.as_ref()) {
            let number = self.promotion_number(&amount.promotion_id);
            if let Some(refunds) = number.and_then(|number| self.earlier_refunds.get_mut(&number)) {
                let paid = Cents(0);
                refunds.add(
                    Total {
                        paid,
                        ..amount.total
                    },
                    forward,
                );
            }
        }
        Ok(())
    }

    /// What this shard knows of an order, if it is paid. The line of a pool may look like an item.
    fn paid_lines(&self, order_id: &OrderId) -> Option<Order> {
        let slot = self.order_slot(order_id)?;
        let is_paid = matches!(self.orders.get(slot).state(), OrderState::Confirmed { .. });
        is_paid.then(|| Order::join(self.order_at(slot), []))
    }
}
