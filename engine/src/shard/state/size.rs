//! Estimates the memory of a shard from the lengths of its tables.
//!
//! Invariant: the estimate visits no order and no promotion, and ignores free slots. So it is
//! close to the size of a fresh copy of the shard, and falls as soon as orders are purged.

use super::index::INDEX_BYTES_PER_ENTRY;
use super::orders::{Line, OrderSlot};
use crate::money::Refund;
use crate::order::{GrantedItem, SubOrderLink};
use crate::promotion::Promotion;
use crate::shard::Shard;

/// The bytes for one entry of `Shard::networks`. They cover the entry's share of a tree node, and
/// an address set of the minimum size.
const NETWORK_BYTES: usize = 160;

/// The typical bytes of an order in the bitmap of its promotion.
const BITMAP_BYTES: usize = 3;

/// A promotion is stored in its shard, in the read view and in several lists.
const PROMOTION_BYTES: usize = 3 * size_of::<Promotion>();

/// The estimated bytes of a hash map or a tree. Both are about half full after they have grown.
pub(super) fn entries_bytes<T>(entries: usize) -> usize {
    2 * entries * size_of::<T>()
}

/// The bytes of a map by order slot.
pub(super) fn map_bytes<T>(entries: usize) -> usize {
    entries_bytes::<(u32, T)>(entries)
}

impl Shard {
    /// The approximate memory that the shard's promotions and orders take, in bytes.
    pub fn heap_bytes(&self) -> usize {
        let orders =
            self.orders.len() * (size_of::<OrderSlot>() + INDEX_BYTES_PER_ENTRY + BITMAP_BYTES);
        let buyers = self.pins.bytes() + self.ips.bytes() + self.networks.len() * NETWORK_BYTES;
        let buyers = buyers
            + map_bytes::<(u32, u32)>(self.older_chains.len())
            + entries_bytes::<[u32; 3]>(self.other_open_orders.len());
        // Each of these map entries owns a list, which is assumed to be short.
        let more_lines = map_bytes::<(Box<[Line]>, Line)>(self.more_lines.len());
        let carts = map_bytes::<SubOrderLink>(self.carts.len())
            + self.carts.len() * size_of::<GrantedItem>();
        let changed = self.as_granted.bytes();
        let refunds = map_bytes::<Refund>(self.refunds.len());
        let promotions = self.promotions.len() * PROMOTION_BYTES;
        let rare = more_lines + carts + changed + refunds + self.extras_bytes();
        orders + self.texts.bytes() + buyers + rare + promotions + self.erased_pins.bytes()
    }

    /// The memory for pools, keys, waiting lists and limits per period.
    fn extras_bytes(&self) -> usize {
        self.extras.bytes() + self.waiting.bytes() + self.limit_usage.bytes()
    }
}
