//! The waiting orders of a shard, indexed by promotion, by pin and by pool.
//!
//! The orders of a draw are sorted by their random rank as they are inserted. So the draw itself
//! only reveals the ranking, and takes constant time.
//!
//! Invariant: the index depends only on the waiting orders. A list exists while it has an order.

use std::collections::{BTreeMap, BTreeSet};

use super::member_lists::{MemberLists, PoolLists};
use super::numbers::{OrderSlot, PromotionNumber, UsageSlot};
use super::orders::Line;
use super::rank_tree::{RankKey, RankTree};
use super::size::map_bytes;
use crate::ids::{PromotionId, UnixMs};
use crate::model::promotion::Promotion;
use crate::model::waiting_list::{Draw, Ticket};

/// `rank[0]` of an order that is sorted by its ticket. Such orders sort after those of a draw.
const BY_TICKET: u64 = u64::MAX;

/// `rank[0]` of an order that was moved to the front.
const MOVED: u64 = 0;

#[derive(Debug, Clone, Default)]
pub(crate) struct WaitingLists {
    /// By promotion number.
    lists: BTreeMap<PromotionNumber, WaitingOrders>,
    /// By the number of a pool on this shard: the pool's members that have waiting orders, and how
    /// many orders each has.
    members: BTreeMap<PromotionNumber, BTreeMap<PromotionId, u32>>,
    /// One pair for each waiting order: the slot of its pin's usage, and its order slot.
    by_pin: BTreeSet<(UsageSlot, OrderSlot)>,
    /// Every line that a waiting order has for a pool: the pool's number, and the sub-order's slot.
    pool_lines: BTreeSet<(PromotionNumber, OrderSlot)>,
    /// The lists of this shard's pool members, by pool.
    member_lists: MemberLists,
}

/// A waiting order on its first shard.
#[derive(Clone, Copy)]
pub(crate) struct WaitingOrder<'a> {
    pub(crate) slot: OrderSlot,
    pub(crate) order_id: &'a [u8],
    pub(crate) ticket: Ticket,
    /// The requested item.
    pub(crate) item: Line,
    /// The promotion of that item.
    pub(crate) promotion: &'a Promotion,
}

impl WaitingOrder<'_> {
    fn key(&self) -> RankKey {
        let rank = match self.ticket {
            Ticket::DRAW => self.rank_in_draw(),
            ticket if ticket.is_moved() => [MOVED, !ticket.0],
            ticket => [BY_TICKET, ticket.0],
        };
        RankKey { rank, slot: self.slot }
    }

    fn rank_in_draw(&self) -> [u64; 2] {
        // The draw can be missing only if the state was rebuilt from SQL tables that were edited.
        let draw = self.promotion.terms.draw.unwrap_or(Draw::new(UnixMs(0), [0; 32]));
        let hash = draw.rank(self.order_id);
        let (words, _) = hash.as_chunks();
        let [high, low] = [words[0], words[1]].map(u64::from_be_bytes);
        [high.clamp(MOVED + 1, BY_TICKET - 1), low]
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct WaitingOrders {
    pub(crate) tree: RankTree,
    /// The units that all orders wait for.
    pub(crate) units: u64,
}

/// The sort key for the orders of different lists. Older orders sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Age {
    /// The order's ticket. Orders of a draw count as having joined at the time of the draw.
    /// Orders moved to the front count as older than all others.
    joined: Ticket,
    rank: [u64; 2],
}

impl Age {
    pub(crate) fn of(key: RankKey, promotion: &Promotion) -> Self {
        let joined = match (key.ticket(), promotion.terms.draw) {
            (ticket, _) if ticket.is_moved() => Ticket(0),
            (Ticket::DRAW, Some(draw)) => Ticket::first_at(draw.at).max(Ticket(1)),
            (ticket, _) => ticket,
        };
        Age { joined, rank: key.rank }
    }

    /// A shorter key in the same order, for a queue of candidates.
    pub(crate) fn queue_rank(self) -> [u64; 2] {
        // Moved orders differ in the second word of their rank, and those of a draw in the first.
        let ([MOVED, rank] | [rank, _]) = self.rank;
        [self.joined.0, rank]
    }
}

impl WaitingOrders {
    /// The first order and its age. `None` while a draw is pending.
    pub(crate) fn first_order(&self, promotion: &Promotion) -> Option<(Age, RankKey)> {
        let key = self.tree.first_fit(u32::MAX)?;
        let is_known = promotion.terms.pending_draw().is_none();
        is_known.then(|| (Age::of(key, promotion), key))
    }

    /// The ticket that a new order must exceed.
    pub(crate) fn last_ticket(&self) -> Ticket {
        self.tree
            .last()
            .map(RankKey::ticket)
            .filter(|ticket| !ticket.is_moved())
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

    pub(crate) fn get(&self, promotion: PromotionNumber) -> Option<&WaitingOrders> {
        self.lists.get(&promotion)
    }

    /// Whether an order waits for units of this promotion, on its own list or on a member's list.
    pub(crate) fn depends_on(&self, promotion: PromotionNumber) -> bool {
        self.lists.contains_key(&promotion) || self.members.contains_key(&promotion)
    }

    /// The number of a promotion's waiting orders.
    pub(crate) fn len_of(&self, promotion: PromotionNumber) -> u32 {
        self.get(promotion).map_or(0, |orders| orders.tree.len())
    }

    /// The slots of a pin's orders on one list, given the slot of its usage.
    pub(crate) fn orders_of_pin(&self, pin: UsageSlot) -> impl Iterator<Item = OrderSlot> {
        self.by_pin.range((pin, OrderSlot::MIN)..=(pin, OrderSlot::MAX)).map(|(_, slot)| *slot)
    }

    /// The slots of the waiting sub-orders that have a line of this promotion.
    pub(crate) fn slots_with(&self, promotion: PromotionNumber) -> impl Iterator<Item = OrderSlot> {
        let on_list = self.get(promotion).into_iter().flat_map(|orders| orders.tree.keys());
        let pooled =
            self.pool_lines.range((promotion, OrderSlot::MIN)..=(promotion, OrderSlot::MAX));
        on_list.map(|key| key.slot).chain(pooled.map(|(_, slot)| *slot))
    }

    /// The promotions that have waiting orders, starting at the number `from`.
    pub(crate) fn promotions(
        &self,
        from: PromotionNumber,
    ) -> impl Iterator<Item = PromotionNumber> {
        self.lists.range(from..).map(|(number, _)| *number)
    }

    /// The members of a pool that have waiting orders.
    pub(crate) fn members_of(&self, pool: PromotionNumber) -> impl Iterator<Item = &PromotionId> {
        self.members.get(&pool).into_iter().flat_map(BTreeMap::keys)
    }

    /// The lists on this shard that take units from a pool.
    pub(crate) fn lists_of_pool(&self, pool: &PromotionId) -> Option<&PoolLists> {
        self.member_lists.of_pool(pool)
    }

    /// The position of an order on its list. `None` while the draw is pending.
    pub(crate) fn position(&self, order: &WaitingOrder<'_>) -> Option<u32> {
        if order.promotion.terms.pending_draw().is_some() {
            return None;
        }

        let orders = self.get(order.item.promotion)?;
        Some(orders.tree.position(order.key()))
    }

    /// The approximate memory of the lists.
    pub(crate) fn bytes(&self) -> usize {
        map_bytes::<(RankKey, u32, u32)>(self.by_pin.len())
            + map_bytes::<u32>(self.pool_lines.len())
            + self.member_lists.bytes()
    }

    /// Adds an order to its list, or removes it.
    pub(crate) fn index_order(&mut self, order: &WaitingOrder<'_>, add: bool) {
        let item = order.item;
        let orders = self.lists.entry(item.promotion).or_default();
        if add {
            orders.tree.insert(order.key(), item.quantity);
            orders.units += u64::from(item.quantity);
            self.by_pin.insert((item.pin, order.slot));
        } else {
            orders.tree.remove(order.key());
            orders.units -= u64::from(item.quantity);
            self.by_pin.remove(&(item.pin, order.slot));
        }

        if orders.tree.len() == 0 {
            self.lists.remove(&item.promotion);
        }
        self.index_member(item.promotion, order.promotion);
    }

    /// Updates the index by pool after a promotion or its list has changed.
    pub(crate) fn index_member(&mut self, number: PromotionNumber, promotion: &Promotion) {
        if !promotion.terms.pools.is_empty() {
            let orders = self.lists.get(&number);
            self.member_lists.update(number, promotion, orders);
        }
    }

    /// Adds the line that a member's waiting order has for a pool, or removes it.
    pub(crate) fn index_pool_line(
        &mut self,
        pool: PromotionNumber,
        member: &PromotionId,
        slot: OrderSlot,
        add: bool,
    ) {
        if add {
            self.pool_lines.insert((pool, slot));
        } else {
            self.pool_lines.remove(&(pool, slot));
        }

        let members = self.members.entry(pool).or_default();
        let orders = members.entry(member.clone()).or_default();
        *orders = if add { *orders + 1 } else { *orders - 1 };
        if *orders == 0 {
            members.remove(member);
        }
        if members.is_empty() {
            self.members.remove(&pool);
        }
    }
}

impl RankKey {
    pub(crate) fn ticket(self) -> Ticket {
        match self.rank {
            [BY_TICKET, ticket] => Ticket(ticket),
            [MOVED, inverted] => Ticket(!inverted),
            _ => Ticket::DRAW,
        }
    }
}
