//! The rules for pools. A pool is a promotion whose stock is shared by other promotions, its
//! *members*. This module checks which promotions may be pools, and finds the shards involved.
//!
//! Invariants:
//! - A pool cannot itself be a member of a pool.
//! - A promotion's pools do not change while it has orders.

use super::checks::reject;
use super::shard_set::ShardSet;
use crate::command::{Code, Command, Rejection};
use crate::ids::{PromotionId, ShardIndex};
use crate::order::pool::{PoolLink, units_from, units_in};
use crate::order::{Item, Items};
use crate::promotion::Promotion;
use crate::shard::{Shard, ShardMask};

/// If more than this many members of a pool have waiting entries, a grab requires all shards. That
/// many members occupy a large share of the shards anyway.
const MEMBERS_ROUTED_MAX: usize = 8;

/// The promotion and its pools, if the command sets pools.
pub(crate) fn new_pools(command: &Command) -> Option<(&PromotionId, &[PromotionId])> {
    let (promotion_id, pools) = match command {
        Command::CreatePromotion {
            promotion_id,
            terms,
            ..
        } => (promotion_id, &terms.pools),
        Command::ChangePromotion {
            promotion_id,
            change,
        } => (promotion_id, change.extras.0.as_ref()?.pools.as_ref()?),
        _ => return None,
    };
    (!pools.is_empty()).then_some((promotion_id, pools))
}

/// The links from a promotion to its pools.
pub(crate) fn links_of(member: &Promotion) -> impl Iterator<Item = PoolLink> {
    member.terms.pools.iter().map(|pool| PoolLink {
        member: member.id.clone(),
        pool: pool.clone(),
    })
}

impl Shard {
    /// Whether a grab on this shard may depend on a pool or on a pool's members.
    pub(crate) fn has_pool_relations(&self) -> bool {
        self.promotions.has_members() || self.waiting.has_members()
    }

    /// The order's lines, with the quantities that the buyer requested. `slot` is its first
    /// sub-order. A line that only serves as a pool has quantity 0.
    pub(crate) fn requested_items(&self, slot: u32) -> Items {
        let (lines, links) = (self.order_items(slot), self.pool_links(slot));
        if links.is_empty() {
            return lines;
        }
        let requested = |line: &Item| {
            let pooled = units_from(links, &line.promotion_id, |id| units_in(&lines, id));
            Item {
                promotion_id: line.promotion_id.clone(),
                quantity: line.quantity.saturating_sub(pooled),
            }
        };
        lines.iter().map(requested).collect()
    }

    /// The pools of the order whose first sub-order is at `slot`.
    pub(crate) fn pool_links(&self, slot: u32) -> &[PoolLink] {
        self.extras_at(slot).map_or(&[], |extras| &extras.pools)
    }
}

impl<'a> ShardSet<'a> {
    /// Checks that a promotion may have these pools. It needs all shards.
    pub(crate) fn check_pools(
        &self,
        member: &PromotionId,
        pools: &[PromotionId],
    ) -> Result<(), Rejection> {
        for pool in pools {
            let shard = self.shard_of(pool);
            if pool == member
                || !shard
                    .promotion_at(shard.known_promotion(pool)?)
                    .terms
                    .pools
                    .is_empty()
            {
                return reject(Code::NestedPool, Some(pool));
            }
        }
        if self.is_pool(member) {
            return reject(Code::NestedPool, Some(member));
        }
        Ok(())
    }

    /// Whether a promotion has members. It needs all shards.
    pub(super) fn is_pool(&self, id: &PromotionId) -> bool {
        let mut shards = self.shard_indexes().map(|index| self.shard(index));
        shards.any(|shard| shard.promotions.has_member_of(id))
    }

    /// The lowest remaining stock among a promotion's pools. `None` if it has no pools.
    pub(crate) fn pool_remaining(&self, member: &Promotion) -> Option<u64> {
        let remaining = |id: &PromotionId| {
            let pool = self.shard_of(id).promotion(id);
            pool.map_or(0, |pool| pool.counters.remaining)
        };
        member.terms.pools.iter().map(remaining).min()
    }

    pub(crate) fn shards_of_pools(&self, shard: ShardIndex, id: &PromotionId) -> ShardMask {
        self.shards_of(self.shard(shard).pools_of(id))
    }

    /// The other shards that a grab of this promotion reads. They hold the promotion's pools, and
    /// the waiting lists that compete for the same units.
    pub(crate) fn related_shards(&self, shard: ShardIndex, id: &PromotionId) -> ShardMask {
        let shard = self.shard(shard);
        let pools = shard.pools_of(id);
        let mut related = self.shards_of(pools);
        let pools = pools.iter().map(|pool| (self.shard_of(pool), pool));
        for (shard, id) in pools.chain([(shard, id)]) {
            let number = shard.promotion_number(id).into_iter();
            let members = number.flat_map(|number| shard.waiting.members_of(number));
            for (position, member) in members.enumerate() {
                if position == MEMBERS_ROUTED_MAX {
                    return self.shard_indexes().collect();
                }
                let index = self.shard_index_of(member);
                related |= ShardMask::of(index) | self.shards_of_pools(index, member);
            }
        }
        related
    }

    pub(crate) fn shard_of(&self, promotion_id: &PromotionId) -> &'a Shard {
        self.shard(self.shard_index_of(promotion_id))
    }
}

impl Shard {
    fn pools_of(&self, id: &PromotionId) -> &[PromotionId] {
        let member = self.promotions.has_members().then(|| self.promotion(id));
        member.flatten().map_or(&[], |member| &member.terms.pools)
    }
}
