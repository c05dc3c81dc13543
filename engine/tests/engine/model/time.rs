//! The model of what happens without a command: expiry, the ends of promotions, and purges.

use std::collections::BTreeSet;

use qiang_engine::order::{OrderState, ReturnReason, SubOrder};
use qiang_engine::{OrderId, PromotionId, UnixMs};

use super::{Model, Sale, live, open, requested};

impl Model {
    /// An order expires.
    pub fn expire(&mut self, order_id: &OrderId, now: UnixMs) {
        let order = &self.orders[order_id];
        assert!(open(order) && now >= order.pay_by, "too early: {order:?}");
        let reason = ReturnReason::Expired;
        self.set(order_id, OrderState::Returned { at: now, reason });
    }

    /// Expires the orders and ends the promotions that are due. Deadlines are rounded up to the
    /// next multiple of `bucket_ms`.
    pub fn pass_time(&mut self, now: UnixMs, bucket_ms: u64) {
        let due_at = |order: &SubOrder| (order.pay_by.0 / bucket_ms + 1) * bucket_ms;
        for order_id in self.order_ids(|order| open(order) && due_at(order) <= now.0) {
            self.expire(&order_id, now);
        }
        for promotion_id in self.overdue(now) {
            self.end(&promotion_id, now);
        }
    }

    /// Open orders that are more than `slack_ms` past their deadline.
    pub fn late(&self, now: UnixMs, slack_ms: u64) -> Vec<&SubOrder> {
        let late = |order: &&SubOrder| open(order) && order.pay_by.0 + slack_ms <= now.0;
        self.orders.values().filter(late).collect()
    }

    /// Purges the orders past their retention, and returns them sorted.
    pub fn purge(&mut self, now: UnixMs, retention_ms: u64) -> Vec<SubOrder> {
        let closed = |promotion_id: &PromotionId| {
            let closed = self.sales[promotion_id].closed;
            closed.is_some_and(|(_, at)| now.0 >= at.0 + retention_ms)
        };
        let over = |order: &&SubOrder| {
            let closed_at = order.state.closed_at();
            closed_at.is_some_and(|at| now.0 >= at.0 + retention_ms)
                && (!live(order) || self.promotions_of(order).iter().all(closed))
        };
        let orders: Vec<SubOrder> = self.orders.values().filter(over).cloned().collect();

        for order in &orders {
            self.orders.remove(&order.order_id);
            self.notes.remove(&order.order_id);
            if live(order) {
                for (id, units) in self.with_pools(&requested(order)) {
                    self.sales.get_mut(&id).unwrap().purged += units;
                }
            }
        }

        orders
    }

    /// Purges the promotions that are past their retention, and have no orders and no members.
    pub fn purge_promotions(&mut self, now: UnixMs, retention_ms: u64) -> Vec<PromotionId> {
        let orders = self.orders.values();
        let used: BTreeSet<_> = orders.flat_map(|order| self.promotions_of(order)).collect();
        let is_due = |id: &PromotionId, sale: &Sale| {
            sale.closed.is_some_and(|(_, at)| now.0 >= at.0 + retention_ms) && !used.contains(id)
        };
        let staying = self.sales.iter().filter(|(id, sale)| !is_due(id, sale));
        let pools: BTreeSet<_> = staying.flat_map(|(_, sale)| sale.terms.pools.clone()).collect();

        let mut purged = Vec::new();
        self.sales.retain(|id, sale| {
            let stays = !is_due(id, sale) || pools.contains(id);
            if !stays {
                purged.push(id.clone());
            }
            stays
        });
        purged
    }
}
