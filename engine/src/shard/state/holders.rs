//! Tracks the orders of each pin and IP address, so that a rejection can list them and an erasure
//! can find them.
//!
//! The orders of each pin and address form a singly linked list (a *chain*), newest first. A new
//! order is added at the front without reading any other order, so grabs are not slowed down. To
//! remove an order, its predecessor must be searched, and that search is bounded:
//!
//! - A pin with many orders has several short chains, because an erasure needs all its orders.
//! - The chain of an address is truncated after its newest entries, if the order is not among them.
//!
//! Invariants:
//! - All orders in a chain have the same promotion and pin or address. No order appears twice.
//! - Every order is in a chain of its pin, and no such chain is longer than [`CHAIN_SCAN_MAX`].
//! - Every open order is in the newest chain of a head (see `usage`), or in `other_open_orders`.
//!   That set has no closed orders, except for some in the newest chain of a head.

use std::iter::{once, successors};

use smallvec::SmallVec;

use super::orders::{Line, NONE};
use super::usage::Usages;
use crate::command::Basis;
use crate::ids::OrderId;
use crate::shard::Shard;

/// The most orders that a rejection lists.
pub(crate) const LISTED_MAX: usize = 10;

/// The most chain entries that are scanned. It bounds the cost of purging one order.
const CHAIN_SCAN_MAX: usize = 32;

/// A pin gets a new chain once its newest one has this many orders. That is checked at least once
/// for this many additions, so no chain gets twice as long.
const CHAIN_SPLIT_ORDERS: usize = CHAIN_SCAN_MAX / 2;

/// Whether a link is an *end mark* instead of an order's slot. The first chain of a pin ends with
/// [`NONE`], and each later one with a lower number. So an end mark identifies its chain.
fn is_end(link: u32) -> bool {
    link > NONE / 2
}

/// Selects the chains of pins or the chains of IP addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UsageKind {
    Pin,
    Ip,
}

impl Line {
    /// The usage slot of the line's pin or IP address.
    fn usage(&self, kind: UsageKind) -> u32 {
        match kind {
            UsageKind::Pin => self.pin,
            UsageKind::Ip => self.ip,
        }
    }

    /// The order before this one in the chain.
    fn earlier(&mut self, kind: UsageKind) -> &mut u32 {
        match kind {
            UsageKind::Pin => &mut self.earlier_of_pin,
            UsageKind::Ip => &mut self.earlier_of_ip,
        }
    }
}

fn listed(order_ids: Vec<OrderId>) -> Basis {
    if order_ids.is_empty() {
        Basis::NoOrder
    } else {
        Basis::Holders(order_ids)
    }
}

impl Shard {
    /// Some of the orders that hold units of a promotion for the given pins or IP addresses. The
    /// orders of each pin or address are listed newest first.
    pub(crate) fn holders(
        &self,
        promotion: u32,
        usages: impl IntoIterator<Item = u32>,
        kind: UsageKind,
    ) -> Basis {
        let holds_units = |slot: &u32| {
            let line = self.line_of(*slot, promotion);
            line.quantity > 0 && self.counts(line, self.orders.get(*slot).state())
        };
        let slots = usages.into_iter();
        let slots = slots.flat_map(|usage| self.chained(usage, promotion, kind));
        self.holders_at(slots.take(CHAIN_SCAN_MAX).filter(holds_units))
    }

    /// The orders in the chains of a pin or an IP address, newest first.
    pub(crate) fn chained(
        &self,
        usage: u32,
        promotion: u32,
        kind: UsageKind,
    ) -> impl Iterator<Item = u32> {
        let older = (kind == UsageKind::Pin).then(|| self.older_fronts(usage));
        let fronts = once(self.usages(kind).latest(usage)).chain(older.into_iter().flatten());
        let links = fronts.flat_map(move |front| self.links(front, promotion, kind));
        links.filter(|link| !is_end(*link))
    }

    /// The fronts of a pin's older chains, newest first.
    fn older_fronts(&self, usage: u32) -> impl Iterator<Item = u32> {
        let chains = self.older_chains.range((usage, 0)..=(usage, NONE));
        chains.map(|(_, front)| *front)
    }

    /// All open orders of a head and its overflow entries, and at most one chain of closed orders.
    pub(crate) fn possibly_open(&self, head: u32) -> impl Iterator<Item = u32> {
        let promotion = self.pins.promotion(head);
        let newest = self.links(self.pins.latest(head), promotion, UsageKind::Pin);
        let others = self
            .other_open_orders
            .range([head, 0, 0]..=[head, NONE, NONE]);
        newest
            .filter(|link| !is_end(*link))
            .chain(others.rev().map(|[.., slot]| *slot))
    }

    /// Updates `other_open_orders` for an order that is new or has a new state.
    #[inline]
    pub(crate) fn index_open_order(&mut self, slot: u32) {
        if self.pins.has_overflow() || !self.older_chains.is_empty() {
            let usages: SmallVec<[u32; 4]> = self.lines(slot).map(|line| line.pin).collect();
            for usage in usages {
                self.index_open_line(usage, slot);
            }
        }
    }

    /// Updates `other_open_orders` for one line of an order. A line in the newest chain of a head
    /// is skipped, because an erasure reads that chain anyway.
    fn index_open_line(&mut self, usage: u32, slot: u32) {
        let key @ [head, ..] = self.open_order_key(usage, slot);
        let is_open = self.orders.get(slot).state().closed_at().is_none();
        // A new order meets the first condition, so a grab does not search `older_chains`.
        let is_in_newest_chain = || {
            is_open && self.pins.latest(usage) == slot || self.older_fronts(usage).next().is_none()
        };
        if head == usage && is_in_newest_chain() {
            return;
        }
        if is_open {
            self.other_open_orders.insert(key);
        } else {
            self.other_open_orders.remove(&key);
        }
    }

    fn open_order_key(&self, usage: u32, slot: u32) -> [u32; 3] {
        [self.pins.head_of(usage), usage, slot]
    }

    /// The rest of a chain from `link` on, including its end mark.
    fn links(&self, link: u32, promotion: u32, kind: UsageKind) -> impl Iterator<Item = u32> {
        successors(Some(link), move |link| {
            (!is_end(*link)).then(|| *self.line_of(*link, promotion).earlier(kind))
        })
    }

    /// The end mark of the pin's chain that has this link.
    fn end_mark(&self, link: u32, promotion: u32) -> u32 {
        let links = self.links(link, promotion, UsageKind::Pin);
        links.last().unwrap_or(link)
    }

    /// The first few distinct orders at these slots.
    pub(crate) fn holders_at(&self, slots: impl Iterator<Item = u32>) -> Basis {
        let mut distinct = Vec::new();
        for slot in slots {
            if distinct.len() == LISTED_MAX {
                break;
            }
            if !distinct.contains(&slot) {
                distinct.push(slot);
            }
        }
        listed(
            distinct
                .iter()
                .map(|slot| self.order_id_at(*slot))
                .collect(),
        )
    }

    /// Adds a line of the new order at `slot` to the front of its pin's and its address's chain.
    pub(crate) fn chain_new(&mut self, slot: u32, line: &mut Line) {
        line.earlier_of_pin = self.push_to_pin(slot, *line);
        line.earlier_of_ip = self.ips.set_latest(line.ip, slot);
    }

    /// Adds an order's line to the front of its pin's chain.
    pub(crate) fn chain_to_pin(&mut self, slot: u32, promotion: u32) {
        let earlier = self.push_to_pin(slot, self.line_of(slot, promotion));
        self.line_at(slot, promotion).earlier_of_pin = earlier;
        self.index_open_line(self.line_of(slot, promotion).pin, slot);
    }

    /// Makes an order the newest of its line's pin. Returns the link that the line must store.
    #[inline]
    fn push_to_pin(&mut self, slot: u32, line: Line) -> u32 {
        if self
            .pins
            .order_count(line.pin)
            .is_multiple_of(CHAIN_SPLIT_ORDERS)
        {
            self.split_long_chain(line.pin, line.promotion);
        }
        self.pins.set_latest(line.pin, slot)
    }

    /// Starts a new chain for a pin, if its newest one is long enough.
    #[cold]
    fn split_long_chain(&mut self, usage: u32, promotion: u32) {
        let front = self.pins.latest(usage);
        let mut links: Vec<u32> = self.links(front, promotion, UsageKind::Pin).collect();
        if let Some(end_mark) = links.pop().filter(|_| links.len() >= CHAIN_SPLIT_ORDERS) {
            self.older_chains.insert((usage, end_mark), front);
            self.pins.set_latest(usage, end_mark - 1);
            for slot in links {
                self.index_open_line(usage, slot);
            }
        }
    }

    /// Removes an order's line from the chain of its pin or IP address.
    pub(crate) fn unchain(&mut self, slot: u32, promotion: u32, kind: UsageKind) {
        let line = self.line_at(slot, promotion);
        let (usage, earlier) = (line.usage(kind), *line.earlier(kind));
        if kind == UsageKind::Pin {
            self.other_open_orders
                .remove(&self.open_order_key(usage, slot));
        }
        if kind == UsageKind::Pin
            && let chain = (usage, self.end_mark(earlier, promotion))
            && let Some(front) = self.older_chains.remove(&chain)
        {
            let front = self.unlink(front, slot, promotion, kind);
            if !is_end(front) {
                self.older_chains.insert(chain, front);
            }
            // The pin's count falls, so its next multiple may come too late for the newest chain.
            return self.split_long_chain(usage, promotion);
        }
        let front = self.unlink(self.usages(kind).latest(usage), slot, promotion, kind);
        self.usages_mut(kind).set_latest(usage, front);
    }

    /// Removes an order from the chain that starts at `front`. Returns the chain's new front.
    fn unlink(&mut self, front: u32, slot: u32, promotion: u32, kind: UsageKind) -> u32 {
        let earlier = *self.line_at(slot, promotion).earlier(kind);
        if front == slot {
            return earlier;
        }
        let mut at = front;
        for scanned in 1..=CHAIN_SCAN_MAX {
            if is_end(at) {
                break;
            }
            let next = self.line_at(at, promotion).earlier(kind);
            if *next == slot {
                *next = earlier;
                break;
            }
            if scanned == CHAIN_SCAN_MAX {
                *next = NONE;
            }
            at = *next;
        }
        front
    }

    fn usages(&self, kind: UsageKind) -> &Usages {
        match kind {
            UsageKind::Pin => &self.pins,
            UsageKind::Ip => &self.ips,
        }
    }

    fn usages_mut(&mut self, kind: UsageKind) -> &mut Usages {
        match kind {
            UsageKind::Pin => &mut self.pins,
            UsageKind::Ip => &mut self.ips,
        }
    }

    pub(crate) fn line_of(&self, slot: u32, promotion: u32) -> Line {
        let line = self.lines(slot).find(|line| line.promotion == promotion);
        line.expect("the order has an item of the promotion")
    }

    fn line_at(&mut self, slot: u32, promotion: u32) -> &mut Line {
        let line = self.line_mut(slot, promotion);
        line.expect("the order has an item of the promotion")
    }
}
