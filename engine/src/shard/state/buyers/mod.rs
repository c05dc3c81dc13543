//! The buyers of a shard: what each pin, IP address, network and key has bought from each
//! promotion, and in which orders. An order's pin and address are stored only here.
//!
//! Invariant: every count is derived from the orders and from the promotions' limits. An order is
//! subtracted before it changes, and added again afterwards.

// Orders are always indexed, which costs about 30 % of a grab's time, because an edit or a Redis
// script call can add a limit at any time. While an index was built for it, a grab would have to
// ignore the limit, stall all shards, or fail.

mod abandoned;
mod chains;
mod limit_usage;
mod networks;
mod removed_limits;
mod timed_usage;
mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use smallvec::SmallVec;

use super::index::{KeyHasher, Search};
use super::known_keys::TableFilters;
use super::numbers::{OrderSlot, PromotionNumber, UsageSlot};
use super::orders::{Line, Link, Orders};
use super::promotions::Promotions;
use super::size::{entries_bytes, map_bytes};
use crate::ids::{Pin, PromotionId};
use crate::model::order::OrderState;
use crate::shard::key_filter::{Key, KeyFilter};
use limit_usage::LimitUsage;
use networks::Networks;
use usage::Usages;

pub(crate) use chains::CHAIN_SCAN_MAX;
pub(crate) use limit_usage::PeriodUsage;
pub(crate) use networks::network_of;
pub(crate) use removed_limits::RemovedLimit;
#[cfg(test)]
pub(crate) use usage::KEY_HASHES;
pub(crate) use usage::PIN_GROUPS;

#[derive(Debug, Clone)]
pub(crate) struct Buyers {
    pins: Usages,
    ips: Usages,
    networks: Networks,
    limit_usage: LimitUsage,
    /// The fronts of the pins' older chains, by usage slot and end mark. See `chains`.
    older_chains: BTreeMap<(UsageSlot, Link), Link>,
    /// All open orders in those chains and in the pins' overflow entries, and a few other orders.
    /// Each element has three slots: the head's, the usage entry's and the order's.
    other_open_orders: BTreeSet<(UsageSlot, UsageSlot, OrderSlot)>,
    /// The limits whose tables the sequencer has yet to free.
    removed_limits: Vec<RemovedLimit>,
    filters: TableFilters<Arc<KeyFilter>>,
}

impl Line {
    /// Whether this line of an order in this state counts towards its promotion's limits.
    #[inline]
    pub(crate) fn counts(&self, state: OrderState, promotions: &Promotions) -> bool {
        let limits = || &promotions[self.promotion].terms.limits;
        state.holds_units() || state.is_waiting() && !limits().ignores_waiting
    }
}

/// Reading one buyer.
impl Buyers {
    /// The usage of a pin in a promotion. It exists if any order refers to it.
    pub(crate) fn of_pin(&self, promotion: PromotionNumber, pin: &Pin) -> Option<UsageSlot> {
        self.pins.entry(promotion, pin.as_bytes())
    }

    /// Whether a pin has an order of any promotion.
    pub(crate) fn has_pin(&self, pin: &Pin) -> bool {
        self.pins.heads_of_pin(pin.as_bytes()).next().is_some()
    }

    /// Prepares the lookups of a pin and an address, for prefetching.
    #[inline]
    pub(crate) fn searches(
        &self,
        promotion: PromotionNumber,
        pin: &[u8],
        ip: &[u8],
    ) -> [Search<'_>; 2] {
        [self.pins.search(promotion, pin), self.ips.search(promotion, ip)]
    }

    /// The units of a pin that count towards limits.
    pub(crate) fn units_of(&self, pin: UsageSlot) -> u32 {
        self.pins.units(pin)
    }

    /// How many of a pin's orders expired unpaid.
    pub(crate) fn expired_orders(&self, pin: UsageSlot) -> u32 {
        self.pins.unpaid(pin)
    }

    /// The pin of a line. A tombstone has none.
    pub(crate) fn pin_of(&self, line: &Line) -> &[u8] {
        self.pins.key(line.pin)
    }

    /// The IP address of a line. A tombstone has none.
    pub(crate) fn ip_of(&self, line: &Line) -> IpAddr {
        stored_ip(self.ips.key(line.ip))
    }

    /// Adds the keys of an order's buyer in each of its promotions to `keys`.
    pub(crate) fn collect_keys(
        &self,
        slot: OrderSlot,
        filter: &KeyFilter,
        keys: &mut Vec<Key>,
        orders: &Orders,
        promotions: &Promotions,
    ) {
        let first = orders.get(slot).line;
        let pin = self.pins.key(first.pin);
        let ip = self.ips.key(first.ip);

        for line in orders.lines(slot) {
            let id = &promotions[line.promotion].id;
            keys.push(filter.pin(id, pin));
            keys.push(filter.ip(id, ip));
            let prefix = self.networks.prefix(line.promotion);
            if let Some(network) = network_of(stored_ip(ip), prefix) {
                keys.push(filter.network(id, network));
            }
        }

        if orders.get(slot).has_extras() {
            keys.extend(orders.keys().hashes(slot).map(|(_, hash)| filter.limit_key(hash)));
        }
    }
}

/// Following the changes of orders.
impl Buyers {
    /// Gives a line its buyer. The line's order is about to be inserted at `slot`.
    #[inline]
    pub(crate) fn add_line(
        &mut self,
        slot: OrderSlot,
        line: &mut Line,
        (pin, ip): (&Pin, IpAddr),
        orders: &Orders,
        promotions: &Promotions,
    ) {
        let (ip, length) = ip_bytes(ip);
        let pin = pin.as_bytes();
        let ip = &ip[..length];
        self.register(&promotions[line.promotion].id, pin, ip);

        line.pin = self.pins.refer(line.promotion, pin);
        line.ip = self.ips.refer(line.promotion, ip);
        line.earlier_of_pin = self.push_to_pin(line.pin, slot, orders);
        line.earlier_of_ip = self.ips.set_latest(line.ip, Link::to(slot));
    }

    /// Releases the buyer of a line whose units are no longer counted.
    pub(crate) fn remove_line(&mut self, slot: OrderSlot, line: Line, orders: &mut Orders) {
        self.unchain_from_pin(slot, line, orders);
        self.unchain_from_ip(slot, line, orders);
        self.pins.release(line.pin);
        self.ips.release(line.ip);
    }

    /// Moves a held or paid order and its units to another pin.
    pub(crate) fn transfer(
        &mut self,
        slot: OrderSlot,
        pin: &Pin,
        orders: &mut Orders,
        promotions: &Promotions,
    ) {
        let lines: SmallVec<Line, 1> = orders.lines(slot).collect();
        for line in lines {
            let id = &promotions[line.promotion].id;
            self.register(id, pin.as_bytes(), self.ips.key(line.ip));

            let new_usage = self.pins.refer(line.promotion, pin.as_bytes());
            self.pins.add(new_usage, line.quantity);
            self.pins.subtract(line.pin, line.quantity);

            self.unchain_from_pin(slot, line, orders);
            self.pins.release(line.pin);

            let earlier = self.push_to_pin(new_usage, slot, orders);
            let moved = orders.line_mut(slot, line.promotion).expect("the order has this line");
            moved.pin = new_usage;
            moved.earlier_of_pin = earlier;
            self.index_open_line(new_usage, slot, orders);
        }
    }

    fn register(&self, id: &PromotionId, pin: &[u8], ip: &[u8]) {
        for filter in self.filters.iter() {
            filter.insert(filter.pin(id, pin));
            filter.insert(filter.ip(id, ip));
        }
    }

    /// Adds an order in this state to the usage of its pin and IP address, or subtracts it.
    pub(crate) fn count_usage(
        &mut self,
        slot: OrderSlot,
        state: OrderState,
        add: bool,
        orders: &Orders,
        promotions: &Promotions,
    ) {
        for line in orders.lines(slot) {
            if line.counts(state, promotions) {
                self.count_units(line, line.quantity, add, promotions);
            }
        }
    }

    /// Adds units of a line to the usage of its pin and IP address, or subtracts them.
    pub(crate) fn count_units(
        &mut self,
        line: Line,
        units: u32,
        add: bool,
        promotions: &Promotions,
    ) {
        if add {
            self.pins.add(line.pin, units);
            self.ips.add(line.ip, units);
        } else {
            self.pins.subtract(line.pin, units);
            self.ips.subtract(line.ip, units);
        }

        if self.networks.is_used() {
            self.count_in_network(line.ip, units, add, promotions);
        }
    }

    /// Adds an expired order to its pin's count of unpaid orders, or subtracts it.
    pub(crate) fn count_expired(&mut self, slot: OrderSlot, add: bool, orders: &Orders) {
        if !orders.get(slot).is_offer() {
            for line in orders.lines(slot).filter(|line| line.quantity > 0) {
                self.pins.count_unpaid(line.pin, add);
            }
        }
    }
}

/// The table as a whole.
impl Buyers {
    /// An empty table. See [`PIN_GROUPS`] for `pin_groups`.
    pub(crate) fn new(hasher: KeyHasher, pin_groups: u32) -> Self {
        Buyers {
            pins: Usages::of_pins(hasher.clone(), pin_groups),
            ips: Usages::of_ips(hasher),
            networks: Networks::default(),
            limit_usage: LimitUsage::default(),
            older_chains: BTreeMap::new(),
            other_open_orders: BTreeSet::new(),
            removed_limits: Vec::new(),
            filters: TableFilters::NONE,
        }
    }

    /// The units by promotion and pin, in no particular order.
    pub(crate) fn pin_units(&self) -> impl Iterator<Item = (PromotionNumber, Pin, u32)> {
        self.pins.iter().map(|(_, promotion, pin, units)| (promotion, Pin::from_stored(pin), units))
    }

    /// The units by promotion and IP address, in no particular order.
    pub(crate) fn ip_units(&self) -> impl Iterator<Item = (PromotionNumber, IpAddr, u32)> {
        self.ips.iter().map(|(_, promotion, ip, units)| (promotion, stored_ip(ip), units))
    }

    /// The number of IP addresses, summed over all promotions.
    pub(crate) fn ip_count(&self) -> usize {
        self.ips.len()
    }

    /// How many keys the table puts into a new filter.
    pub(crate) fn key_count(&self) -> usize {
        self.pins.len() + self.ips.len() + self.networks.len() + self.limit_usage.keys.buyers()
    }

    /// Whether the pins and addresses of one more order fit.
    pub(crate) fn has_capacity(&self) -> bool {
        self.pins.texts().has_capacity() && self.ips.texts().has_capacity()
    }

    /// Whether the pins and addresses of several orders may not fit.
    pub(crate) fn is_nearly_full(&self) -> bool {
        self.pins.texts().is_nearly_full() || self.ips.texts().is_nearly_full()
    }

    /// The approximate memory.
    pub(crate) fn bytes(&self) -> usize {
        self.pins.bytes()
            + self.ips.bytes()
            + self.optional_limits_bytes()
            + map_bytes::<(Link, Link)>(self.older_chains.len())
            + entries_bytes::<(UsageSlot, UsageSlot, OrderSlot)>(self.other_open_orders.len())
    }

    /// The part of the memory that limits per network, period and key take.
    pub(crate) fn optional_limits_bytes(&self) -> usize {
        self.networks.bytes() + self.limit_usage.bytes()
    }

    pub(crate) fn filters(&self) -> &TableFilters<Arc<KeyFilter>> {
        &self.filters
    }

    pub(crate) fn filters_mut(&mut self) -> &mut TableFilters<Arc<KeyFilter>> {
        &mut self.filters
    }
}

/// The stored form of an IP address: a buffer and its used length, 4 or 16.
pub(crate) fn ip_bytes(ip: IpAddr) -> ([u8; 16], usize) {
    let mut bytes = [0; 16];
    match ip {
        IpAddr::V4(ip) => {
            bytes[..4].copy_from_slice(&ip.octets());
            (bytes, 4)
        }
        IpAddr::V6(ip) => (ip.octets(), 16),
    }
}

fn stored_ip(bytes: &[u8]) -> IpAddr {
    match <[u8; 4]>::try_from(bytes) {
        Ok(octets) => octets.into(),
        Err(_) => <[u8; 16]>::try_from(bytes).expect("an ip is kept as 4 or 16 bytes").into(),
    }
}
