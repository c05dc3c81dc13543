//! The waiting lists that compete for the units of a pool: how many units they claim, and which of
//! them a batch must visit. They are found through the candidates in `member_lists`.
//!
//! Invariants:
//! - Members that are sold out or stopped are not visited. Neither are the members of a queue whose
//!   pools have no free units. If only some of those pools have none, only strict lists are.
//! - An *ample* pool has enough units for all waiting orders, so its stock limits none of them.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use super::view::ListRef;
use super::waiting::{KeptUnits, NextOrder, WaitingRules};
use crate::ids::{PromotionId, ShardIndex, UnixMs};
use crate::model::promotion::Promotion;
use crate::model::waiting_list::Ticket;
use crate::shard::state::member_lists::{PoolLists, Queue, queue_key};
use crate::shard::state::rank_tree::RankKey;

/// A position in a queue of candidates. Older candidates sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Candidate {
    pub(super) key: RankKey,
    pub(crate) list: ListRef,
}

impl Candidate {
    /// Whether this candidate's list may have to be served before `order`.
    pub(crate) fn may_precede(self, order: NextOrder) -> bool {
        self.key.rank <= order.age.queue_rank()
    }
}

impl<'a> WaitingRules<'a> {
    /// The lists of a pool's members, for each shard that has any. A command that calls this
    /// requires all those shards. See
    /// [`related_shards`](super::pools::PoolRules::related_shards).
    pub(super) fn member_lists(
        self,
        pool: &PromotionId,
    ) -> impl Iterator<Item = (ShardIndex, &'a PoolLists)> {
        self.stock
            .included_shards()
            .filter_map(|(index, shard)| Some((index, shard.waiting.lists_of_pool(pool)?)))
    }

    /// The queues of a pool, each with its shard and all its pools.
    pub(super) fn queues_of(
        self,
        pool: &PromotionId,
    ) -> impl Iterator<Item = (ShardIndex, &'a [PromotionId], &'a Queue)> {
        self.member_lists(pool).flat_map(|(shard_index, lists)| {
            lists.queues.iter().map(move |(pools, queue)| (shard_index, &pools[..], queue))
        })
    }

    /// The first candidate behind `after` that can use or keep free units of `pools`.
    pub(super) fn candidate_in(
        self,
        (shard_index, pools, queue): (ShardIndex, &[PromotionId], &Queue),
        after: Option<RankKey>,
        kept: &KeptUnits,
        now: Option<UnixMs>,
    ) -> Option<Candidate> {
        let free = self.free_in_pools(pools, kept, now)?;
        let has_units = |pool| self.free_in_pools(std::slice::from_ref(pool), kept, now) > Some(0);
        if free == 0 && !pools.iter().any(has_units) {
            return None;
        }

        let (key, _) = queue.candidates.next_fit(after, free)?;
        Some(self.candidate_at(shard_index, key))
    }

    fn candidate_at(self, shard_index: ShardIndex, key: RankKey) -> Candidate {
        let list = self.stock.list_of_order(shard_index, key.slot);
        Candidate { key, list }
    }

    /// The members of a pool whose strict lists may keep units. Only their candidates need none.
    pub(super) fn strict_members(self, pool: &PromotionId) -> Vec<ListRef> {
        let in_queue = |(shard_index, _, queue): (ShardIndex, &[PromotionId], &'a Queue)| {
            let next = move |after| Some(queue.candidates.next_fit(after, 0)?.0);
            let keys = successors(next(None), move |key| next(Some(*key)));
            keys.map(move |key| self.candidate_at(shard_index, key).list)
        };
        self.queues_of(pool).flat_map(in_queue).collect()
    }

    /// The next candidate in the same queue for which the pools have enough free units.
    pub(crate) fn next_candidate(
        self,
        after: Candidate,
        kept: &KeptUnits,
        now: UnixMs,
    ) -> Option<Candidate> {
        let shard_index = after.list.shard_index;
        let pools = &queue_key(self.promotion_of(after.list)?);
        let lists = self.stock.shard(shard_index).waiting.lists_of_pool(&pools[0])?;
        let queue = (shard_index, &pools[..], lists.queues.get(pools)?);
        self.candidate_in(queue, Some(after.key), kept, Some(now))
    }

    /// An upper bound of [`WaitingRules::claimed_by_members`] that visits no queue.
    pub(super) fn claimed_by_members_max(self, pool: &PromotionId) -> u64 {
        self.member_lists(pool).map(|(_, lists)| lists.claim_max).sum()
    }

    /// The units of a pool that the orders of its members could use now. Together, members with
    /// the same pools claim at most the units that are free in all of those pools. But the heads of
    /// strict lists keep this pool's units even if another pool has none.
    ///
    /// The claims ignore the members' own start and end times. So a member that has ended keeps its
    /// claim until it is closed, a moment later. A member also keeps it if the clock is set back.
    pub(super) fn claimed_by_members(self, pool: &PromotionId, now: Option<UnixMs>) -> u64 {
        // By set of pools: the units that the lists could be served, and the units that they keep.
        let mut claims: BTreeMap<&[PromotionId], (u64, u64)> = BTreeMap::new();
        for (_, pools, queue) in self.queues_of(pool) {
            if let Some(free) = self.free_in_pools(pools, &KeptUnits::new(), now) {
                let total = if queue.has_strict_list() { self.total_in_pools(pools) } else { 0 };
                let (served, kept) = claims.entry(pools).or_default();
                *served = (*served + queue.claim(free, total)).min(free.into());
                *kept += queue.kept(total);
            }
        }
        claims.values().map(|(served, kept)| served.max(kept)).sum()
    }

    /// The last ticket on the lists that compete for the units of a promotion or its pools.
    pub(super) fn last_competing_ticket(self, promotion: &Promotion) -> Ticket {
        let tickets = promotion.sources().flat_map(|source| {
            let own_ticket =
                self.list_of(source).and_then(|list| Some(self.orders_on(list)?.last_ticket()));
            self.member_lists(source)
                .filter_map(|(_, lists)| Some(lists.last_tickets.last()?.0))
                .chain(own_ticket)
        });
        tickets.max().unwrap_or(Ticket::DRAW)
    }

    /// The oldest order on the lists that compete for the units of a promotion or its pools. Lists
    /// with a pending draw are ignored.
    pub(crate) fn first_competing_order(
        self,
        promotion: &Promotion,
    ) -> Option<(ShardIndex, RankKey)> {
        let first_of = |list: ListRef| {
            let first = self.orders_on(list)?.first_order(self.promotion_of(list)?)?;
            Some((list.shard_index, first))
        };
        let orders = promotion.sources().flat_map(|source| {
            self.member_lists(source)
                .filter_map(|(index, lists)| Some((index, *lists.first_orders.first()?)))
                .chain(self.list_of(source).and_then(first_of))
        });
        let (shard_index, (_, key)) = orders.min_by_key(|(_, (age, _))| *age)?;
        Some((shard_index, key))
    }

    /// The promotions whose lists a batch must visit, and the first fitting candidate in each queue
    /// that it must visit. `unfinished` has the lists that earlier batches left over.
    pub(crate) fn lists_to_serve(
        self,
        mut unfinished: Vec<ListRef>,
        now: UnixMs,
    ) -> (BTreeSet<ListRef>, BTreeSet<Candidate>) {
        if self.stock.included_shards().all(|(_, shard)| shard.waiting.is_empty()) {
            return Default::default();
        }

        // Only the next list of each queue was saved. Its pools lead to the others, so no pool may
        // be skipped.
        let margin = if unfinished.is_empty() {
            self.stock.changed().map(|(_, dirty)| dirty.kept_max).sum()
        } else {
            u64::MAX
        };

        unfinished.extend(self.changed_lists(margin, now));
        self.connected_lists(unfinished, margin, now)
    }

    /// Whether a promotion with `remaining` units has enough for every order that waits for it. It
    /// then blocks no order. `margin` covers the units that strict lists kept before this batch.
    fn is_ample(self, list: ListRef, remaining: u64, margin: u64) -> bool {
        let own_units = self.orders_on(list).map_or(0, |orders| orders.units);
        let id = &self.stock.shard(list.shard_index).promotion_at(list.number).id;
        remaining >= margin.saturating_add(own_units + self.claimed_by_members_max(id))
    }

    /// The promotions whose changes in this batch may require serving or dismissing an order. Any
    /// change of a strict list that keeps units counts, because it may have freed them.
    fn changed_lists(self, margin: u64, now: UnixMs) -> impl Iterator<Item = ListRef> {
        self.stock.changed().filter_map(move |(list, dirty)| {
            let shard = self.stock.shard(list.shard_index);
            let remaining = shard.promotions.get(list.number)?.counters.remaining;

            let may_unblock = || {
                let before = dirty.remaining_before(shard.promotions);
                before.is_none_or(|old| old < remaining && !self.is_ample(list, old, margin))
            };
            let has_next =
                || remaining > 0 && self.next_order(list, &KeptUnits::new(), now).is_some();
            let must_visit = dirty.kept_max > 0
                || shard.waiting.depends_on(list.number) && (may_unblock() || has_next());
            must_visit.then_some(list)
        })
    }

    /// Returns the promotions in `changed`, and the pools that are connected to them. Also returns
    /// the first fitting candidate in each queue of those pools. An ample pool connects no lists,
    /// unless it is in `changed` itself.
    fn connected_lists(
        self,
        changed: Vec<ListRef>,
        margin: u64,
        now: UnixMs,
    ) -> (BTreeSet<ListRef>, BTreeSet<Candidate>) {
        let mut lists = BTreeSet::new();
        let mut candidates = BTreeSet::new();

        // The caller needs the pools that have not started, to plan a scan for their start.
        let may_block = |pool: &ListRef| {
            let promotion = self.stock.shard(pool.shard_index).promotion_at(pool.number);
            !self.is_ample(*pool, promotion.counters.remaining, margin)
                || self.future_start(*pool, now).is_some()
        };
        let blocking_among = |pools: &'a [PromotionId]| {
            pools.iter().filter_map(|id| self.list_of(id)).filter(may_block)
        };

        let kept_before: BTreeSet<ListRef> = self
            .stock
            .changed()
            .filter(|(_, dirty)| dirty.kept_max > 0)
            .map(|(list, _)| list)
            .collect();

        let mut to_visit = changed;
        while let Some(list) = to_visit.pop() {
            let Some(promotion) = self.promotion_of(list) else {
                continue;
            };
            if !lists.insert(list) {
                continue;
            }

            // A list that has changed from strict to normal frees the units that it kept.
            let may_keep = promotion.has_strict_list() || kept_before.contains(&list);
            if may_keep || !self.stays_sold_out(&promotion.terms.pools) {
                to_visit.extend(blocking_among(&promotion.terms.pools));
            }

            for found @ (_, pools, queue) in self.queues_of(&promotion.id) {
                if queue.has_strict_list() || !self.stays_sold_out(pools) {
                    to_visit.extend(blocking_among(pools));
                    candidates.extend(self.candidate_in(found, None, &KeptUnits::new(), Some(now)));
                }
            }
        }

        (lists, candidates)
    }

    /// Whether one of these pools has had no units during the whole batch. The lists that need it
    /// then have no effect on their other pools, unless they are strict.
    fn stays_sold_out(self, pools: &[PromotionId]) -> bool {
        pools.iter().filter_map(|id| self.list_of(id)).any(|pool| {
            let shard = self.stock.shard(pool.shard_index);
            shard.promotion_at(pool.number).counters.remaining == 0
                && !shard.promotions.derived(pool.number).is_dirty
        })
    }
}
