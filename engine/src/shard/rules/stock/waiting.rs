//! The rules for waiting lists: how many units a list claims, and which order is next.
//!
//! Orders are served at the end of a batch. If many units are released at once, serving takes
//! several batches. Meanwhile the orders *claim* the free units, so that no grab can take them. A
//! strict list claims the free units even if they are too few for its *head*. That is its first
//! order which does not exceed the total quantity of the promotion or of one of its pools.
//!
//! Invariants:
//! - The lists claim at least as many units as they would get if they were served now.
//! - When a list is removed or closed, all its orders are dismissed. That can also take several
//!   batches. The list cannot be restored or reopened until it is empty.

use std::collections::BTreeMap;

use super::view::{ListRef, ShardStock, Stock};
use crate::ids::{PromotionId, UnixMs};
use crate::log::record::{FlowRecord, PromotionChanged};
use crate::model::command::{Code, Rejection};
use crate::model::promotion::{Promotion, PromotionState};
use crate::model::waiting_list::Ticket;
use crate::shard::rules::checks::reject;
use crate::shard::rules::shard_set::ShardSet;
use crate::shard::rules::sub_orders::SubOrderRef;
use crate::shard::state::numbers::{OrderSlot, PromotionNumber};
use crate::shard::state::waiting_lists::{Age, WaitingOrders};

/// By promotion: the free units that are kept for the first orders of strict lists.
pub(crate) type KeptUnits = BTreeMap<PromotionId, u32>;

/// The next order to serve on a waiting list. Older orders sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NextOrder {
    pub(super) age: Age,
    pub(crate) list: ListRef,
    pub(crate) slot: OrderSlot,
    pub(crate) units: u32,
    /// Whether enough units are free. Only the head of a strict list may not fit.
    pub(crate) fits: bool,
}

impl Promotion {
    pub(crate) fn has_strict_list(&self) -> bool {
        self.terms.waiting_list.is_some_and(|list| list.strict)
    }

    /// The promotions from which its orders take units: its pools, and itself.
    pub(crate) fn sources(&self) -> impl Iterator<Item = &PromotionId> {
        self.terms.pools.iter().chain([&self.id])
    }

    /// The remaining units that are not kept. `None` if the promotion grants no units now. Without
    /// `now`, its start and end times are ignored.
    pub(super) fn free_units(&self, kept: &KeptUnits, now: Option<UnixMs>) -> Option<u32> {
        let is_open = now.map_or(self.closed.is_none() && !self.stopped, |now| {
            matches!(self.state(now), PromotionState::Active | PromotionState::SoldOut)
        });
        let is_selling = is_open && self.terms.pending_draw().is_none();
        let remaining = u32::try_from(self.counters.remaining).unwrap_or(u32::MAX);
        is_selling.then(|| remaining - kept.get(&self.id).unwrap_or(&0))
    }

    /// The largest waiting order that it could ever serve without more stock.
    pub(crate) fn order_units_max(&self) -> u32 {
        u32::try_from(self.total_quantity()).unwrap_or(u32::MAX)
    }
}

/// The rules for the waiting lists of a set of shards. `competing_lists` has those for the lists
/// that share a pool.
#[derive(Clone, Copy)]
pub(crate) struct WaitingRules<'a> {
    pub(super) stock: Stock<'a>,
}

impl<'a> WaitingRules<'a> {
    #[inline]
    pub(crate) fn of(shards: &'a ShardSet<'a>) -> Self {
        let stock = Stock::of(shards);
        WaitingRules { stock }
    }

    /// The remaining units of a promotion that no waiting order claims. If they certainly cover
    /// `wanted`, the claims of a pool's members are not subtracted, because they are slow to find.
    pub(crate) fn unclaimed(
        self,
        shard: ShardStock<'_>,
        number: PromotionNumber,
        wanted: u32,
        now: UnixMs,
    ) -> u64 {
        let Promotion { id, counters, .. } = shard.promotion_at(number);
        let unclaimed = counters.remaining - self.claimed_by(shard, number, Some(now));
        if unclaimed >= u64::from(wanted) + self.claimed_by_members_max(id) {
            return unclaimed;
        }
        unclaimed.saturating_sub(self.claimed_by_members(id, Some(now)))
    }

    /// The units that the orders of a promotion's own list could use now.
    pub(super) fn claimed_by(
        self,
        shard: ShardStock<'_>,
        number: PromotionNumber,
        now: Option<UnixMs>,
    ) -> u64 {
        shard.waiting.get(number).map_or(0, |orders| {
            let free = self.free_for(shard.promotion_at(number), orders, &KeptUnits::new(), now);
            orders.units.min(free.unwrap_or(0).into())
        })
    }

    /// `None` if the promotion was purged.
    pub(super) fn promotion_of(self, list: ListRef) -> Option<&'a Promotion> {
        #[cfg(test)]
        crate::shard::PROMOTION_READS.with(|reads| reads.set(reads.get() + 1));
        self.stock.shard(list.shard_index).promotions.get(list.number)
    }

    pub(super) fn orders_on(self, list: ListRef) -> Option<&'a WaitingOrders> {
        self.stock.shard(list.shard_index).waiting.get(list.number)
    }

    pub(super) fn list_of(self, id: &PromotionId) -> Option<ListRef> {
        let shard_index = self.stock.shard_index_of(id);
        let number = self.stock.shard(shard_index).promotions.number_of(id)?;
        Some(ListRef { shard_index, number })
    }

    /// The units that are available to a list now. `None` if the list is not on sale, or has no
    /// [next order](WaitingRules::next_order).
    pub(super) fn free_for(
        self,
        promotion: &Promotion,
        orders: &WaitingOrders,
        kept: &KeptUnits,
        now: Option<UnixMs>,
    ) -> Option<u32> {
        promotion.terms.waiting_list?;
        let own_free = promotion.free_units(kept, now)?;
        let free = own_free.min(self.free_in_pools(&promotion.terms.pools, kept, now)?);
        let units_max = self.next_units_max(promotion, free);
        orders.tree.has_fit(units_max).then_some(free)
    }

    /// The most units that the next order of a list may want, if `free` units are available.
    pub(super) fn next_units_max(self, promotion: &Promotion, free: u32) -> u32 {
        if promotion.has_strict_list() {
            let in_pools = self.total_in_pools(&promotion.terms.pools);
            promotion.order_units_max().min(in_pools)
        } else {
            free
        }
    }

    /// The lowest total quantity among these pools.
    pub(super) fn total_in_pools(self, pools: &[PromotionId]) -> u32 {
        let total = |id| self.stock.promotion(id).map_or(0, Promotion::order_units_max);
        pools.iter().map(total).min().unwrap_or(u32::MAX)
    }

    /// The lowest number of free units among these pools. `None` if one of them is not on sale.
    pub(super) fn free_in_pools(
        self,
        pools: &[PromotionId],
        kept: &KeptUnits,
        now: Option<UnixMs>,
    ) -> Option<u32> {
        pools.iter().try_fold(u32::MAX, |least, id| {
            Some(least.min(self.stock.promotion(id)?.free_units(kept, now)?))
        })
    }

    /// The ticket for a grab that joins a waiting list. The grab is rejected if the list is full.
    pub(crate) fn next_ticket(
        self,
        shard: ShardStock<'_>,
        number: PromotionNumber,
        now: UnixMs,
    ) -> Result<Ticket, Rejection> {
        let promotion @ Promotion { id, terms, .. } = shard.promotion_at(number);
        if shard.waiting.len_of(number) >= terms.waiting_list.map_or(0, |list| list.max) {
            return reject(Code::WaitingListFull, Some(id));
        }

        if terms.pending_draw().is_some_and(|draw| now < draw.at) {
            return Ok(Ticket::DRAW);
        }
        Ok(Ticket::next(self.last_competing_ticket(promotion), now))
    }

    /// The lists that have orders, sorted, starting at `from`.
    pub(crate) fn lists(self, from: ListRef) -> impl Iterator<Item = ListRef> {
        let shards = self.stock.included_shards().skip(from.shard_index.index());
        shards.flat_map(move |(shard_index, shard)| {
            let first =
                if shard_index == from.shard_index { from.number } else { PromotionNumber::MIN };
            shard.waiting.promotions(first).map(move |number| ListRef { shard_index, number })
        })
    }

    /// The start time of a promotion, if that is after `now`. Orders can wait for such a promotion
    /// only after a clock was set back.
    pub(crate) fn future_start(self, list: ListRef, now: UnixMs) -> Option<UnixMs> {
        self.promotion_of(list)?.terms.starts_at.filter(|start| now < *start)
    }

    /// The promotions from which a list takes units: the list's promotion and all its pools.
    pub(crate) fn sources_of(
        self,
        list: ListRef,
    ) -> impl Iterator<Item = &'a PromotionId> + use<'a> {
        let promotion = self.stock.shard(list.shard_index).promotion_at(list.number);
        promotion.sources()
    }

    /// A list's first order for which enough units are free. For a strict list, this is its head,
    /// even if too few units are free.
    pub(crate) fn next_order(
        self,
        list: ListRef,
        kept: &KeptUnits,
        now: UnixMs,
    ) -> Option<NextOrder> {
        self.next_order_at(list, kept, Some(now))
    }

    /// Like [`WaitingRules::next_order`]. Without `now`, start and end times are ignored.
    pub(super) fn next_order_at(
        self,
        list: ListRef,
        kept: &KeptUnits,
        now: Option<UnixMs>,
    ) -> Option<NextOrder> {
        let orders = self.orders_on(list)?;
        let promotion = self.promotion_of(list)?;

        let free = self.free_for(promotion, orders, kept, now)?;
        let units_max = self.next_units_max(promotion, free);
        let (key, units) = orders.tree.next_fit(None, units_max)?;
        Some(NextOrder {
            age: Age::of(key, promotion),
            list,
            slot: key.slot,
            units,
            fits: units <= free,
        })
    }

    /// Keeps the free units of each source for a waiting order that does not fit, up to its
    /// quantity. An order that lacks the promotion's own units keeps fewer, because each order that
    /// returns such a unit also returns a unit of every pool.
    pub(crate) fn keep_units(self, order: NextOrder, kept: &mut KeptUnits) {
        let free = |id: &PromotionId, kept: &KeptUnits| {
            self.stock.promotion(id).and_then(|source| source.free_units(kept, None)).unwrap_or(0)
        };

        let promotion = self.stock.shard(order.list.shard_index).promotion_at(order.list.number);
        let wanted = order.units.min(free(&promotion.id, kept));
        for id in promotion.sources() {
            let units = wanted.min(free(id, kept));
            *kept.entry(id.clone()).or_default() += units;
        }
    }

    /// If a list can never be served, returns its first order. A list can never be served if it was
    /// removed, or if its promotion or one of the pools is closed. For a closed pool, the orders
    /// of its members are dismissed too.
    pub(crate) fn order_to_dismiss(self, list: ListRef) -> Option<SubOrderRef> {
        let shard_index = list.shard_index;
        let shard = self.stock.shard(shard_index);
        let promotion = shard.promotion_at(list.number);
        if promotion.closed.is_some()
            && let Some(member) = shard.waiting.members_of(list.number).next()
        {
            return self.order_to_dismiss(self.list_of(member)?);
        }

        let is_closed = |id: &PromotionId| {
            self.stock.promotion(id).is_none_or(|source| source.closed.is_some())
        };
        let is_over = promotion.closed.is_some()
            || promotion.terms.pools.iter().any(is_closed)
            || promotion.terms.waiting_list.is_none();
        if !is_over {
            return None;
        }

        let orders = shard.waiting.get(list.number)?;
        let slot = orders.tree.first_fit(u32::MAX)?.slot;
        Some(SubOrderRef { shard_index, slot })
    }
}

impl ShardStock<'_> {
    /// Whether a record would interrupt the dismissal of a list's orders. Restoring the list does
    /// that, and so does reopening its promotion or a pool. The remaining orders would then get
    /// units that should have gone to the dismissed orders. Such a record must wait until the list
    /// is empty.
    #[inline]
    pub(crate) fn interrupts_dismissal(self, record: &FlowRecord) -> bool {
        match record {
            FlowRecord::PromotionReopened { changed, .. } => self
                .promotions
                .number_of(&changed.promotion_id)
                .is_some_and(|number| self.waiting.depends_on(number)),
            FlowRecord::PromotionChanged(changed) => self.restores_list_with_orders(changed),
            _ => false,
        }
    }

    fn restores_list_with_orders(self, changed: &PromotionChanged) -> bool {
        let (Some(before), Some(after)) = (&changed.terms_before, &changed.terms_after) else {
            return false;
        };
        let number = self.promotions.number_of(&changed.promotion_id);
        before.waiting_list.is_none()
            && after.waiting_list.is_some()
            && number.is_some_and(|number| self.waiting.get(number).is_some())
    }
}
