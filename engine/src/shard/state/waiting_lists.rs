//! The waiting orders of a shard, indexed by promotion.
//!
//! The entries of a draw are sorted by their random rank as they are inserted. So the draw itself
//! only reveals the ranking, and takes constant time.
//!
//! Invariant: the index depends only on the waiting orders. A list exists while it has an entry.

use std::collections::{BTreeMap, BTreeSet};

use super::entry_tree::{EntryKey, EntryTree};
use crate::ids::{PromotionId, UnixMs};
use crate::order::{CartRole, OrderState};
use crate::promotion::Promotion;
use crate::shard::Shard;
use crate::waiting_list::{Draw, Ticket};

/// `rank[0]` of an entry that is sorted by its ticket. Such entries sort after those of a draw.
const BY_TICKET: u64 = u64::MAX;

/// `rank[0]` of an entry that was moved to the front.
const MOVED: u64 = 0;

#[derive(Debug, Clone, Default)]
pub(crate) struct WaitingLists {
    /// By promotion number.
    lists: BTreeMap<u32, WaitingEntries>,
    /// By the number of a pool on this shard: the pool's members that have waiting entries, and how
    /// many entries each has.
    members: BTreeMap<u32, BTreeMap<PromotionId, u32>>,
    /// One pair for each waiting entry: the slot of its pin's usage, and its order slot.
    by_pin: BTreeSet<(u32, u32)>,
    /// Every line that an entry has for a pool: the pool's number, and the sub-order's slot.
    pool_lines: BTreeSet<(u32, u32)>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct WaitingEntries {
    pub(crate) tree: EntryTree,
    /// The units that all entries wait for.
    pub(crate) units: u64,
}

/// The sort key that orders the entries of different lists. Older entries sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Age {
    /// The entry's ticket. Entries of a draw count as having joined at the time of the draw.
    /// Entries moved to the front count as older than all others.
    joined: Ticket,
    rank: [u64; 2],
}

impl Age {
    pub(crate) fn of(key: EntryKey, promotion: &Promotion) -> Self {
        let joined = match (key.ticket(), promotion.terms.draw) {
            (ticket, _) if ticket.is_moved() => Ticket(0),
            (Ticket::DRAW, Some(draw)) => Ticket::first_at(draw.at).max(Ticket(1)),
            (ticket, _) => ticket,
        };
        let rank = key.rank;
        Age { joined, rank }
    }

    /// A shorter key in the same order, for a queue of candidates.
    pub(crate) fn queue_rank(self) -> [u64; 2] {
        // Moved entries differ in the second word of their rank, and those of a draw in the first.
        let ([MOVED, rank] | [rank, _]) = self.rank;
        [self.joined.0, rank]
    }
}

impl WaitingEntries {
    /// The first entry and its age. `None` while a draw is pending.
    pub(crate) fn first_entry(&self, promotion: &Promotion) -> Option<(Age, EntryKey)> {
        let key = self.tree.first_fit(u32::MAX)?;
        let is_known = promotion.terms.pending_draw().is_none();
        is_known.then(|| (Age::of(key, promotion), key))
    }

    /// The ticket that a new entry must exceed.
    pub(crate) fn last_ticket(&self) -> Ticket {
        let last = self.tree.last().map(EntryKey::ticket);
        last.filter(|ticket| !ticket.is_moved())
            .unwrap_or(Ticket::DRAW)
    }
}

impl WaitingLists {
    /// Whether no waiting order has a line on this shard.
    pub(crate) fn is_empty(&self) -> bool {
        self.lists.is_empty() && self.members.is_empty()
    }

    /// Whether a waiting order has a line for a pool on this shard.
    pub(crate) fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    pub(crate) fn get(&self, promotion: u32) -> Option<&WaitingEntries> {
        self.lists.get(&promotion)
    }

    /// Whether an entry waits for units of this promotion, on its own list or on a member's list.
    pub(crate) fn depends_on(&self, promotion: u32) -> bool {
        self.lists.contains_key(&promotion) || self.members.contains_key(&promotion)
    }

    pub(crate) fn entry_count(&self) -> usize {
        self.by_pin.len()
    }

    /// The number of a promotion's entries.
    pub(crate) fn len_of(&self, promotion: u32) -> u32 {
        self.get(promotion).map_or(0, |entries| entries.tree.len())
    }

    /// The slots of a pin's entries on one list, given the slot of its usage.
    pub(crate) fn entries_of_pin(&self, pin: u32) -> impl Iterator<Item = u32> {
        let entries = self.by_pin.range((pin, 0)..=(pin, u32::MAX));
        entries.map(|(_, slot)| *slot)
    }

    /// The slots of the waiting sub-orders that have a line of this promotion.
    pub(crate) fn slots_with(&self, promotion: u32) -> impl Iterator<Item = u32> {
        let own = self
            .get(promotion)
            .into_iter()
            .flat_map(|entries| entries.tree.keys());
        let pooled = self
            .pool_lines
            .range((promotion, 0)..=(promotion, u32::MAX));
        own.map(|key| key.slot).chain(pooled.map(|(_, slot)| *slot))
    }

    pub(crate) fn pool_line_count(&self) -> usize {
        self.pool_lines.len()
    }

    /// The promotions that have entries, starting at the number `from`.
    pub(crate) fn promotions(&self, from: u32) -> impl Iterator<Item = u32> {
        self.lists.range(from..).map(|(number, _)| *number)
    }

    /// The members of a pool that have entries.
    pub(crate) fn members_of(&self, pool: u32) -> impl Iterator<Item = &PromotionId> {
        self.members.get(&pool).into_iter().flat_map(BTreeMap::keys)
    }

    fn count_member(&mut self, pool: u32, member: &PromotionId, slot: u32, add: bool) {
        if add {
            self.pool_lines.insert((pool, slot));
        } else {
            self.pool_lines.remove(&(pool, slot));
        }
        let members = self.members.entry(pool).or_default();
        let entries = members.entry(member.clone()).or_default();
        *entries = if add { *entries + 1 } else { *entries - 1 };
        if *entries == 0 {
            members.remove(member);
        }
        if members.is_empty() {
            self.members.remove(&pool);
        }
    }
}

impl EntryKey {
    pub(crate) fn ticket(self) -> Ticket {
        match self.rank {
            [BY_TICKET, ticket] => Ticket(ticket),
            [MOVED, inverted] => Ticket(!inverted),
            _ => Ticket::DRAW,
        }
    }
}

impl Shard {
    /// Adds a waiting sub-order to the index, or removes it. The first line of the first sub-order
    /// is the requested item. All other lines belong to that item's pools.
    pub(crate) fn index_waiting(&mut self, slot: u32, ticket: Ticket, add: bool) {
        let order = *self.orders.get(slot);
        let item = order.line;
        let other_shard_of = match self.cart(slot).map(|cart| &cart.role) {
            Some(CartRole::Other { first_promotion }) => Some(first_promotion.clone()),
            _ => None,
        };
        let is_first = other_shard_of.is_none();
        if is_first {
            self.mark_dirty(item.promotion);
            let key = self.entry_key(slot, ticket);
            let entries = self.waiting.lists.entry(item.promotion).or_default();
            if add {
                entries.tree.insert(key, item.quantity);
                entries.units += u64::from(item.quantity);
                self.waiting.by_pin.insert((item.pin, slot));
            } else {
                entries.tree.remove(key);
                entries.units -= u64::from(item.quantity);
                self.waiting.by_pin.remove(&(item.pin, slot));
            }
            if entries.tree.len() == 0 {
                self.waiting.lists.remove(&item.promotion);
            }
            self.index_member_list(item.promotion);
        }
        if !is_first || order.has_more_lines() {
            let member =
                other_shard_of.unwrap_or_else(|| self.promotion_at(item.promotion).id.clone());
            let pools: Vec<_> = self.lines(slot).skip(usize::from(is_first)).collect();
            for pool in pools {
                self.waiting
                    .count_member(pool.promotion, &member, slot, add);
            }
        }
    }

    /// The position of an order on its waiting list. `slot` is its first sub-order. `None` if the
    /// order is not waiting, or if the draw is pending.
    pub(crate) fn position_at(&self, slot: u32) -> Option<u32> {
        let order = self.orders.get(slot);
        let OrderState::Waiting { ticket } = order.state() else {
            return None;
        };
        let number = order.line.promotion;
        let is_known = self.promotion_at(number).terms.pending_draw().is_none();
        let entries = self.waiting.get(number).filter(|_| is_known)?;
        Some(entries.tree.position(self.entry_key(slot, ticket)))
    }

    fn entry_key(&self, slot: u32, ticket: Ticket) -> EntryKey {
        if ticket != Ticket::DRAW {
            let rank = if ticket.is_moved() {
                [MOVED, !ticket.0]
            } else {
                [BY_TICKET, ticket.0]
            };
            return EntryKey { rank, slot };
        }
        let order = self.orders.get(slot);
        // The draw can be missing only if the state was rebuilt from SQL tables that were edited.
        let draw = self.promotion_at(order.line.promotion).terms.draw;
        let draw = draw.unwrap_or(Draw::new(UnixMs(0), [0; 32]));
        let hash = draw.rank(self.texts.get(order.id));
        let (words, _) = hash.as_chunks();
        let [high, low] = [words[0], words[1]].map(u64::from_be_bytes);
        let rank = [high.clamp(MOVED + 1, BY_TICKET - 1), low];
        EntryKey { rank, slot }
    }
}
