//! Keeps the [Bloom filters](crate::key_filter) in proportion to the number of orders.
//!
//! A key cannot be removed from a Bloom filter. When most keys belong to purged orders, new filters
//! are built step by step and then replace the old ones. Every replica does this independently.
//!
//! Invariant: the filters in use contain every order that is committed or pending.

use super::Sequencer;
use crate::actor::{ShardActor, for_each};
use crate::change_set::ChangeSetId;
use crate::key_filter::{FIRST_KEYS, Filters};
use crate::limits::ORDERS_PER_THREAD_MIN;

/// The filters are rebuilt above this many keys per order. An order has three: id, pin and ip.
const KEYS_PER_ORDER_MAX: u64 = 6;

/// A rebuild scans at most this many order slots for each key that it removes. After a large sale
/// most slots are empty.
const SLOTS_PER_KEY_MAX: u64 = 4;

/// Order slots scanned in one step. That takes about as long as a batch of a few hundred grabs.
const STEP_SLOTS: u32 = 1024;

/// A rebuild in progress.
#[derive(Debug)]
pub(super) struct Rebuild {
    filters: Filters,
    /// The shard and the order slot to continue at.
    shard: usize,
    slot: u32,
    /// The newest change set that was pending when the rebuild last scanned orders. The new filters
    /// wait for it, because the orders that it purges still exist until it is committed.
    waits_for: Option<ChangeSetId>,
}

impl<R> Sequencer<R> {
    /// Adds all existing orders to the filters, and has the shards add every new order.
    pub(super) fn register_keys(&mut self) {
        self.rebuild = None;
        let known_keys = self.known_keys.clone();
        for_each(
            &mut self.replica.actors,
            &*self.executor,
            |actor| 1 + actor.shard.order_count(),
            ORDERS_PER_THREAD_MIN,
            move |actor: &mut ShardActor| actor.shard.register_keys(&known_keys, actor.index),
        );
    }

    /// Does one step of rebuilding the filters, if they need it. Call it between batches.
    pub fn rebuild_filters(&mut self) {
        let Some(mut rebuild) = self.rebuild.take().or_else(|| self.start_rebuild()) else {
            return;
        };
        let mut pending = self.pending.iter().map(|pending| pending.change_set_id);
        if let Some(actor) = self.replica.actors.get(rebuild.shard) {
            let end = actor.shard.order_slots().min(rebuild.slot + STEP_SLOTS);
            actor.shard.fill_next_filters(rebuild.slot..end);
            rebuild.slot = end;
            if end == actor.shard.order_slots() {
                (rebuild.shard, rebuild.slot) = (rebuild.shard + 1, 0);
            }
            rebuild.waits_for = pending.next_back();
        } else if pending.all(|change_set_id| Some(change_set_id) != rebuild.waits_for) {
            self.known_keys.replace(rebuild.filters);
            for actor in &mut self.replica.actors {
                actor.shard.use_next_filters();
            }
            return;
        }
        self.rebuild = Some(rebuild);
    }

    fn start_rebuild(&mut self) -> Option<Rebuild> {
        let allowed = self.replica.shards().map(|shard| {
            KEYS_PER_ORDER_MAX * shard.order_count() as u64
                + u64::from(shard.order_slots()) / SLOTS_PER_KEY_MAX
        });
        if self.known_keys.filters().keys() <= FIRST_KEYS + allowed.sum::<u64>() {
            return None;
        }
        let filters = self.known_keys.empty_filters();
        for actor in &mut self.replica.actors {
            actor.shard.begin_next_filters(&filters, actor.index);
        }
        Some(Rebuild {
            filters,
            shard: 0,
            slot: 0,
            waits_for: None,
        })
    }
}
