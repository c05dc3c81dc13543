//! Decides what to purge once its retention period has passed. Closed orders are purged first, and
//! then their closed promotions.
//!
//! Invariant: a promotion is kept as long as any order refers to it, and a pool as long as it has a
//! member. A member names its pool by id, so it would sell the stock of the id's next promotion.

use smallvec::SmallVec;

use super::shard_set::{Records, ShardSet};
use super::stock::pools::PoolRules;
use super::sub_orders::SubOrderRef;
use crate::ids::{ShardIndex, UnixMs};
use crate::limits::{KEPT_POOLS_SCAN_BUDGET, PURGE_SCAN_BUDGET};
use crate::log::record::FlowRecord;
use crate::model::order::SubOrder;
use crate::model::promotion::CloseReason;
use crate::shard::state::numbers::{OrderSlot, PromotionNumber};

/// How long closed orders and promotions are kept, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// The retention after an order or promotion is closed. A paid order is also kept this long
    /// after its promotions are closed.
    pub closed_ms: u64,
    /// The minimum retention of an order while one of its promotions can still sell. An ended
    /// promotion counts as able to sell, because it can be reopened.
    pub while_open_ms: u64,
}

impl Retention {
    /// Uses `closed_ms` for `while_open_ms` too.
    pub fn of(closed_ms: u64) -> Self {
        Retention { closed_ms, while_open_ms: closed_ms }
    }
}

/// The promotion of a shard that the purge has examined last. The default is before the first.
#[derive(Debug, Clone, Copy, Default)]
pub struct PromotionCursor(Option<(UnixMs, PromotionNumber)>);

impl ShardSet<'_> {
    /// The record that purges a shard's next promotion after `cursor`, which is advanced. It needs
    /// all shards. `None` if the scan has used up its budget on pools that must stay, or if nothing
    /// more is due. Only in the second case does the next call start over.
    pub fn promotion_purge_record(
        &self,
        shard_index: ShardIndex,
        cursor: &mut PromotionCursor,
        now: UnixMs,
        retention: Retention,
    ) -> Option<FlowRecord> {
        let closed_by = UnixMs(now.0.checked_sub(retention.closed_ms)?);
        let promotions = &self.shard(shard_index).promotions;

        for _ in 0..KEPT_POOLS_SCAN_BUDGET {
            let next = promotions.next_closed_without_orders(cursor.0);
            cursor.0 = next.filter(|(closed_at, _)| *closed_at <= closed_by);
            let (_, number) = cursor.0?;

            let promotion = &promotions[number];
            if !PoolRules::of(self).is_pool(&promotion.id) {
                let promotion = Box::new(promotion.clone());
                return Some(FlowRecord::PromotionForgotten { promotion, at: now });
            }
        }
        None
    }

    /// One step of the purge. Scans a limited number of a shard's order slots, starting at
    /// `cursor`, and skips chunks in which nothing is due. Returns the records that purge the
    /// orders whose retention has passed, and the next cursor. The scan stops early once the
    /// records of all shards together hold `orders_max` sub-orders.
    pub fn purge_records(
        &self,
        shard_index: ShardIndex,
        cursor: u32,
        now: UnixMs,
        retention: Retention,
        orders_max: usize,
    ) -> (Records, u32) {
        let shard = self.shard(shard_index);
        let end = shard.orders.end();
        let mut slot = if cursor >= end { 0 } else { cursor };
        let mut purged: SmallVec<(ShardIndex, Vec<SubOrder>), 1> =
            SmallVec::from([(shard_index, Vec::new())]);
        let mut weight = 0;

        for _ in 0..PURGE_SCAN_BUDGET {
            if slot >= end || weight >= orders_max {
                break;
            }
            if let Some(next) = shard.orders.skip_retained(slot, retention.closed_ms, now) {
                slot = next.min(end);
                continue;
            }

            // An order is purged as a whole, when the scan reaches its first sub-order.
            let sub_order = SubOrderRef { shard_index, slot: OrderSlot(slot) };
            if shard.orders.get(sub_order.slot).taken()
                && self.is_past_retention(sub_order, now, retention)
                && self.first_sub_order(sub_order).is_none()
            {
                for sub_order in self.sub_orders_of(sub_order) {
                    let order = self.order_at(sub_order).to_sub_order();
                    weight += order.purge_weight();

                    let on_shard =
                        purged.iter_mut().find(|(index, _)| *index == sub_order.shard_index);
                    match on_shard {
                        Some((_, orders)) => orders.push(order),
                        None => purged.push((sub_order.shard_index, vec![order])),
                    }
                }
            }

            slot += 1;
        }

        purged.retain(|(_, orders)| !orders.is_empty());
        let purge = |(shard_index, orders)| {
            (shard_index, FlowRecord::Forgotten { orders, tries: Vec::new(), at: now })
        };
        (purged.into_iter().map(purge).collect(), slot)
    }

    /// Whether an order is past its retention. An order is kept while its grab may be retried. A
    /// paid order also counts towards its buyer's limits. It is therefore kept until all its
    /// promotions have been closed for at least `closed_ms`.
    fn is_past_retention(&self, sub_order: SubOrderRef, now: UnixMs, retention: Retention) -> bool {
        let view = self.order_at(sub_order);
        let state = view.state();
        let is_past = |closed: Option<UnixMs>, ms: u64| {
            closed.is_some_and(|closed| now >= closed.plus_ms(ms))
        };
        if !is_past(state.closed_at(), retention.closed_ms) {
            return false;
        }

        let retry_window_passed = is_past(state.closed_at(), retention.while_open_ms);
        if !state.live() && retry_window_passed {
            return true;
        }

        let kept_ms = if state.live() { retention.closed_ms } else { 0 };
        view.items().iter().all(|item| {
            let id = &item.promotion_id;
            let promotion = self.shard(self.shard_index_of(id)).promotion(id);
            // After a forced recovery, the promotion may be missing on that shard.
            let Some(promotion) = promotion else {
                return true;
            };

            promotion.closed.is_some_and(|(reason, at)| {
                let cannot_sell = reason == CloseReason::Deleted || retry_window_passed;
                cannot_sell && is_past(Some(at), kept_ms)
            })
        })
    }
}
