//! The units that are kept for waiting orders, as readers see them. Every replica computes them
//! after each log entry that may have changed them, and publishes them with the counters.
//!
//! Invariant: a grab of one unit is refused as sold out exactly if all remaining units of its
//! promotion or of one of its pools are kept. Start and end times are ignored, because followers
//! have no time of the decision. A promotion is closed a moment after its end.

use std::collections::BTreeSet;

use super::competing_lists::Candidate;
use super::view::{ListRef, Stock};
use super::waiting::{KeptUnits, NextOrder, WaitingRules};
use crate::ids::ShardIndex;
use crate::limits::SHARDS;
use crate::model::promotion::Promotion;
use crate::model::waiting_list::Kept;
use crate::shard::rules::shard_set::ShardSet;
use crate::shard::state::numbers::PromotionNumber;

/// A pool with units to spare and more queues than this shows no kept units, so that its grabs stay
/// cheap. Its members and their scarce pools still do. One set of pools has a queue on each shard.
const SPARE_POOL_QUEUES_MAX: usize = SHARDS as usize;

/// A promotion's shard and number, and the units that it now keeps.
pub(crate) type KeptChange = (ShardIndex, PromotionNumber, Option<Kept>);

/// Computes the kept units of a set of shards.
#[derive(Clone, Copy)]
pub(crate) struct KeptRules<'a> {
    stock: Stock<'a>,
    waiting: WaitingRules<'a>,
}

impl<'a> KeptRules<'a> {
    pub(crate) fn of(shards: &'a ShardSet<'a>) -> Self {
        KeptRules { stock: Stock::of(shards), waiting: WaitingRules::of(shards) }
    }

    /// The kept units that differ from the published ones, after the promotions that are marked as
    /// dirty have changed. It needs all shards.
    pub(crate) fn kept_changes(self) -> Vec<KeptChange> {
        let mut affected = BTreeSet::new();
        for (list, dirty) in self.stock.changed() {
            let before = dirty.remaining_before(self.stock.shard(list.shard_index).promotions);
            self.add_affected(list, before, &mut affected);
        }
        self.changes_among(affected)
    }

    /// Like [`KeptRules::kept_changes`], for a state of which nothing is published yet.
    pub(crate) fn all_kept(self) -> Vec<KeptChange> {
        let sources =
            self.waiting.lists(ListRef::default()).flat_map(|list| self.waiting.sources_of(list));
        self.changes_among(sources.filter_map(|id| self.waiting.list_of(id)).collect())
    }

    /// Adds the promotions whose kept units may depend on a changed one. `before` is its earlier
    /// stock, or `None` if more than its counters have changed.
    fn add_affected(self, list: ListRef, before: Option<u64>, affected: &mut BTreeSet<ListRef>) {
        let shard = self.stock.shard(list.shard_index);
        if self.may_keep(list) {
            affected.insert(list);
        }

        let Some(promotion) = shard.promotions.get(list.number) else {
            return;
        };
        let pools = promotion.terms.pools.iter().filter_map(|id| self.waiting.list_of(id));
        affected.extend(pools.filter(|pool| self.may_keep(*pool)));

        if !shard.waiting.depends_on(list.number) {
            return;
        }

        // A pool's stock limits what its members claim from their other pools.
        let least = before.map_or(0, |before| before.min(promotion.counters.remaining));
        if least <= self.waiting.claimed_by_members_max(&promotion.id) {
            let others = self.waiting.queues_of(&promotion.id).flat_map(|(_, pools, _)| pools);
            affected.extend(others.filter_map(|id| self.waiting.list_of(id)));
        }

        // Its state and its total quantity decide which order is the head of a strict list.
        if before.is_none() {
            affected.extend(self.waiting.strict_members(&promotion.id));
        }
    }

    fn may_keep(self, list: ListRef) -> bool {
        let shard = self.stock.shard(list.shard_index);
        shard.waiting.depends_on(list.number) || shard.promotions.newest_kept(list.number).is_some()
    }

    fn changes_among(self, lists: BTreeSet<ListRef>) -> Vec<KeptChange> {
        let change = |list: ListRef| {
            let kept = self.kept_units(list);
            let promotions = self.stock.shard(list.shard_index).promotions;
            let is_new = kept.as_ref() != promotions.newest_kept(list.number);
            is_new.then_some((list.shard_index, list.number, kept))
        };
        lists.into_iter().filter_map(change).collect()
    }

    fn kept_units(self, list: ListRef) -> Option<Kept> {
        let shard = self.stock.shard(list.shard_index);
        let promotion = shard.promotions.get(list.number)?;
        let remaining = promotion.counters.remaining;
        if remaining == 0 {
            return None;
        }

        let next_order = self.waiting.next_order_at(list, &KeptUnits::new(), None);
        let (units, order) = if promotion.terms.pools.is_empty() {
            let units = self.waiting.claimed_by(shard, list.number, None);
            let by_members = self.kept_by_members(promotion, units);
            let member_order =
                if by_members > 0 { self.oldest_member_order(promotion) } else { None };
            (units + by_members, next_order.into_iter().chain(member_order).min()?)
        } else {
            // The pools show what a normal list claims.
            if !promotion.has_strict_list() {
                return None;
            }
            let head = next_order?;
            (head.units.into(), head)
        };

        let index = order.list.shard_index;
        let owner = self.stock.shard(index);
        (units > 0).then(|| Kept {
            units: units.min(remaining),
            order_id: self.stock.order_id_at(index, order.slot),
            promotion_id: owner.promotion_at(order.list.number).id.clone(),
        })
    }

    /// What the members of a pool claim. If the pool has units to spare, its normal lists are about
    /// to be served, and only a few queues are worth a visit for the strict ones.
    fn kept_by_members(self, pool: &Promotion, own_claim: u64) -> u64 {
        let lists = || self.waiting.member_lists(&pool.id).map(|(_, lists)| lists);
        let has_spare =
            pool.counters.remaining > own_claim + self.waiting.claimed_by_members_max(&pool.id);
        let has_strict = lists().any(|lists| lists.strict_count > 0);
        let queue_count: usize = lists().map(|lists| lists.queues.len()).sum();
        if has_spare && (!has_strict || queue_count > SPARE_POOL_QUEUES_MAX) {
            return 0;
        }
        self.waiting.claimed_by_members(&pool.id, None)
    }

    /// The oldest waiting order for which the members of a pool claim units.
    fn oldest_member_order(self, pool: &Promotion) -> Option<NextOrder> {
        let no_kept_units = KeptUnits::new();
        let oldest_in = |queue| {
            let first = self.waiting.candidate_in(queue, None, &no_kept_units, None);
            let next = |after: &Candidate| {
                self.waiting.candidate_in(queue, Some(after.key), &no_kept_units, None)
            };
            std::iter::successors(first, next).find_map(|candidate| {
                self.waiting.next_order_at(candidate.list, &no_kept_units, None)
            })
        };
        self.waiting.queues_of(&pool.id).filter_map(oldest_in).min()
    }
}
