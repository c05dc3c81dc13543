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

use super::Buyers;
use crate::ids::Pin;
use crate::shard::state::numbers::{OrderSlot, PromotionNumber, UsageSlot};
use crate::shard::state::orders::{Line, Link, Orders};

/// The most chain entries that are scanned. It bounds the cost of purging one order.
pub(crate) const CHAIN_SCAN_MAX: usize = 32;

/// A pin gets a new chain once its newest one has this many orders. That is checked at least once
/// for this many additions, so no chain gets twice as long.
const CHAIN_SPLIT_ORDERS: usize = CHAIN_SCAN_MAX / 2;

/// Selects the chains of pins or the chains of IP addresses.
#[derive(Debug, Clone, Copy)]
enum ChainKind {
    Pin,
    Ip,
}

impl ChainKind {
    /// A line's link to the order before it in the chain.
    fn earlier(self, line: &mut Line) -> &mut Link {
        match self {
            ChainKind::Pin => &mut line.earlier_of_pin,
            ChainKind::Ip => &mut line.earlier_of_ip,
        }
    }

    /// The rest of a chain from `link` on, including its end mark.
    fn links(
        self,
        link: Link,
        promotion: PromotionNumber,
        orders: &Orders,
    ) -> impl Iterator<Item = Link> {
        successors(Some(link), move |link| {
            Some(*self.earlier(&mut orders.line(link.order()?, promotion)))
        })
    }

    /// Removes an order's line from the chain that starts at `front`. Returns the new front.
    fn unlink(self, front: Link, slot: OrderSlot, mut line: Line, orders: &mut Orders) -> Link {
        let removed = Link::to(slot);
        let earlier = *self.earlier(&mut line);
        if front == removed {
            return earlier;
        }

        let mut at = front;
        for scanned in 1..=CHAIN_SCAN_MAX {
            let Some(newer) = at.order() else { break };
            let newer = orders.line_mut(newer, line.promotion);
            let next = self.earlier(newer.expect("the order has an item of the promotion"));
            if *next == removed {
                *next = earlier;
                break;
            }

            if scanned == CHAIN_SCAN_MAX {
                *next = Link::END;
            }
            at = *next;
        }
        front
    }
}

impl Buyers {
    /// All orders of a pin in one promotion, newest first.
    pub(crate) fn orders_of(
        &self,
        pin: UsageSlot,
        orders: &Orders,
    ) -> impl Iterator<Item = OrderSlot> {
        let promotion = self.pins.promotion(pin);
        let fronts = once(self.pins.latest(pin)).chain(self.older_fronts(pin));
        fronts
            .flat_map(move |front| ChainKind::Pin.links(front, promotion, orders))
            .filter_map(Link::order)
    }

    /// The recent orders from an IP address in one promotion, newest first.
    pub(super) fn orders_of_ip(
        &self,
        ip: UsageSlot,
        orders: &Orders,
    ) -> impl Iterator<Item = OrderSlot> {
        ChainKind::Ip
            .links(self.ips.latest(ip), self.ips.promotion(ip), orders)
            .filter_map(Link::order)
    }

    /// The orders of a pin in all promotions. An order appears once for each of its lines.
    pub(crate) fn all_orders_of(
        &self,
        pin: &Pin,
        orders: &Orders,
    ) -> impl Iterator<Item = OrderSlot> {
        let heads = self.pins.heads_of_pin(pin.as_bytes());
        heads
            .flat_map(|head| once(head).chain(self.pins.overflow_of(head)))
            .flat_map(|usage| self.orders_of(usage, orders))
    }

    /// All open orders of a pin, and at most one chain of closed orders for each of its heads.
    pub(crate) fn possibly_open_of(
        &self,
        pin: &Pin,
        orders: &Orders,
    ) -> impl Iterator<Item = OrderSlot> {
        self.pins.heads_of_pin(pin.as_bytes()).flat_map(|head| {
            let newest = self.newest_chain(head, orders).filter_map(Link::order);
            let first = (head, UsageSlot::MIN, OrderSlot::MIN);
            let last = (head, UsageSlot::MAX, OrderSlot::MAX);
            let others = self.other_open_orders.range(first..=last);
            newest.chain(others.rev().map(|(.., slot)| *slot))
        })
    }

    fn newest_chain(&self, pin: UsageSlot, orders: &Orders) -> impl Iterator<Item = Link> {
        ChainKind::Pin.links(self.pins.latest(pin), self.pins.promotion(pin), orders)
    }

    /// The fronts of a pin's older chains, newest first.
    fn older_fronts(&self, pin: UsageSlot) -> impl Iterator<Item = Link> {
        let keys_of_pin = (pin, Link::default())..=(pin, Link::END);
        self.older_chains.range(keys_of_pin).map(|(_, front)| *front)
    }

    /// Updates `other_open_orders` for an order that is new or has a new state.
    #[inline]
    pub(crate) fn index_open_order(&mut self, slot: OrderSlot, orders: &Orders) {
        if self.pins.has_overflow() || !self.older_chains.is_empty() {
            for line in orders.lines(slot) {
                self.index_open_line(line.pin, slot, orders);
            }
        }
    }

    /// Updates `other_open_orders` for one line of an order. A line in the newest chain of a head
    /// is skipped, because an erasure reads that chain anyway.
    pub(super) fn index_open_line(&mut self, usage: UsageSlot, slot: OrderSlot, orders: &Orders) {
        let key @ (head, ..) = (self.pins.head_of(usage), usage, slot);
        let is_open = orders.get(slot).state().closed_at().is_none();
        // A new order meets the first condition, so a grab does not search `older_chains`.
        let is_in_newest_chain = || {
            is_open && self.pins.latest(usage) == Link::to(slot)
                || self.older_fronts(usage).next().is_none()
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

    /// Makes an order the newest of a pin. Returns the link that the order's line must store.
    #[inline]
    pub(super) fn push_to_pin(&mut self, pin: UsageSlot, slot: OrderSlot, orders: &Orders) -> Link {
        if self.pins.order_count(pin).is_multiple_of(CHAIN_SPLIT_ORDERS) {
            self.split_long_chain(pin, orders);
        }
        self.pins.set_latest(pin, Link::to(slot))
    }

    /// Starts a new chain for a pin, if its newest one is long enough.
    #[cold]
    fn split_long_chain(&mut self, pin: UsageSlot, orders: &Orders) {
        let mut links: Vec<Link> = self.newest_chain(pin, orders).collect();
        let Some(end_mark) = links.pop() else { return };
        if links.len() < CHAIN_SPLIT_ORDERS {
            return;
        }

        let front = self.pins.set_latest(pin, end_mark.next_end_mark());
        self.older_chains.insert((pin, end_mark), front);
        for slot in links.into_iter().filter_map(Link::order) {
            self.index_open_line(pin, slot, orders);
        }
    }

    pub(super) fn unchain_from_pin(&mut self, slot: OrderSlot, line: Line, orders: &mut Orders) {
        let pin = line.pin;
        let earlier = line.earlier_of_pin;
        self.other_open_orders.remove(&(self.pins.head_of(pin), pin, slot));

        let end_mark = ChainKind::Pin.links(earlier, line.promotion, orders).last();
        let chain = (pin, end_mark.unwrap_or(earlier));

        if let Some(front) = self.older_chains.remove(&chain) {
            let front = ChainKind::Pin.unlink(front, slot, line, orders);
            if front.order().is_some() {
                self.older_chains.insert(chain, front);
            }
            // The pin's count falls, so its next multiple may come too late for the newest chain.
            self.split_long_chain(pin, orders);
        } else {
            let front = ChainKind::Pin.unlink(self.pins.latest(pin), slot, line, orders);
            self.pins.set_latest(pin, front);
        }
    }

    pub(super) fn unchain_from_ip(&mut self, slot: OrderSlot, line: Line, orders: &mut Orders) {
        let front = ChainKind::Ip.unlink(self.ips.latest(line.ip), slot, line, orders);
        self.ips.set_latest(line.ip, front);
    }
}
