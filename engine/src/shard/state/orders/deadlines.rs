//! The open orders by payment deadline. Each bucket is a doubly linked list through their slots.
//!
//! Invariant: an order is in exactly one list while it is tentative or held, and in none otherwise.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::stored::StoredOrder;
use crate::ids::UnixMs;
use crate::limits::DEADLINE_BUCKET_MS_LOG2;
use crate::shard::state::numbers::OrderSlot;
use crate::shard::state::slab::Slab;

/// The `next` link of the last order in a list.
const NONE: u32 = u32::MAX;

/// A flag in the `prev` link of the first order in a list. It means that the link refers to the
/// deadline bucket, not to another order.
const BUCKET: u32 = 1 << 31;

#[derive(Debug, Clone, Copy, Default)]
struct DeadlineBucket {
    number: u64,
    first: u32,
}

/// Open orders, in buckets by payment deadline.
#[derive(Debug, Clone)]
pub(crate) struct Deadlines {
    by_number: BTreeMap<u64, u32>,
    buckets: Slab<u32, DeadlineBucket>,
    /// Caches the last bucket used, because grabs that arrive together usually share a bucket.
    latest: Option<(u64, u32)>,
}

/// The bucket for the deadline `at`. It becomes due only after `at`, so no order expires early.
pub(crate) fn bucket_number(at: UnixMs) -> u64 {
    (at.0 >> DEADLINE_BUCKET_MS_LOG2) + 1
}

impl Deadlines {
    pub(super) fn new() -> Self {
        Deadlines { by_number: BTreeMap::new(), buckets: Slab::new(), latest: None }
    }

    /// Adds an order to the list of the bucket for the deadline `at`.
    pub(super) fn link(
        &mut self,
        orders: &mut Slab<OrderSlot, StoredOrder>,
        slot: OrderSlot,
        at: UnixMs,
    ) {
        let number = bucket_number(at);
        let bucket = match self.latest {
            Some((latest, bucket)) if latest == number => bucket,
            _ => {
                let buckets = &mut self.buckets;
                *self
                    .by_number
                    .entry(number)
                    .or_insert_with(|| buckets.insert(DeadlineBucket { number, first: NONE }))
            }
        };
        self.latest = Some((number, bucket));

        let first = std::mem::replace(&mut self.buckets.get_mut(bucket).first, slot.0);
        orders.get_mut(slot).links = [BUCKET | bucket, first];
        if first != NONE {
            orders.get_mut(OrderSlot(first)).links[0] = slot.0;
        }
    }

    /// Takes an order out of its list.
    pub(super) fn unlink(&mut self, orders: &mut Slab<OrderSlot, StoredOrder>, slot: OrderSlot) {
        let [prev, next] = std::mem::replace(&mut orders.get_mut(slot).links, [NONE; 2]);
        if next != NONE {
            orders.get_mut(OrderSlot(next)).links[0] = prev;
        }

        if prev & BUCKET == 0 {
            orders.get_mut(OrderSlot(prev)).links[1] = next;
            return;
        }

        let number = prev & !BUCKET;
        self.buckets.get_mut(number).first = next;
        if next == NONE {
            let bucket = self.buckets.remove(number);
            self.by_number.remove(&bucket.number);
            self.latest = None;
        }
    }

    /// The first order of a bucket.
    pub(super) fn first_of(&self, number: u64) -> Option<OrderSlot> {
        let bucket = self.by_number.get(&number)?;
        Some(OrderSlot(self.buckets.get(*bucket).first))
    }

    /// The next bucket that has orders.
    pub(super) fn next_bucket(&self, after: u64) -> Option<u64> {
        // The number comes from a client's cursor and may be `u64::MAX`, so do not add 1 to it.
        let later = (Bound::Excluded(after), Bound::Unbounded);
        self.by_number.range(later).next().map(|(number, _)| *number)
    }

    /// The order after `slot` in its deadline list.
    pub(super) fn after(
        orders: &Slab<OrderSlot, StoredOrder>,
        slot: OrderSlot,
    ) -> Option<OrderSlot> {
        let [_, next] = orders.get(slot).links;
        (next != NONE).then_some(OrderSlot(next))
    }

    /// Whether `slot` holds an order that is in the list of bucket `number`.
    pub(super) fn has(orders: &Slab<OrderSlot, StoredOrder>, number: u64, slot: OrderSlot) -> bool {
        if slot.0 >= orders.end() {
            return false;
        }

        let order = orders.get(slot);
        let is_open = order.taken() && order.state().has_deadline();
        is_open && bucket_number(order.pay_by()) == number
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.by_number.is_empty() && self.buckets.len() == 0
    }

    /// An order whose deadline has passed, if there is one.
    pub(super) fn first_due(&self, now: UnixMs) -> Option<OrderSlot> {
        let (number, bucket) = self.by_number.first_key_value()?;
        (number << DEADLINE_BUCKET_MS_LOG2 <= now.0)
            .then(|| OrderSlot(self.buckets.get(*bucket).first))
    }
}
