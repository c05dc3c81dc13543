//! The rules for waiting lists: which entry is next, and the records that serve or dismiss it.
//!
//! Entries are served at the end of a batch, and a large release takes several batches. Until then
//! the entries *claim* the free units, so that no grab can take them.
//!
//! Invariants:
//! - A list's claim is at least the units that serving it now would take.
//! - When a list is removed or closed, all its entries are returned. That takes several batches
//!   too, and the change cannot be undone until they are done.

use super::checks::reject;
use super::close_order::Closing;
use super::shard_set::{Records, ShardSet};
use super::sub_orders::SubOrderRef;
use crate::command::{Code, Rejection};
use crate::ids::{PromotionId, ShardIndex, UnixMs};
use crate::order::{CartRole, GrantedItem, OrderState, ReturnReason, listed_prices};
use crate::promotion::{Promotion, PromotionState};
use crate::record::{FlowRecord, OrderReplaced, PromotionChanged};
use crate::shard::Shard;
use crate::shard::state::entry_tree::EntryKey;
use crate::shard::state::waiting_lists::WaitingEntries;
use crate::waiting_list::Ticket;

/// Identifies a promotion that has waiting entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ListRef {
    shard_index: ShardIndex,
    number: u32,
}

/// The first entry of a list that fits. Older entries compare as less.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NextEntry {
    /// Its ticket. All entries of a draw count as having joined at the time of the draw.
    joined: Ticket,
    rank: [u64; 2],
    pub(crate) list: ListRef,
    slot: u32,
}

/// Whether a promotion would grant units now, if it had them.
fn is_selling(promotion: &Promotion, now: UnixMs) -> bool {
    let state = promotion.state(now);
    matches!(state, PromotionState::Active | PromotionState::SoldOut)
        && promotion.terms.pending_draw().is_none()
}

impl<'a> ShardSet<'a> {
    /// Checks that a promotion has these units, besides those that waiting entries claim.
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
            let free = self.free_for(promotion, entries, now)?;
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

    /// The units that a list can be given now. `None` if no entry can be served.
    fn free_for(
        &self,
        promotion: &Promotion,
        entries: &WaitingEntries,
        now: UnixMs,
    ) -> Option<u32> {
        let free = |promotion: &Promotion| {
            let remaining = u32::try_from(promotion.counters.remaining).unwrap_or(u32::MAX);
            (entries.tree.has_fit(remaining) && is_selling(promotion, now)).then_some(remaining)
        };
        let own = free(promotion).filter(|_| promotion.terms.waiting_list.is_some())?;
        promotion.terms.pools.iter().try_fold(own, |least, id| {
            Some(least.min(free(self.shard_of(id).promotion(id)?)?))
        })
    }

    /// The ticket of a new entry of a promotion. Rejects the entry if the list is full.
    pub(crate) fn next_ticket(
        &self,
        shard: &'a Shard,
        number: u32,
        now: UnixMs,
    ) -> Result<Ticket, Rejection> {
        let Promotion { id, terms, .. } = shard.promotion_at(number);
        if shard.waiting.len_of(number) >= terms.waiting_list.map_or(0, |list| list.max) {
            return reject(Code::WaitingListFull, Some(id));
        }
        if terms.pending_draw().is_some_and(|draw| now < draw.at) {
            return Ok(Ticket::DRAW);
        }
        let last_on = |shard: &'a Shard, number: u32| {
            let lists = self.lists_on(shard, number);
            let last = lists.filter_map(|(_, entries)| entries.tree.last());
            last.map(EntryKey::ticket).max()
        };
        let of_pools = terms.pools.iter().filter_map(|id| {
            let shard = self.shard_of(id);
            last_on(shard, shard.promotion_number(id)?)
        });
        let last = of_pools.max().max(last_on(shard, number));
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

    /// The promotions from which a list takes units: its own and its pools.
    pub(crate) fn sources_of(
        &self,
        list: ListRef,
    ) -> impl Iterator<Item = &'a PromotionId> + use<'a> {
        let promotion = self.shard(list.shard_index).promotion_at(list.number);
        promotion.terms.pools.iter().chain([&promotion.id])
    }

    /// The first entry of a list that can be served now.
    pub(crate) fn next_entry(&self, list: ListRef, now: UnixMs) -> Option<NextEntry> {
        let shard = self.shard(list.shard_index);
        let (promotion, entries) = (
            shard.promotion_at(list.number),
            shard.waiting.get(list.number)?,
        );
        let key = entries
            .tree
            .first_fit(self.free_for(promotion, entries, now)?)?;
        let joined = match (key.ticket(), promotion.terms.draw) {
            (Ticket::DRAW, Some(draw)) => Ticket::first_at(draw.at),
            (ticket, _) => ticket,
        };
        Some(NextEntry {
            joined,
            rank: key.rank,
            list,
            slot: key.slot,
        })
    }

    /// The records that grant a waiting order its units, at today's prices.
    pub(crate) fn serving_records(&self, entry: NextEntry, now: UnixMs) -> Records {
        let (shard_index, slot) = (entry.list.shard_index, entry.slot);
        let terms = &self
            .shard(shard_index)
            .promotion_at(entry.list.number)
            .terms;
        let sub_orders = self.sub_orders_of(SubOrderRef { shard_index, slot });
        let grant = |item: &mut GrantedItem| {
            let promotion = self
                .shard_of(&item.promotion_id)
                .promotion(&item.promotion_id);
            let remaining = promotion.map_or(0, |promotion| promotion.counters.remaining);
            item.remaining = remaining.saturating_sub(u64::from(item.quantity));
        };
        let record = |sub_order: &SubOrderRef| {
            let shard = self.shard(sub_order.shard_index);
            let before = shard.order_at(sub_order.slot);
            let mut after = before.clone();
            after.state = OrderState::Held;
            (after.granted_at, after.pay_by) = (now, now.plus_ms(terms.payment_timeout_ms));
            after.items.iter_mut().for_each(grant);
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
                listing.served = true;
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

    /// The records that return the first entry of a list that can never be served: its promotion
    /// or one of its pools is closed, or the list was removed. `None` for any other list.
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
        let not_served = Closing::Returned(ReturnReason::NotServed);
        Some(self.close_sub_orders(&sub_orders, not_served, now))
    }
}

impl Shard {
    /// Whether a record would stop the dismissal of a list half-way, by restoring the list or by
    /// reopening its promotion or a pool. The back of the list would then get the units of its
    /// front. Such a record must wait until the list is empty.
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
