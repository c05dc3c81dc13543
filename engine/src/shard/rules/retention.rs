//! Decides what to purge after its retention: closed orders first, then their closed promotions.
//!
//! Invariant: a promotion is kept as long as any order has an item of it.

use smallvec::{SmallVec, smallvec};

use super::parts::Part;
use super::shard_set::{Records, ShardSet};
use crate::ids::{ShardIndex, UnixMs};
use crate::limits::FORGET_SCAN_BITE;
use crate::order::Order;
use crate::promotion::CloseReason;
use crate::record::Record;
use crate::shard::Shard;
use crate::shard::state::promotions::Stage;

/// How long closed orders and promotions are kept, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// The retention after an order or promotion is closed. A paid order is also kept this long
    /// after its promotions are closed.
    pub closed_ms: u64,
    /// The minimum retention of an order while one of its promotions can still sell. That includes
    /// an ended promotion, which can be reopened.
    pub while_open_ms: u64,
}

impl Retention {
    /// The same retention for both cases.
    pub fn of(closed_ms: u64) -> Self {
        Retention {
            closed_ms,
            while_open_ms: closed_ms,
        }
    }
}

impl Shard {
    /// The record that purges one promotion that has no orders and is past its retention. After the
    /// record is applied, the next call returns another.
    pub fn forgettable_promotion(&self, now: UnixMs, retention: Retention) -> Option<Record> {
        let closed_by = UnixMs(now.0.checked_sub(retention.closed_ms)?);
        let first = |stage| self.promotions.due(stage, closed_by).next();
        let promotion = first(Stage::Deleted).or_else(|| first(Stage::Ended))?;
        Some(Record::PromotionForgotten {
            promotion: Box::new(promotion.clone()),
            at: now,
        })
    }
}

impl ShardSet<'_> {
    /// One step of the purge: scans a limited number of a shard's order slots, starting at
    /// `cursor`. Returns the records that purge the orders past their retention, and the next
    /// cursor. The scan stops early once the records hold `orders_max` parts, counted over all
    /// shards.
    pub fn forgettable(
        &self,
        place: ShardIndex,
        cursor: u32,
        now: UnixMs,
        retention: Retention,
        orders_max: usize,
    ) -> (Records, u32) {
        let shard = self.shard(place);
        let end = shard.orders.end();
        let mut slot = if cursor >= end { 0 } else { cursor };
        let mut forgotten: SmallVec<[(ShardIndex, Vec<Order>); 1]> = smallvec![(place, Vec::new())];
        let mut orders = 0;
        for _ in 0..FORGET_SCAN_BITE {
            if slot >= end || orders >= orders_max {
                break;
            }
            let part = Part { place, slot };
            if shard.orders.get(slot).taken()
                && self.is_over(part, now, retention)
                && self.home_of(part).is_none()
            {
                for part in self.parts_of(part) {
                    orders += 1;
                    let order = self.shard(part.place).order_at(part.slot);
                    match forgotten.iter_mut().find(|(place, _)| *place == part.place) {
                        Some((_, orders)) => orders.push(order),
                        None => forgotten.push((part.place, vec![order])),
                    }
                }
            }
            slot += 1;
        }
        forgotten.retain(|(_, orders)| !orders.is_empty());
        let forget = |(place, orders)| {
            let (tries, at) = (Vec::new(), now);
            (place, Record::Forgotten { orders, tries, at })
        };
        (forgotten.into_iter().map(forget).collect(), slot)
    }

    /// Whether an order is past its retention. An order is kept while its grab may be retried. A
    /// paid order counts towards its buyer's limits, so it is kept until its promotions have also
    /// been closed for the retention period.
    fn is_over(&self, part: Part, now: UnixMs, retention: Retention) -> bool {
        let shard = self.shard(part.place);
        let state = shard.orders.get(part.slot).state();
        let is_past = |closed: Option<UnixMs>, ms: u64| {
            closed.is_some_and(|closed| now >= closed.plus_ms(ms))
        };
        if !is_past(state.closed_at(), retention.closed_ms) {
            return false;
        }
        let is_repeated_no_more = is_past(state.closed_at(), retention.while_open_ms);
        if !state.live() && is_repeated_no_more {
            return true;
        }
        let kept_ms = if state.live() { retention.closed_ms } else { 0 };
        shard.whole_order(part.slot).iter().all(|item| {
            let id = &item.promotion_id;
            let promotion = self.shard(self.place_of(id)).promotion(id);
            // After a forced recovery, the promotion may be missing on that shard.
            let Some(promotion) = promotion else {
                return true;
            };
            promotion.closed.is_some_and(|(reason, at)| {
                let sells_no_more = reason == CloseReason::Deleted || is_repeated_no_more;
                sells_no_more && is_past(Some(at), kept_ms)
            })
        })
    }
}
