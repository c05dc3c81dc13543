//! The rules for pools. A pool is a promotion whose stock is shared by other promotions, its
//! *members*. This module checks which promotions may be pools, and finds the shards involved.
//!
//! Invariants:
//! - A pool cannot itself be a member of a pool.
//! - A promotion's pools do not change while it has orders.

use super::view::{ShardStock, Stock};
use crate::ids::{PromotionId, ShardIndex};
use crate::limits::MEMBERS_NAMED_MAX;
use crate::model::command::{Basis, Code, Command, Rejection};
use crate::model::order::pool::PoolLink;
use crate::model::promotion::Promotion;
use crate::protocol;
use crate::shard::rules::checks::reject;
use crate::shard::rules::shard_set::ShardSet;
use crate::shard::{DecisionContext, ShardMask};

/// If more than this many members of a pool have waiting orders, a grab requires all shards. That
/// many members occupy a large share of the shards anyway.
const MEMBERS_ROUTED_MAX: usize = 8;

/// The promotion and its pools, if the command sets pools.
pub(crate) fn new_pools(command: &Command) -> Option<(&PromotionId, &[PromotionId])> {
    let (promotion_id, pools) = match command {
        Command::CreatePromotion { promotion_id, terms, .. } => (promotion_id, &terms.pools),
        Command::ChangePromotion { promotion_id, change } => (promotion_id, change.pools.as_ref()?),
        Command::Plan(plan) => return new_pools(plan.command()?),
        _ => return None,
    };
    (!pools.is_empty()).then_some((promotion_id, pools))
}

/// The links from a promotion to its pools.
pub(crate) fn links_of(member: &Promotion) -> impl Iterator<Item = PoolLink> {
    member.terms.pools.iter().map(|pool| PoolLink { member: member.id.clone(), pool: pool.clone() })
}

/// The rules for the pools of a set of shards.
#[derive(Clone, Copy)]
pub(crate) struct PoolRules<'a> {
    stock: Stock<'a>,
}

impl<'a> PoolRules<'a> {
    pub(crate) fn of(shards: &'a ShardSet<'a>) -> Self {
        let stock = Stock::of(shards);
        PoolRules { stock }
    }

    /// Checks that a promotion may have these pools. It needs all shards.
    pub(crate) fn check_pools(
        self,
        member: &PromotionId,
        pools: &[PromotionId],
    ) -> Result<(), Rejection> {
        for pool in pools {
            if pool == member {
                return reject(Code::NestedPool, Some(pool));
            }
            let Some(promotion) = self.stock.promotion(pool) else {
                return reject(Code::PromotionNotFound, Some(pool));
            };
            if !promotion.terms.pools.is_empty() {
                return reject(Code::NestedPool, Some(pool));
            }
        }

        if self.is_pool(member) {
            return reject(Code::NestedPool, Some(member));
        }
        Ok(())
    }

    /// Checks that a new promotion does not become the pool of others. Older releases purged pools
    /// that still had members. It needs the [`PoolRules::shards_of_members`].
    pub(crate) fn check_no_members(
        self,
        id: &PromotionId,
        context: &DecisionContext,
    ) -> Result<(), Rejection> {
        let mut members: Vec<PromotionId> = self
            .stock
            .included_shards()
            .filter(|(_, shard)| shard.promotions.has_member_of(id))
            .flat_map(|(_, shard)| shard.promotions.iter())
            .filter(|(_, promotion)| promotion.may_take_from(id))
            .map(|(_, promotion)| promotion.id.clone())
            .collect();
        if members.is_empty() {
            return Ok(());
        }

        members.sort_unstable();
        members.truncate(MEMBERS_NAMED_MAX);
        let may_name = context.protocol_version >= protocol::POOL_DETAILS;
        let basis = if may_name { Basis::Members(members) } else { Basis::NoOrder };
        Err(Rejection { basis, ..Rejection::new(Code::PromotionInUse, Some(id.clone())) })
    }

    /// The shards with promotions that name this pool. It needs all shards.
    pub(crate) fn shards_of_members(self, id: &PromotionId) -> ShardMask {
        let has_member = |index: &ShardIndex| self.stock.shard(*index).promotions.has_member_of(id);
        self.stock.shard_indexes().filter(has_member).collect()
    }

    /// Whether a promotion has members. It needs all shards.
    pub(crate) fn is_pool(self, id: &PromotionId) -> bool {
        self.shards_of_members(id) != ShardMask::NONE
    }

    /// The lowest remaining stock among a promotion's pools. `None` if it has no pools.
    pub(crate) fn pool_remaining(self, member: &Promotion) -> Option<u64> {
        let remaining =
            |id: &PromotionId| self.stock.promotion(id).map_or(0, |pool| pool.counters.remaining);
        member.terms.pools.iter().map(remaining).min()
    }

    pub(crate) fn shards_of_pools(self, shard: ShardIndex, id: &PromotionId) -> ShardMask {
        self.stock.shards_of(self.stock.shard(shard).pools_of(id))
    }

    /// The other shards that a grab of this promotion reads. They hold the promotion's pools, and
    /// the waiting lists that compete for the same units.
    pub(crate) fn related_shards(self, shard: ShardIndex, id: &PromotionId) -> ShardMask {
        let shard = self.stock.shard(shard);
        let pools = shard.pools_of(id);
        let mut related = self.stock.shards_of(pools);

        let pools = pools.iter().map(|pool| (self.stock.shard_of(pool), pool));
        for (shard, id) in pools.chain([(shard, id)]) {
            let members = shard
                .promotions
                .number_of(id)
                .into_iter()
                .flat_map(|number| shard.waiting.members_of(number));

            for (position, member) in members.enumerate() {
                if position == MEMBERS_ROUTED_MAX {
                    return self.stock.shard_indexes().collect();
                }
                let index = self.stock.shard_index_of(member);
                related |= ShardMask::of(index) | self.shards_of_pools(index, member);
            }
        }

        related
    }
}

impl<'a> ShardStock<'a> {
    /// Whether a grab on this shard may depend on a pool or on a pool's members.
    #[inline]
    pub(crate) fn has_pool_relations(self) -> bool {
        self.promotions.has_members() || self.waiting.has_members()
    }

    fn pools_of(self, id: &PromotionId) -> &'a [PromotionId] {
        if !self.promotions.has_members() {
            return &[];
        }
        self.promotion(id).map_or(&[], |member| &member.terms.pools)
    }
}
