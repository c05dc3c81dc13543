//! The waiting lists that compete for the units of a pool: how many units they claim, and which of
//! them a batch must visit. They are found through the candidates in `member_lists`.
//!
//! Invariant: members that cannot use any free unit are not visited one by one.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use super::shard_set::ShardSet;
use super::waiting::{KeptUnits, ListRef, NextEntry};
use crate::ids::{PromotionId, ShardIndex, UnixMs};
use crate::promotion::Promotion;
use crate::shard::state::entry_tree::{EntryKey, EntryTree};
use crate::shard::state::member_lists::PoolLists;
use crate::waiting_list::Ticket;

/// A position in a queue of candidates. Older candidates sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Candidate {
    key: EntryKey,
    pub(crate) list: ListRef,
}

impl Candidate {
    /// Whether this candidate's list may have to be served before `entry`.
    pub(crate) fn may_precede(self, entry: NextEntry) -> bool {
        self.key.rank <= entry.age.queue_rank()
    }
}

/// The candidates of one shard's members that have exactly these pools.
#[derive(Clone, Copy)]
struct Queue<'a> {
    shard_index: ShardIndex,
    pools: &'a [PromotionId],
    candidates: &'a EntryTree,
}

impl<'a> ShardSet<'a> {
    /// The lists of a pool's members, for each shard that has any. A command that calls this
    /// requires all those shards. See [`ShardSet::related_shards`].
    fn member_lists(
        &self,
        pool: &PromotionId,
    ) -> impl Iterator<Item = (ShardIndex, &'a PoolLists)> {
        let shards = self.included_shards();
        shards.filter_map(|(index, shard)| Some((index, shard.member_lists.of_pool(pool)?)))
    }

    fn queues_of(&self, pool: &PromotionId) -> impl Iterator<Item = Queue<'a>> {
        self.member_lists(pool).flat_map(|(shard_index, lists)| {
            let queues = lists.queues.iter();
            queues.map(move |(pools, candidates)| Queue {
                shard_index,
                pools,
                candidates,
            })
        })
    }

    /// The first candidate behind `after` that needs at most `free` units.
    fn candidate_in(
        &self,
        queue: Queue<'_>,
        after: Option<EntryKey>,
        free: u32,
    ) -> Option<Candidate> {
        let (key, _) = queue.candidates.next_fit(after, free)?;
        let shard_index = queue.shard_index;
        let number = self.shard(shard_index).orders.get(key.slot).line.promotion;
        let list = ListRef {
            shard_index,
            number,
        };
        Some(Candidate { key, list })
    }

    /// The next candidate in the same queue for which the pools have enough free units.
    pub(crate) fn next_candidate(
        &self,
        after: Candidate,
        kept: &KeptUnits,
        now: UnixMs,
    ) -> Option<Candidate> {
        let shard_index = after.list.shard_index;
        let pools = &self.promotion_of(after.list)?.terms.pools;
        let lists = self.shard(shard_index).member_lists.of_pool(&pools[0])?;
        let queue = Queue {
            shard_index,
            pools,
            candidates: lists.queues.get(pools)?,
        };
        self.candidate_in(
            queue,
            Some(after.key),
            self.free_in_pools(pools, kept, now)?,
        )
    }

    /// An upper bound of [`ShardSet::claimed_by_members`] that visits no list.
    pub(super) fn claimed_by_members_max(&self, pool: &PromotionId) -> u64 {
        self.member_lists(pool)
            .map(|(_, lists)| lists.claim_max)
            .sum()
    }

    /// The units of a pool that the entries of its members could use now. Together, members with
    /// the same pools claim at most the units that are free in all of those pools.
    pub(super) fn claimed_by_members(&self, pool: &PromotionId, now: UnixMs) -> u64 {
        let mut claims: BTreeMap<&[PromotionId], u64> = BTreeMap::new();
        let mut counted = BTreeSet::new();
        for queue in self.queues_of(pool) {
            let Some(free @ 1..) = self.free_in_pools(queue.pools, &KeptUnits::new(), now) else {
                continue;
            };
            let claim = claims.entry(queue.pools).or_default();
            let next = |after| self.candidate_in(queue, after, free);
            for Candidate { list, .. } in successors(next(None), |last| next(Some(last.key))) {
                if *claim == u64::from(free) {
                    break;
                }
                if counted.insert(list) {
                    let units = self.claimed_by(self.shard(list.shard_index), list.number, now);
                    *claim = (*claim + units).min(free.into());
                }
            }
        }
        claims.values().sum()
    }

    /// The last ticket on the lists that compete for the units of a promotion or its pools.
    pub(super) fn last_competing_ticket(&self, promotion: &Promotion) -> Ticket {
        let tickets = promotion.sources().flat_map(|source| {
            let own = self
                .list_of(source)
                .and_then(|list| Some(self.entries_on(list)?.last_ticket()));
            let members = self.member_lists(source);
            members
                .filter_map(|(_, lists)| Some(lists.last_tickets.last()?.0))
                .chain(own)
        });
        tickets.max().unwrap_or(Ticket::DRAW)
    }

    /// The oldest entry on the lists that compete for the units of a promotion or its pools. Lists
    /// with a pending draw are ignored.
    pub(super) fn first_competing_entry(
        &self,
        promotion: &Promotion,
    ) -> Option<(ShardIndex, EntryKey)> {
        let first_of = |list: ListRef| {
            let first = self
                .entries_on(list)?
                .first_entry(self.promotion_of(list)?)?;
            Some((list.shard_index, first))
        };
        let entries = promotion.sources().flat_map(|source| {
            let members = self.member_lists(source);
            let members =
                members.filter_map(|(index, lists)| Some((index, *lists.first_entries.first()?)));
            members.chain(self.list_of(source).and_then(first_of))
        });
        let (shard_index, (_, key)) = entries.min_by_key(|(_, (age, _))| *age)?;
        Some((shard_index, key))
    }

    /// The promotions whose changes in this batch may require serving or dismissing an entry. A
    /// grant or a payment never does, because it leaves the claimed units in stock.
    pub(crate) fn changed_lists(&self, now: UnixMs) -> impl Iterator<Item = ListRef> {
        let has_entries = self
            .included_shards()
            .any(|(_, shard)| !shard.waiting.is_empty());
        let shards = self.included_shards().filter(move |_| has_entries);
        shards.flat_map(move |(shard_index, shard)| {
            shard.dirty.iter().filter_map(move |dirty| {
                let (number, promotion) = (dirty.number, shard.promotions.get(dirty.number)?);
                let list = ListRef {
                    shard_index,
                    number,
                };
                let has_next = || {
                    promotion.counters.remaining > 0
                        && self.next_entry(list, &KeptUnits::new(), now).is_some()
                };
                let must_visit = dirty.kept_units
                    || shard.waiting.depends_on(number)
                        && (shard.may_have_released(dirty) || has_next());
                must_visit.then_some(list)
            })
        })
    }

    /// Returns the promotions in `open`, and all pools that are connected to them. Also returns the
    /// first fitting candidate in each queue of those pools.
    pub(crate) fn connected_lists(
        &self,
        mut open: Vec<ListRef>,
        now: UnixMs,
    ) -> (BTreeSet<ListRef>, Vec<Candidate>) {
        let (mut lists, mut candidates) = (BTreeSet::new(), Vec::new());
        let lists_of = |ids: &'a [PromotionId]| ids.iter().filter_map(|id| self.list_of(id));
        while let Some(list) = open.pop() {
            let Some(promotion) = self.promotion_of(list).filter(|_| lists.insert(list)) else {
                continue;
            };
            open.extend(lists_of(&promotion.terms.pools));
            for queue in self.queues_of(&promotion.id) {
                open.extend(lists_of(queue.pools));
                // Each of the pools has a copy of the queue.
                if queue.pools[0] == promotion.id {
                    let free = self.free_in_pools(queue.pools, &KeptUnits::new(), now);
                    candidates.extend(free.and_then(|free| self.candidate_in(queue, None, free)));
                }
            }
        }
        (lists, candidates)
    }
}
