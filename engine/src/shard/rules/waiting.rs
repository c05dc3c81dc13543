//! The rules for waiting lists: which entry is next, and the records that serve or dismiss it.
//!
//! Entries are served at the end of a batch. If many units are released at once, serving takes
//! several batches. Meanwhile the entries *claim* the free units, so that no grab can take them. A
//! strict list claims the free units even if they are too few for its first entry.
//!
//! Invariants:
//! - The lists claim at least as many units as they would get if they were served now.
//! - When a list is removed or closed, all its entries are dismissed. That can also take several
//!   batches. The list cannot be restored or reopened until it is empty.

use std::collections::BTreeMap;

use super::checks::reject;
use super::close_order::Closing;
use super::shard_set::{Records, ShardSet};
use super::sub_orders::SubOrderRef;
use crate::command::{Basis, Code, Grab, Rejection};
use crate::ids::{PromotionId, ShardIndex, UnixMs};
use crate::order::{CartRole, GrantedItem, OrderState, ReturnReason, listed_prices};
use crate::promotion::{Promotion, PromotionState};
use crate::record::{FlowRecord, OrderReplaced, PromotionChanged};
use crate::shard::Shard;
use crate::shard::state::waiting_lists::{Age, WaitingEntries};
use crate::waiting_list::Ticket;

const NOT_SERVED: Closing = Closing::Returned(ReturnReason::NotServed);

/// Identifies a promotion and its waiting list.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ListRef {
    pub(super) shard_index: ShardIndex,
    pub(super) number: u32,
}

/// By promotion: the free units that are kept for the first entries of strict lists.
pub(crate) type KeptUnits = BTreeMap<PromotionId, u32>;

/// The next entry to serve on a waiting list. Older entries sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NextEntry {
    pub(super) age: Age,
    pub(crate) list: ListRef,
    slot: u32,
}

impl Promotion {
    pub(crate) fn has_strict_list(&self) -> bool {
        self.terms.waiting_list.is_some_and(|list| list.strict)
    }

    /// The promotions from which its orders take units: its pools, and itself.
    pub(crate) fn sources(&self) -> impl Iterator<Item = &PromotionId> {
        self.terms.pools.iter().chain([&self.id])
    }

    /// The remaining units that are not kept. `None` if the promotion grants no units now.
    fn free_units(&self, kept: &KeptUnits, now: UnixMs) -> Option<u32> {
        let is_selling = matches!(
            self.state(now),
            PromotionState::Active | PromotionState::SoldOut
        ) && self.terms.pending_draw().is_none();
        let remaining = u32::try_from(self.counters.remaining).unwrap_or(u32::MAX);
        is_selling.then(|| remaining - kept.get(&self.id).unwrap_or(&0))
    }
}

impl<'a> ShardSet<'a> {
    /// Checks that a promotion has `units` in stock, not counting units claimed by waiting entries.
    #[inline]
    pub(crate) fn check_stock(
        &self,
        shard: &'a Shard,
        number: u32,
        units: u32,
        now: UnixMs,
    ) -> Result<(), Rejection> {
        let promotion = shard.promotion_at(number);
        let mut remaining = promotion.counters.remaining;
        if remaining >= u64::from(units) && shard.waiting.depends_on(number) {
            remaining -= self.claimed_by(shard, number, now);
            if remaining < u64::from(units) + self.claimed_by_members_max(&promotion.id) {
                remaining = remaining.saturating_sub(self.claimed_by_members(&promotion.id, now));
            }
        }
        if remaining < u64::from(units) {
            return reject(Code::SoldOut { remaining }, Some(&promotion.id));
        }
        Ok(())
    }

    /// The units that the entries of a promotion's own list could use now.
    fn claimed_by(&self, shard: &Shard, number: u32, now: UnixMs) -> u64 {
        shard.waiting.get(number).map_or(0, |entries| {
            let free = self.free_for(shard.promotion_at(number), entries, &KeptUnits::new(), now);
            entries.units.min(free.unwrap_or(0).into())
        })
    }

    /// `None` if the promotion was purged.
    pub(super) fn promotion_of(&self, list: ListRef) -> Option<&'a Promotion> {
        #[cfg(test)]
        crate::shard::PROMOTION_READS.with(|reads| reads.set(reads.get() + 1));
        self.shard(list.shard_index).promotions.get(list.number)
    }

    pub(super) fn entries_on(&self, list: ListRef) -> Option<&'a WaitingEntries> {
        self.shard(list.shard_index).waiting.get(list.number)
    }

    pub(super) fn list_of(&self, id: &PromotionId) -> Option<ListRef> {
        let shard_index = self.shard_index_of(id);
        let number = self.shard(shard_index).promotion_number(id)?;
        Some(ListRef {
            shard_index,
            number,
        })
    }

    /// The units that are available to a list now. `None` if the list is not on sale. Also `None`
    /// if the list is not strict and every entry needs more units than are available.
    fn free_for(
        &self,
        promotion: &Promotion,
        entries: &WaitingEntries,
        kept: &KeptUnits,
        now: UnixMs,
    ) -> Option<u32> {
        let list = promotion.terms.waiting_list?;
        let own = promotion.free_units(kept, now)?;
        let free = own.min(self.free_in_pools(&promotion.terms.pools, kept, now)?);
        (list.strict || entries.tree.has_fit(free)).then_some(free)
    }

    /// The lowest number of free units among these pools. `None` if one of them is not on sale.
    pub(super) fn free_in_pools(
        &self,
        pools: &[PromotionId],
        kept: &KeptUnits,
        now: UnixMs,
    ) -> Option<u32> {
        pools.iter().try_fold(u32::MAX, |least, id| {
            Some(least.min(self.shard_of(id).promotion(id)?.free_units(kept, now)?))
        })
    }

    /// The ticket for a grab that joins a waiting list. A *source* is the promotion or one of its
    /// pools. The grab is rejected in three cases:
    ///
    /// - The list is strict, and the grab exceeds the total stock of a source that is not sold out.
    /// - The pin already has an entry, and the limits of a source ignore waiting orders.
    /// - The list is full.
    pub(crate) fn next_ticket(
        &self,
        shard: &'a Shard,
        number: u32,
        grab: &Grab,
        now: UnixMs,
    ) -> Result<Ticket, Rejection> {
        let promotion @ Promotion { id, terms, .. } = shard.promotion_at(number);
        let pools = terms.pools.iter();
        let pools = pools.filter_map(|pool| self.shard_of(pool).promotion(pool));
        let mut sources = [promotion].into_iter().chain(pools);
        let is_too_small = |Promotion { counters, .. }: &&Promotion| {
            let offered = counters.original.saturating_add_signed(counters.added);
            counters.remaining > 0 && offered < grab.items[0].quantity.into()
        };
        if promotion.has_strict_list()
            && let Some(source) = sources.clone().find(is_too_small)
        {
            let remaining = source.counters.remaining;
            return reject(Code::SoldOut { remaining }, Some(&source.id));
        }
        if sources.any(|source| source.terms.limits.ignores_waiting)
            && let Some(usage) =
                (shard.pins).entry(&shard.hasher, &shard.texts, number, grab.pin.as_bytes())
            && let basis @ Basis::Holders(_) = shard.holders_at(shard.waiting.entries_of_pin(usage))
        {
            let rejection = Rejection::new(Code::PinLimit, Some(id.clone()));
            return Err(Rejection { basis, ..rejection });
        }
        if shard.waiting.len_of(number) >= terms.waiting_list.map_or(0, |list| list.max) {
            return reject(Code::WaitingListFull, Some(id));
        }
        if terms.pending_draw().is_some_and(|draw| now < draw.at) {
            return Ok(Ticket::DRAW);
        }
        Ok(Ticket::next(self.last_competing_ticket(promotion), now))
    }

    /// The lists that have entries, in order, starting at `from`.
    pub(crate) fn lists(&self, from: ListRef) -> impl Iterator<Item = ListRef> {
        let shards = self.included_shards().skip(from.shard_index.index());
        shards.flat_map(move |(shard_index, shard)| {
            let first = if shard_index == from.shard_index {
                from.number
            } else {
                0
            };
            let numbers = shard.waiting.promotions(first);
            numbers.map(move |number| ListRef {
                shard_index,
                number,
            })
        })
    }

    /// The start time of a promotion, if that is after `now`. Entries can wait for such a promotion
    /// only after a clock was set back.
    pub(crate) fn future_start(&self, list: ListRef, now: UnixMs) -> Option<UnixMs> {
        self.promotion_of(list)?
            .terms
            .starts_at
            .filter(|start| now < *start)
    }

    /// The promotions from which a list takes units: the list's promotion and all its pools.
    pub(crate) fn sources_of(
        &self,
        list: ListRef,
    ) -> impl Iterator<Item = &'a PromotionId> + use<'a> {
        let promotion = self.shard(list.shard_index).promotion_at(list.number);
        promotion.sources()
    }

    /// A list's first entry for which enough units are free. For a strict list, this is the first
    /// entry, even if too few units are free.
    pub(crate) fn next_entry(
        &self,
        list: ListRef,
        kept: &KeptUnits,
        now: UnixMs,
    ) -> Option<NextEntry> {
        let (entries, promotion) = (self.entries_on(list)?, self.promotion_of(list)?);
        let free = self.free_for(promotion, entries, kept, now)?;
        let units_max = if promotion.has_strict_list() {
            u32::MAX
        } else {
            free
        };
        let key = entries.tree.first_fit(units_max)?;
        Some(NextEntry {
            age: Age::of(key, promotion),
            list,
            slot: key.slot,
        })
    }

    /// If the first entry of a strict list needs more units than are free, returns the free units.
    /// They are reserved for that entry.
    pub(crate) fn units_to_keep(
        &self,
        entry: NextEntry,
        kept: &KeptUnits,
        now: UnixMs,
    ) -> Option<u32> {
        let (shard, number) = (self.shard(entry.list.shard_index), entry.list.number);
        let promotion = Some(shard.promotion_at(number)).filter(|list| list.has_strict_list())?;
        let free = self.free_for(promotion, shard.waiting.get(number)?, kept, now)?;
        (free < shard.orders.get(entry.slot).line.quantity).then_some(free)
    }

    /// The records that grant a waiting order its units, at current prices. If the grant would
    /// exceed a limit, the records close the order as `NotServed` instead.
    pub(crate) fn serving_records(&self, entry: NextEntry, now: UnixMs) -> Records {
        let (shard_index, slot) = (entry.list.shard_index, entry.slot);
        let sub_orders = self.sub_orders_of(SubOrderRef { shard_index, slot });
        let is_over = |part: &SubOrderRef| {
            self.shard(part.shard_index)
                .is_entry_over_limit(part.slot, now)
        };
        if sub_orders.iter().any(is_over) {
            return self.close_sub_orders(&sub_orders, NOT_SERVED, now);
        }
        let terms = &self
            .shard(shard_index)
            .promotion_at(entry.list.number)
            .terms;
        let offer_ms = terms.waiting_list.and_then(|list| list.payment_timeout_ms);
        let pay_by = now.plus_ms(offer_ms.unwrap_or(terms.payment_timeout_ms));
        let units = self.shard(shard_index).orders.get(slot).line.quantity;
        let is_shrunk = self.shard(shard_index).as_granted.get(slot).is_some();
        let grant = |item: &mut GrantedItem| {
            let promotion = self
                .shard_of(&item.promotion_id)
                .promotion(&item.promotion_id);
            let remaining = promotion.map_or(0, |promotion| promotion.counters.remaining);
            item.remaining = remaining.saturating_sub(u64::from(units));
        };
        let record = |sub_order: &SubOrderRef| {
            let shard = self.shard(sub_order.shard_index);
            let before = shard.order_at(sub_order.slot);
            let mut after = before.clone();
            after.state = OrderState::Held;
            (after.granted_at, after.pay_by) = (now, pay_by);
            after.items.iter_mut().for_each(grant);
            if let Some(requested) = &mut after.as_granted {
                requested.items.iter_mut().for_each(grant);
            }
            if let Some(cart) = &mut after.cart {
                cart.tentative_until = now;
                if let CartRole::First { items, .. } = &mut cart.role {
                    items.iter_mut().for_each(grant);
                }
            }
            let prices = after
                .all_items()
                .iter()
                .map(|item| shard.price_now(&item.promotion_id));
            after.prices = listed_prices(prices);
            if let Some(listing) = after
                .extras
                .as_mut()
                .and_then(|extras| extras.listing.as_mut())
            {
                (listing.served, listing.is_offer) = (true, offer_ms.is_some());
                listing.is_shrunk = is_shrunk;
            }
            let replaced = OrderReplaced {
                before: Some(before),
                after,
                sub_orders: sub_orders.len() as u8,
                at: now,
            };
            (
                sub_order.shard_index,
                FlowRecord::OrderReplaced(Box::new(replaced)),
            )
        };
        sub_orders.iter().map(record).collect()
    }

    /// If a list can never be served, returns the records that dismiss its first entry. A list can
    /// never be served if it was removed, or if its promotion or one of the pools is closed. For
    /// a closed pool, the entries of its members are dismissed too.
    pub(crate) fn dismissal_records(&self, list: ListRef, now: UnixMs) -> Option<Records> {
        let (shard_index, shard) = (list.shard_index, self.shard(list.shard_index));
        let promotion = shard.promotion_at(list.number);
        if promotion.closed.is_some()
            && let Some(member) = shard.waiting.members_of(list.number).next()
        {
            return self.dismissal_records(self.list_of(member)?, now);
        }
        let is_closed = |id: &PromotionId| {
            let source = self.shard_of(id).promotion(id);
            source.is_none_or(|source| source.closed.is_some())
        };
        let is_over = promotion.closed.is_some()
            || promotion.terms.pools.iter().any(is_closed)
            || promotion.terms.waiting_list.is_none();
        let entries = shard.waiting.get(list.number).filter(|_| is_over)?;
        let slot = entries.tree.first_fit(u32::MAX)?.slot;
        let sub_orders = self.sub_orders_of(SubOrderRef { shard_index, slot });
        Some(self.close_sub_orders(&sub_orders, NOT_SERVED, now))
    }
}

impl Shard {
    /// Whether a record would interrupt the dismissal of a list's entries. Restoring the list does
    /// that, and so does reopening its promotion or a pool. The remaining entries would then get
    /// units that should have gone to the dismissed entries. Such a record must wait until the list
    /// is empty.
    #[inline]
    pub(crate) fn interrupts_dismissal(&self, record: &FlowRecord) -> bool {
        match record {
            FlowRecord::PromotionReopened { changed, .. } => self
                .promotion_number(&changed.promotion_id)
                .is_some_and(|number| self.waiting.depends_on(number)),
            FlowRecord::PromotionChanged(changed) => self.restores_list_with_entries(changed),
            _ => false,
        }
    }

    fn restores_list_with_entries(&self, changed: &PromotionChanged) -> bool {
        let (Some(before), Some(after)) = (&changed.terms_before, &changed.terms_after) else {
            return false;
        };
        let number = self.promotion_number(&changed.promotion_id);
        before.waiting_list.is_none()
            && after.waiting_list.is_some()
            && number.is_some_and(|number| self.waiting.get(number).is_some())
    }
}
