//! Inserts a shard's orders and buyers into the [Bloom filters](crate::key_filter).
//!
//! Invariant: the current filters contain every order of the shard. During a rebuild, the *next*
//! filters, which will replace them, contain every order added since the rebuild began, and the
//! orders in the slots scanned so far.

use std::net::{IpAddr, Ipv6Addr};
use std::ops::Range;
use std::sync::Arc;

use crate::ids::{OrderId, Pin, ShardIndex};
use crate::key_filter::{Filters, KeyFilter, KnownKeys};
use crate::shard::{Shard, ip_bytes};

/// The filters that one shard inserts into.
#[derive(Debug, Clone)]
pub(crate) struct ShardFilters {
    shard: ShardIndex,
    /// The order ids of all shards.
    pub(crate) orders: Arc<KeyFilter>,
    /// The pins and addresses of this shard alone.
    pub(crate) buyers: Arc<KeyFilter>,
}

impl Shard {
    /// Inserts all current and future orders of this shard into `known_keys`, under the given shard
    /// index.
    pub fn register_keys(&mut self, known_keys: &KnownKeys, shard_index: ShardIndex) {
        self.begin_next_filters(&known_keys.filters(), shard_index);
        self.fill_next_filters(0..self.order_slots());
        self.use_next_filters();
    }

    /// One past the highest slot that an order has ever had.
    pub(crate) fn order_slots(&self) -> u32 {
        self.orders.end()
    }

    /// Starts a rebuild: from now on, new orders are also inserted into `filters`.
    pub(crate) fn begin_next_filters(&mut self, filters: &Filters, shard_index: ShardIndex) {
        self.next_key_filters = Some(ShardFilters {
            shard: shard_index,
            orders: filters.orders().clone(),
            buyers: filters.buyers(shard_index).clone(),
        });
    }

    /// Inserts the orders in `slots` into the next filters.
    pub(crate) fn fill_next_filters(&self, slots: Range<u32>) {
        let Some(next @ ShardFilters { buyers, .. }) = &self.next_key_filters else {
            return;
        };
        for slot in slots.filter(|slot| self.orders.get(*slot).taken()) {
            let order_id = self.order_id_at(slot);
            if self.orders.get(slot).tombstone() {
                next.insert(&order_id, None);
                continue;
            }
            let ip = self.ip_of(slot);
            next.insert(&order_id, Some((&self.pin_of(slot), ip)));
            for line in self.lines(slot) {
                if let Some(network) = self.network_from(line.promotion, ip) {
                    buyers.insert(buyers.network(network));
                }
            }
        }
    }

    /// Switches to the next filters, which must contain all orders.
    pub(crate) fn use_next_filters(&mut self) {
        self.key_filters = self.next_key_filters.take();
    }

    /// Inserts an order and its buyer into the filters.
    pub(crate) fn register_order(&self, order_id: &OrderId, buyer: Option<(&Pin, IpAddr)>) {
        for filters in self.key_filters.iter().chain(&self.next_key_filters) {
            filters.insert(order_id, buyer);
        }
    }

    /// Inserts an IPv6 network that holds units into the filters.
    pub(crate) fn register_network(&self, network: Ipv6Addr) {
        for ShardFilters { buyers, .. } in self.key_filters.iter().chain(&self.next_key_filters) {
            buyers.insert(buyers.network(network));
        }
    }
}

impl ShardFilters {
    fn insert(&self, order_id: &OrderId, buyer: Option<(&Pin, IpAddr)>) {
        let ShardFilters {
            shard,
            orders,
            buyers,
        } = self;
        orders.insert_concurrently(orders.order(order_id), *shard);
        if let Some((pin, ip)) = buyer {
            let (ip, bytes) = ip_bytes(ip);
            buyers.insert(buyers.pin(pin));
            buyers.insert(buyers.ip(&ip[..bytes]));
        }
    }
}
