//! The rules for waiting lists: which entry is next, and the records that serve or dismiss it.
//!
//! Entries are served at the end of a batch. If many units are released at once, serving takes
//! several batches. Meanwhile the entries *claim* the free units, so that no grab can take them. A
//! strict list claims the free units even if they are too few for its first entry.
//!
//! Invariants:
//! - A list claims at least as many units as it would get if it were served now.
//! - When a list is removed or closed, all its entries are dismissed. That can also take several
//!   batches. The list cannot be restored or reopened until it is empty.

use std::collections::{BTreeMap, BTreeSet};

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
use crate::shard::state::entry_tree::EntryKey;
use crate::shard::state::waiting_lists::WaitingEntries;
use crate::waiting_list::Ticket;

const NOT_SERVED: Closing = Closing::Returned(ReturnReason::NotServed);

/// Identifies a promotion and its waiting list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ListRef {
    shard_index: ShardIndex,
    number: u32,
}

/// By promotion: the free units that are kept for the first entries of strict lists.
pub(crate) type KeptUnits = BTreeMap<PromotionId, u32>;

/// The next entry to serve on a waiting list. Older entries sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NextEntry {
    /// The entry's ticket, adjusted for comparison across lists. Entries of a draw count as having
    /// joined at the time of the draw. Entries moved to the front count as older than all others.
    joined: Ticket,
    rank: [u64; 2],
    pub(crate) list: ListRef,
    slot: u32,
}

/// The sort key that orders the entries of different lists. See [`NextEntry::joined`].
pub(super) fn age_of(key: EntryKey, promotion: &Promotion) -> (Ticket, [u64; 2]) {
    let joined = match (key.ticket(), promotion.terms.draw) {
        (ticket, _) if ticket.is_moved() => Ticket(0),
        (Ticket::DRAW, Some(draw)) => Ticket::first_at(draw.at),
        (ticket, _) => ticket,
    };
    (joined, key.rank)
}

fn is_strict(promotion: &Promotion) -> bool {
    promotion.terms.waiting_list.is_some_and(|list| list.strict)
}

/// Whether a promotion would grant units now, assuming that it had stock.
fn is_selling(promotion: &Promotion, now: UnixMs) -> bool {
    let state = promotion.state(now);
    matches!(state, PromotionState::Active | PromotionState::SoldOut)
        && promotion.terms.pending_draw().is_none()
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
        if remaining >= u64::from(units) && !shard.waiting.is_empty() {
            remaining = remaining.saturating_sub(self.claimed(shard, number, now));
        }
        if remaining < u64::from(units) {
            return reject(Code::SoldOut { remaining }, Some(&promotion.id));
        }
        Ok(())
    }

    /// The units of a promotion that waiting entries could use now.
    fn claimed(&self, shard: &'a Shard, number: u32, now: UnixMs) -> u64 {
        let claim = |(promotion, entries): (&Promotion, &WaitingEntries)| {
            let free = self.free_for(promotion, entries, &KeptUnits::new(), now)?;
            Some(entries.units.min(u64::from(free)))
        };
        self.lists_on(shard, number).filter_map(claim).sum()
    }

    /// The lists that take units from a promotion: its own, and those of its members.
    fn lists_on(
        &self,
        shard: &'a Shard,
        number: u32,
    ) -> impl Iterator<Item = (&'a Promotion, &'a WaitingEntries)> {
        let members = shard.waiting.members_of(number).filter_map(|id| {
            let shard = self.shard_of(id);
            Some((shard, shard.promotion_number(id)?))
        });
        let list = |(shard, number): (&'a Shard, u32)| {
            Some((shard.promotion_at(number), shard.waiting.get(number)?))
        };
        members.chain([(shard, number)]).filter_map(list)
    }

    /// The lists that compete for the units of a promotion or its pools. There may be duplicates.
    pub(super) fn competing_lists(
        &self,
        promotion: &'a Promotion,
    ) -> impl Iterator<Item = (&'a Promotion, &'a WaitingEntries)> {
        let sources = promotion.terms.pools.iter().chain([&promotion.id]);
        let sources = sources.filter_map(|id| self.list_of(id));
        sources.flat_map(|source| self.lists_on(self.shard(source.shard_index), source.number))
    }

    fn list_of(&self, id: &PromotionId) -> Option<ListRef> {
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
        let free = |source: &Promotion| {
            let remaining = u32::try_from(source.counters.remaining).unwrap_or(u32::MAX);
            let free = remaining - kept.get(&source.id).unwrap_or(&0);
            let is_of_use = is_strict(promotion) || entries.tree.has_fit(free);
            (is_of_use && is_selling(source, now)).then_some(free)
        };
        let own = free(promotion).filter(|_| promotion.terms.waiting_list.is_some())?;
        promotion.terms.pools.iter().try_fold(own, |least, id| {
            Some(least.min(free(self.shard_of(id).promotion(id)?)?))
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
        if is_strict(promotion)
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
        let lists = self.competing_lists(promotion);
        let last = lists.filter_map(|(_, entries)| entries.tree.last().map(EntryKey::ticket));
        let last = last.filter(|ticket| !ticket.is_moved()).max();
        Ok(Ticket::next(last.unwrap_or(Ticket::DRAW), now))
    }

    /// All lists that have entries.
    pub(crate) fn lists(&self) -> impl Iterator<Item = ListRef> {
        self.shard_indexes().flat_map(|shard_index| {
            let numbers = self.shard(shard_index).waiting.promotions();
            numbers.map(move |number| ListRef {
                shard_index,
                number,
            })
        })
    }

    /// The lists that this batch must visit. These are the lists in `open`, the lists of the
    /// promotions that the batch changed, and all lists connected to either through pools.
    pub(crate) fn changed_lists(&self, mut open: Vec<ListRef>) -> Vec<ListRef> {
        let shards = || self.shard_indexes().map(|index| (index, self.shard(index)));
        if shards().all(|(_, shard)| shard.waiting.is_empty()) {
            return Vec::new();
        }
        for (shard_index, shard) in shards() {
            let changed = shard.dirty.iter();
            open.extend(changed.map(|&(number, _)| ListRef {
                shard_index,
                number,
            }));
        }
        let mut seen = BTreeSet::new();
        while let Some(list) = open.pop() {
            let shard = self.shard(list.shard_index);
            if let Some(Promotion { terms, .. }) = shard.promotions.get(list.number)
                && (shard.waiting.depends_on(list.number) || !terms.pools.is_empty())
                && seen.insert(list)
            {
                let tied = terms
                    .pools
                    .iter()
                    .chain(shard.waiting.members_of(list.number));
                open.extend(tied.filter_map(|id| self.list_of(id)));
            }
        }
        let has_entries =
            |list: &ListRef| self.shard(list.shard_index).waiting.len_of(list.number) > 0;
        seen.into_iter().filter(has_entries).collect()
    }

    /// Whether a list's promotion or one of its pools has not started yet. A list can have entries
    /// in that state only after a clock was set back.
    pub(crate) fn awaits_start(&self, list: ListRef, now: UnixMs) -> bool {
        let sources = self.sources_of(list);
        let mut sources = sources.filter_map(|id| self.shard_of(id).promotion(id));
        sources.any(|source| source.state(now) == PromotionState::Scheduled)
    }

    /// The promotions from which a list takes units: the list's promotion and all its pools.
    pub(crate) fn sources_of(
        &self,
        list: ListRef,
    ) -> impl Iterator<Item = &'a PromotionId> + use<'a> {
        let promotion = self.shard(list.shard_index).promotion_at(list.number);
        promotion.terms.pools.iter().chain([&promotion.id])
    }

    /// A list's first entry for which enough units are free. For a strict list, this is the first
    /// entry, even if too few units are free.
    pub(crate) fn next_entry(
        &self,
        list: ListRef,
        kept: &KeptUnits,
        now: UnixMs,
    ) -> Option<NextEntry> {
        let shard = self.shard(list.shard_index);
        let (promotion, entries) = (
            shard.promotion_at(list.number),
            shard.waiting.get(list.number)?,
        );
        let free = self.free_for(promotion, entries, kept, now)?;
        let units_max = if is_strict(promotion) { u32::MAX } else { free };
        let key = entries.tree.first_fit(units_max)?;
        let (joined, rank) = age_of(key, promotion);
        Some(NextEntry {
            joined,
            rank,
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
        let promotion = Some(shard.promotion_at(number)).filter(|list| is_strict(list))?;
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
    /// never be served if it was removed, or if its promotion or one of the pools is closed.
    pub(crate) fn dismissal_records(&self, list: ListRef, now: UnixMs) -> Option<Records> {
        let (shard_index, shard) = (list.shard_index, self.shard(list.shard_index));
        let promotion = shard.promotion_at(list.number);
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
