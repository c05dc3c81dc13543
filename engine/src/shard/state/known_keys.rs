//! Inserts a shard's orders and buyers into the [Bloom filters](crate::shard::key_filter).
//!
//! Invariant: the current filters contain every order of the shard. A rebuild fills the *next*
//! filters, which will replace the current ones. The next filters contain every order added since
//! the rebuild began, and the orders in the slots scanned so far.

use std::net::{IpAddr, Ipv6Addr};
use std::ops::Range;
use std::sync::Arc;

use super::networks::network_of;
use super::prefetch::prefetch_keys;
use crate::ids::{OrderId, Pin, ShardIndex};
use crate::keys::KeyHash;
use crate::shard::key_filter::{Filters, Key, KeyFilter};
use crate::shard::{Shard, ip_bytes, ip_of};

/// Order slots whose keys are inserted together, so that their cache misses overlap.
const FILL_SLOTS: u32 = 32;

/// The filters that one shard inserts into.
#[derive(Debug, Clone)]
pub(crate) struct ShardFilters {
    shard: ShardIndex,
    /// The order ids of all shards.
    pub(crate) orders: Arc<KeyFilter>,
    /// The buyers of this shard's promotions.
    pub(crate) buyers: Arc<KeyFilter>,
}

impl Filters {
    /// Empty filters of the right size for the orders of these shards.
    pub(crate) fn sized_for<'a>(shards: impl Iterator<Item = &'a Shard>) -> Self {
        let (mut orders, mut buyers, mut hash_seed) = (0, Vec::new(), 0);
        for shard in shards {
            orders += shard.order_count();
            buyers.push(shard.buyer_key_count());
            hash_seed = shard.hasher.hash(b"filters");
        }
        Filters::new(orders, &buyers, hash_seed)
    }
}

impl Shard {
    /// How many keys this shard's orders put into a new filter of buyers.
    pub(crate) fn buyer_key_count(&self) -> usize {
        self.pins.len() + self.ips.len() + self.networks.len() + self.limit_usage.keys.buyers()
    }

    /// Inserts all current and future orders of this shard into `filters`, under the given shard
    /// index.
    pub fn register_keys(&mut self, filters: &Filters, shard_index: ShardIndex) {
        self.begin_next_filters(filters, shard_index);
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
        let Some(ShardFilters {
            shard,
            orders,
            buyers,
        }) = &self.next_key_filters
        else {
            return;
        };
        let (mut order_keys, mut buyer_keys) = (Vec::new(), Vec::new());
        for first in slots.clone().step_by(FILL_SLOTS as usize) {
            let slots = first..slots.end.min(first + FILL_SLOTS);
            for slot in slots.filter(|slot| self.orders.get(*slot).taken()) {
                let order = self.orders.get(slot);
                order_keys.push(orders.stored_order(self.texts.get(order.id)));
                if !order.tombstone() {
                    self.add_buyer_keys(slot, buyers, &mut buyer_keys);
                }
            }
            prefetch_keys([(orders, &order_keys), (buyers, &buyer_keys)]);
            for key in order_keys.drain(..) {
                orders.insert_concurrently(key, *shard);
            }
            for key in buyer_keys.drain(..) {
                buyers.insert(key);
            }
        }
    }

    /// Adds the keys of an order's buyer in each of its promotions to `keys`.
    fn add_buyer_keys(&self, slot: u32, buyers: &KeyFilter, keys: &mut Vec<Key>) {
        let first = self.orders.get(slot).line;
        let pin = self.pins.key(&self.texts, first.pin);
        let ip = self.ips.key(&self.texts, first.ip);
        for line in self.lines(slot) {
            let id = &self.promotion_at(line.promotion).id;
            keys.push(buyers.pin(id, pin));
            keys.push(buyers.ip(id, ip));
            let prefix = self.promotions.derived(line.promotion).ipv6_prefix;
            if let Some(network) = network_of(ip_of(ip), prefix) {
                keys.push(buyers.network(id, network));
            }
        }
        if let Some(extras) = self.extras_at(slot) {
            keys.extend(extras.keys.iter().map(|key| buyers.limit_key(&key.hash)));
        }
    }

    /// Switches to the next filters, which must contain all orders.
    pub(crate) fn use_next_filters(&mut self) {
        self.key_filters = self.next_key_filters.take();
    }

    /// The filters that a new key is inserted into. During a rebuild, there are two sets.
    pub(super) fn filters_to_fill(&self) -> impl Iterator<Item = &ShardFilters> {
        self.key_filters.iter().chain(&self.next_key_filters)
    }

    /// Inserts an order id into the filters.
    pub(crate) fn register_order(&self, order_id: &OrderId) {
        for ShardFilters { shard, orders, .. } in self.filters_to_fill() {
            orders.insert_concurrently(orders.order(order_id), *shard);
        }
    }

    /// Inserts a buyer of the promotion with this number into the filters.
    pub(crate) fn register_buyer(&self, number: u32, pin: &Pin, ip: IpAddr) {
        let id = &self.promotion_at(number).id;
        let (ip, bytes) = ip_bytes(ip);
        for ShardFilters { buyers, .. } in self.filters_to_fill() {
            buyers.insert(buyers.pin(id, pin.as_bytes()));
            buyers.insert(buyers.ip(id, &ip[..bytes]));
        }
    }

    /// Inserts an IPv6 network that holds units of a promotion into the filters.
    pub(crate) fn register_network(&self, number: u32, network: Ipv6Addr) {
        let id = &self.promotion_at(number).id;
        for ShardFilters { buyers, .. } in self.filters_to_fill() {
            buyers.insert(buyers.network(id, network));
        }
    }

    /// Inserts a limit key that holds units into the filters.
    pub(crate) fn register_limit_key(&self, hash: &KeyHash) {
        for ShardFilters { buyers, .. } in self.filters_to_fill() {
            buyers.insert(buyers.limit_key(hash));
        }
    }
}
