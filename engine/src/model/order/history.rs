//! Limits the size of an order's exchange history, so that the order can be changed any number of
//! times.
//!
//! Invariant: the order keeps its units, their prices, its original grant and its shards.

use super::{Addition, Order, OrderLine, OrderLines};
use crate::ids::{PromotionId, ShardIndex};
use crate::limits::{ITEMS_MAX, ORDER_LINES_MAX};

impl Order {
    /// Shrinks the order until it is within the size limits. Drops the oldest emptied lines if
    /// `may_drop` allows it, and merges the oldest additions. Returns whether the order fits now.
    pub(crate) fn trim_history(
        &mut self,
        shard_of: impl Fn(&PromotionId) -> ShardIndex,
        may_drop: impl Fn(&PromotionId) -> bool,
    ) -> bool {
        let mut lines = OrderLines::from(self.lines());
        let mut extras = self.extras().clone();

        while lines.len() + extras.pools.len() > ORDER_LINES_MAX {
            let is_spare = |line: &OrderLine| {
                let id = &line.promotion_id;
                let shards = lines.iter().map(|other| shard_of(&other.promotion_id));
                (line.quantity, line.granted_quantity) == (0, 0)
                    && !extras.is_pool(id)
                    && *id != lines[0].promotion_id
                    && extras.earlier_unpaid_of(id).is_none()
                    && may_drop(id)
                    && shards.filter(|shard| *shard == shard_of(id)).count() > 1
            };

            let Some(spare) = lines.iter().position(is_spare) else {
                return false;
            };
            let id = lines.remove(spare).promotion_id;
            extras.pools.retain(|link| link.member != id);
            extras.keys.retain(|key| key.promotion_id != id);
        }

        while extras.additions.len() > ITEMS_MAX {
            if !merge_oldest(&mut extras.additions) {
                return false;
            }
        }

        self.extras = extras.boxed();
        self.set_lines(lines);
        true
    }
}

/// Merges the oldest pair of consecutive additions that have the same line and price. Returns
/// whether such a pair exists. The merged addition gets the later time, so that a limit per period
/// never undercounts.
fn merge_oldest(additions: &mut Vec<Addition>) -> bool {
    for position in 0..additions.len() {
        let (earlier, later) = additions.split_at_mut(position + 1);
        let earlier = &earlier[position];
        let next = later.iter_mut().find(|added| added.promotion_id == earlier.promotion_id);
        if let Some(next) = next.filter(|next| next.price == earlier.price) {
            next.quantity += earlier.quantity;
            next.at = next.at.max(earlier.at);
            additions.remove(position);
            return true;
        }
    }
    false
}
