//! Builds the [Bloom filters](super::key_filter) from the orders that a shard already has. The
//! tables insert new keys themselves.

use std::ops::Range;

use super::Shard;
use super::key_filter::Filters;
use super::read::prefetch::prefetch_keys;
use crate::ids::ShardIndex;

/// Order slots whose keys are inserted together, so that their cache misses overlap.
const FILL_SLOTS: u32 = 32;

impl Filters {
    /// Empty filters of the right size for the orders of these shards.
    pub(crate) fn sized_for<'a>(shards: impl Iterator<Item = &'a Shard>) -> Self {
        let mut orders = 0;
        let mut buyers = Vec::new();
        let mut hash_seed = 0;
        for shard in shards {
            orders += shard.order_count();
            buyers.push(shard.buyer_key_count());
            hash_seed = shard.orders.hasher().hash(b"filters");
        }

        Filters::new(orders, &buyers, hash_seed)
    }
}

impl Shard {
    /// How many keys this shard's orders put into a new filter of buyers.
    pub(crate) fn buyer_key_count(&self) -> usize {
        self.buyers.key_count()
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
        self.orders.filters_mut().begin_next((shard_index, filters.orders().clone()));
        self.buyers.filters_mut().begin_next(filters.buyers(shard_index).clone());
    }

    /// Inserts the orders in `slots` into the next filters.
    pub(crate) fn fill_next_filters(&self, slots: Range<u32>) {
        let next = self.orders.filters().next().zip(self.buyers.filters().next());
        let Some(((shard, orders), buyers)) = next else {
            return;
        };

        let mut order_keys = Vec::new();
        let mut buyer_keys = Vec::new();
        for first in slots.clone().step_by(FILL_SLOTS as usize) {
            let slots = first..slots.end.min(first + FILL_SLOTS);
            for slot in self.orders.slots_in(slots) {
                let order = self.orders.get(slot);
                order_keys.push(orders.stored_order(self.orders.id_bytes(slot)));
                if !order.tombstone() {
                    self.buyers.collect_keys(
                        slot,
                        buyers,
                        &mut buyer_keys,
                        &self.orders,
                        &self.promotions,
                    );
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

    /// Switches to the next filters, which must contain all orders.
    pub(crate) fn use_next_filters(&mut self) {
        self.orders.filters_mut().use_next();
        self.buyers.filters_mut().use_next();
        // Only the shards of a sequencer have filters.
        self.discards.attach_sequencer();
    }
}
