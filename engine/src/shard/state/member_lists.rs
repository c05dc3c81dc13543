//! Indexes the waiting lists of a shard's pool members by pool, so that no rule has to visit all
//! lists of a pool.
//!
//! A *candidate* is an order that may be the next of its list, depending on the stock of the pools.
//! A member that is sold out or stopped has no candidates. Members with the same pools share one
//! queue of candidates, because the pools' stock limits all of them alike.
//!
//! A pool with enough units for all its waiting orders is skipped. It is visited only when its
//! version changes, or while a scan or a large release takes several batches. In a pool with too
//! few units, the members' lists compete, and the work grows with the number of members:
//! - A grab visits each different set of pools among those members. A release also visits those of
//!   the connected pools, and the strict lists that keep units. Any change of such a strict list
//!   counts as a release.
//! - A release may also visit single members: those that have just ended or have not started, and
//!   those with more than [`CANDIDATES_MAX`] waiting orders of decreasing size.
//!
//! Invariants:
//! - The index depends only on this shard, and never on the state of a pool or on the time.
//! - If a list can use some free units, its queue has a candidate that fits those units. That
//!   candidate is not newer than the list's next order.

// Rejected alternatives:
// - Visiting every member's list makes each request slower as the pool sells out.
// - With one queue per pool, the orders that wait for a second pool would have to be skipped one by
//   one.
// - Moving those orders between queues costs as much, whenever that second pool sells out.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use super::numbers::PromotionNumber;
use super::rank_tree::{RankKey, RankTree};
use super::waiting_lists::{Age, WaitingOrders};
use crate::ids::PromotionId;
use crate::model::promotion::Promotion;
use crate::model::waiting_list::Ticket;

/// The most candidates of one list. It bounds the work for each change of that list.
const CANDIDATES_MAX: usize = 8;

/// The memory of a small [`PoolLists`]: one node of each tree.
const POOL_BYTES: usize = 1024;

/// The memory of a small [`Queue`] with its key.
const QUEUE_BYTES: usize = 1024;

#[derive(Debug, Clone, Default)]
pub(super) struct MemberLists {
    by_pool: BTreeMap<PromotionId, PoolLists>,
    /// By promotion number: what each list has added to `by_pool`.
    summaries: BTreeMap<PromotionNumber, ListSummary>,
    /// The number of queues in `by_pool`.
    queue_count: usize,
}

/// The lists on this shard that take units from one pool.
#[derive(Debug, Clone, Default)]
pub(crate) struct PoolLists {
    /// The first order of each list that has no pending draw.
    pub(crate) first_orders: BTreeSet<(Age, RankKey)>,
    /// The last ticket of each list, with the number of its promotion.
    pub(crate) last_tickets: BTreeSet<(Ticket, PromotionNumber)>,
    /// The units that the lists would claim if their pools had unlimited stock.
    pub(crate) claim_max: u64,
    /// The number of strict lists that have a candidate.
    pub(crate) strict_count: u32,
    /// By [`queue_key`]. No queue is empty.
    pub(crate) queues: BTreeMap<Vec<PromotionId>, Queue>,
}

/// The lists on this shard that have candidates and the same pools.
#[derive(Debug, Clone, Default)]
pub(crate) struct Queue {
    /// Oldest first.
    pub(crate) candidates: RankTree,
    /// The units that the normal lists could use, by the fewest free units that a list needs.
    claims: Steps,
    /// The units that the strict lists could use, by the total quantity that a list needs.
    strict_claims: Steps,
    /// The units that the heads of the strict lists keep, by the total quantity of the pools.
    keeps: Steps,
}

impl Queue {
    /// The units that the lists could use if the pools have `free` of `total` units. It may exceed
    /// `free`.
    pub(crate) fn claim(&self, free: u32, total: u32) -> u64 {
        self.claims.at(free) + self.strict_claims.at(total)
    }

    /// The units that the strict lists keep in each pool, if the smallest pool has `total` units.
    pub(crate) fn kept(&self, total: u32) -> u64 {
        self.keeps.at(total)
    }

    pub(crate) fn has_strict_list(&self) -> bool {
        !self.strict_claims.0.is_empty()
    }

    /// Adds the claims of a list, or subtracts them.
    fn count(&mut self, list: &ListSummary, add: bool) {
        let claims = if list.is_strict() { &mut self.strict_claims } else { &mut self.claims };
        claims.count(list.units_min, list.claim_max, add);
        for &(total, units) in &list.keeps {
            self.keeps.count(total, units, add);
        }
    }
}

/// A step function: by how much the value grows at each threshold.
#[derive(Debug, Clone, Default)]
struct Steps(BTreeMap<u32, u64>);

impl Steps {
    fn at(&self, threshold: u32) -> u64 {
        self.0.range(..=threshold).map(|(_, units)| units).sum()
    }

    fn count(&mut self, threshold: u32, units: u64, add: bool) {
        let step = self.0.entry(threshold).or_default();
        *step = if add { *step + units } else { *step - units };
        if *step == 0 {
            self.0.remove(&threshold);
        }
    }
}

/// A member's pools, sorted.
pub(crate) fn queue_key(member: &Promotion) -> Vec<PromotionId> {
    let mut pools = member.terms.pools.clone();
    pools.sort_unstable();
    pools
}

/// One list's share of [`PoolLists`].
#[derive(Debug, Clone, PartialEq, Eq)]
struct ListSummary {
    first_order: Option<(Age, RankKey)>,
    last_ticket: (Ticket, PromotionNumber),
    claim_max: u64,
    /// The smallest quantity of any waiting order.
    units_min: u32,
    /// Each candidate's key in its queue, and the free units that it needs.
    candidates: Vec<(RankKey, u32)>,
    /// For a strict list with a candidate: its share of [`Queue::keeps`].
    keeps: Vec<(u32, u64)>,
}

impl MemberLists {
    pub(super) fn of_pool(&self, pool: &PromotionId) -> Option<&PoolLists> {
        self.by_pool.get(pool)
    }

    /// Updates the index after a promotion or its list has changed. The pools are still the same,
    /// because they are fixed while the promotion has orders.
    pub(super) fn update(
        &mut self,
        number: PromotionNumber,
        member: &Promotion,
        orders: Option<&WaitingOrders>,
    ) {
        let new = orders.map(|orders| ListSummary::of(number, member, orders));
        if self.summaries.get(&number) == new.as_ref() {
            return;
        }

        let old = self.summaries.remove(&number);
        let pools = &queue_key(member);
        for pool in pools {
            let lists = self.by_pool.entry(pool.clone()).or_default();
            self.queue_count -= lists.queues.len();
            if let Some(old) = &old {
                lists.remove(old, pools);
            }
            if let Some(new) = &new {
                lists.add(new, pools);
            }
            self.queue_count += lists.queues.len();

            if lists.last_tickets.is_empty() {
                self.by_pool.remove(pool);
            }
        }

        self.summaries.extend(new.map(|new| (number, new)));
    }

    /// The approximate memory of the index.
    pub(super) fn bytes(&self) -> usize {
        super::size::entries_bytes::<[ListSummary; 2]>(self.summaries.len())
            + self.by_pool.len() * POOL_BYTES
            + self.queue_count * QUEUE_BYTES
    }
}

impl PoolLists {
    fn add(&mut self, list: &ListSummary, pools: &[PromotionId]) {
        self.first_orders.extend(list.first_order);
        self.last_tickets.insert(list.last_ticket);
        if list.candidates.is_empty() {
            return;
        }

        self.claim_max += list.claim_max;
        let queue = self.queues.entry(pools.to_vec()).or_default();
        queue.count(list, true);
        self.strict_count += u32::from(list.is_strict());
        for &(key, units) in &list.candidates {
            queue.candidates.insert(key, units);
        }
    }

    fn remove(&mut self, list: &ListSummary, pools: &[PromotionId]) {
        if let Some(first) = &list.first_order {
            self.first_orders.remove(first);
        }
        self.last_tickets.remove(&list.last_ticket);
        if list.candidates.is_empty() {
            return;
        }

        self.claim_max -= list.claim_max;
        let queue = self.queues.get_mut(pools).expect("the list was added");
        queue.count(list, false);
        self.strict_count -= u32::from(list.is_strict());
        for (key, _) in &list.candidates {
            queue.candidates.remove(*key);
        }

        if queue.candidates.len() == 0 {
            self.queues.remove(pools);
        }
    }
}

impl ListSummary {
    fn of(number: PromotionNumber, member: &Promotion, orders: &WaitingOrders) -> Self {
        let may_serve = member.closed.is_none()
            && !member.stopped
            && member.terms.waiting_list.is_some()
            && member.terms.pending_draw().is_none();
        let stock = if may_serve { member.counters.remaining } else { 0 };
        let member_units = u32::try_from(stock).unwrap_or(u32::MAX);
        let is_strict = member.has_strict_list();

        let units_max =
            if is_strict && member_units > 0 { member.order_units_max() } else { member_units };
        let mut candidates = candidates(member, &orders.tree, units_max);

        let mut keeps = Vec::new();
        if is_strict {
            keeps = keeps_of(&candidates, &orders.tree, member_units);
            // The head keeps the units of one pool even if another pool has none.
            candidates.truncate(1);
            if let Some((_, units)) = candidates.first_mut() {
                *units = 0;
            }
        } else if let Some((_, units)) = candidates.last_mut() {
            // The limit may have cut off smaller orders. The last candidate takes the smallest
            // quantity, so that the list is still found.
            *units = orders.tree.units_min();
        }

        ListSummary {
            first_order: orders.first_order(member),
            last_ticket: (orders.last_ticket(), number),
            claim_max: orders.units.min(stock),
            units_min: orders.tree.units_min(),
            candidates,
            keeps,
        }
    }

    fn is_strict(&self) -> bool {
        !self.keeps.is_empty()
    }
}

/// The first waiting order of at most `units_max` units, then the first smaller order, and so on.
fn candidates(member: &Promotion, orders: &RankTree, units_max: u32) -> Vec<(RankKey, u32)> {
    let queued = |(key, units): (RankKey, u32)| {
        let rank = Age::of(key, member).queue_rank();
        (RankKey { rank, ..key }, units)
    };
    let smaller = |(_, units): &(RankKey, u32)| orders.next_fit(None, units.checked_sub(1)?);
    successors(orders.next_fit(None, units_max), smaller).take(CANDIDATES_MAX).map(queued).collect()
}

/// What a strict list with `member_units` remaining keeps, as steps by the total quantity of its
/// pools. Its head is the first of the `candidates` that does not exceed that quantity. The last
/// candidate also stands for the smaller orders that the limit has cut off.
fn keeps_of(
    candidates: &[(RankKey, u32)],
    orders: &RankTree,
    member_units: u32,
) -> Vec<(u32, u64)> {
    let mut steps = Vec::new();
    let mut below = 0;
    for &(_, units) in candidates.iter().rev() {
        let total = if steps.is_empty() { orders.units_min() } else { units };
        let kept = units.min(member_units);
        steps.push((total, u64::from(kept - below)));
        below = kept;
    }
    steps
}
