//! Tells the [filters](crate::key_filter) of a shard's orders and buyers.
//!
//! Invariant: the filters in use know every order of the shard. The next ones know every order that
//! came in since they were begun, and those in the slots that they were told of.

use std::net::{IpAddr, Ipv6Addr};
use std::ops::Range;
use std::sync::Arc;

use crate::ids::{OrderId, Pin, Place};
use crate::key_filter::{Filters, KeyFilter, Met};
use crate::shard::{Shard, ip_bytes};

impl Shard {
    /// Tells `met` of every order there is and of every one that comes in from now on, as those of
    /// the shard at `place`.
    pub fn show_orders(&mut self, met: &Met, place: Place) {
        self.begin_next_filters(&met.filters(), place);
        self.tell_next_filters(0..self.order_slots());
        self.use_next_filters();
    }

    /// One past the highest slot that an order has ever had.
    pub(crate) fn order_slots(&self) -> u32 {
        self.orders.end()
    }

    /// Tells these filters, too, of every order that comes in from now on.
    pub(crate) fn begin_next_filters(&mut self, filters: &Filters, place: Place) {
        self.seen_next = Some([filters.orders().clone(), filters.buyers(place).clone()]);
    }

    /// Tells them of the orders in some slots.
    pub(crate) fn tell_next_filters(&self, slots: Range<u32>) {
        let Some(next @ [_, buyers]) = &self.seen_next else {
            return;
        };
        for slot in slots.filter(|slot| self.orders.get(*slot).taken()) {
            let order_id = self.order_id_at(slot);
            if self.orders.get(slot).tombstone() {
                tell(next, &order_id, None);
                continue;
            }
            let ip = self.ip_of(slot);
            tell(next, &order_id, Some((&self.pin_of(slot), ip)));
            for line in self.lines(slot) {
                if let Some(network) = self.network_from(line.promotion, ip) {
                    buyers.insert(buyers.network(network));
                }
            }
        }
    }

    /// They know all orders, and take the place of those before.
    pub(crate) fn use_next_filters(&mut self) {
        self.seen = self.seen_next.take();
    }

    /// Whether any shard may have met an order id.
    pub(crate) fn may_have_met(&self, order_id: &OrderId) -> bool {
        let orders = self.seen.as_ref().map(|[orders, _]| orders);
        orders.is_none_or(|orders| orders.may_have(orders.order(order_id)))
    }

    /// Has the filters know an order and its buyer.
    pub(crate) fn meet_order(&self, order_id: &OrderId, buyer: Option<(&Pin, IpAddr)>) {
        for filters in self.seen.iter().chain(&self.seen_next) {
            tell(filters, order_id, buyer);
        }
    }

    /// Has them know a network that has units.
    pub(crate) fn meet_network(&self, network: Ipv6Addr) {
        for [_, buyers] in self.seen.iter().chain(&self.seen_next) {
            buyers.insert(buyers.network(network));
        }
    }
}

fn tell([orders, buyers]: &[Arc<KeyFilter>; 2], order_id: &OrderId, buyer: Option<(&Pin, IpAddr)>) {
    orders.insert(orders.order(order_id));
    if let Some((pin, ip)) = buyer {
        let (ip, bytes) = ip_bytes(ip);
        buyers.insert(buyers.pin(pin));
        buyers.insert(buyers.ip(&ip[..bytes]));
    }
}
