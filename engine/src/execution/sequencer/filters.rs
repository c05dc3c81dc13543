//! Keeps the [Bloom filters](crate::shard::key_filter) in proportion to the number of orders.
//!
//! A Bloom filter cannot be resized, and its keys cannot be removed. When a filter has too many
//! levels, or most keys belong to purged orders, new filters are built step by step and then
//! replace the old ones. Every replica does this independently.
//!
//! Invariant: the filters in use contain every order that is committed or pending.

use std::sync::Arc;

use super::Sequencer;
use crate::log::change_set::ChangeSetId;
use crate::shard::Shard;
use crate::shard::key_filter::{CHUNK_KEYS, Filters};

/// The filters are rebuilt when one has more levels than this. Each level adds a cache miss, and up
/// to 0.4 % to the false positive rate. The key count can grow about tenfold between rebuilds.
const LEVELS_MAX: usize = 3;

/// The filters are rebuilt if they hold more than this many times the keys of the current orders.
const KEYS_FACTOR_MAX: u64 = 2;

/// A rebuild scans every order slot, and after a large sale most slots are empty. So a rebuild that
/// removes purged keys waits until there is at least one such key per this many slots.
const SLOTS_PER_KEY_MAX: u64 = 4;

/// Order slots scanned in one step. That takes about as long as a batch of a few hundred grabs.
const STEP_SLOTS: u32 = 1024;

/// The chunks of the new filters that one step allocates. It takes about as long as a scan step.
const STEP_CHUNKS: usize = 8;

#[derive(Debug)]
pub(super) struct Rebuild {
    filters: Filters,
    /// For each shard, the end of the slots to scan. `None` while the filters are being allocated.
    /// Later orders need no scan, because each shard inserts them into the new filters.
    ends: Option<Vec<u32>>,
    /// The shard and the order slot to continue at.
    shard: usize,
    slot: u32,
    /// The newest change set that was pending during the last scan step. The new filters are used
    /// only after it is resolved. The scan misses orders that a pending change set has purged, but
    /// those orders must stay in the filters until the purge is committed.
    waits_for: Option<ChangeSetId>,
}

impl<R> Sequencer<R> {
    /// Replaces the filters with ones that contain all orders of a new replica.
    pub(super) fn register_keys(&mut self) {
        if let Some(rebuild) = self.rebuild.take() {
            self.discarded.push(Arc::new(rebuild));
        }

        if self.replica.filters.is_none() {
            self.replica.build_filters(&*self.executor);
        }
        let filters = self.replica.filters.take().expect("they were built");
        self.replace_filters(filters);
    }

    fn replace_filters(&mut self, filters: Filters) {
        let old = self.known_keys.replace(filters);
        self.discarded.push(Arc::new(old));
    }

    /// Does one step of rebuilding the filters, if they need it. Call it between batches.
    pub fn rebuild_filters(&mut self) {
        let Some(mut rebuild) = self.rebuild.take().or_else(|| self.start_rebuild()) else {
            return;
        };

        // The new filters are allocated first. The shards insert into them only afterwards.
        let Some(ends) = &rebuild.ends else {
            if rebuild.filters.allocate(STEP_CHUNKS) {
                for actor in &mut self.replica.actors {
                    actor.shard.begin_next_filters(&rebuild.filters, actor.index);
                }
                rebuild.ends = Some(self.replica.shards().map(Shard::order_slots).collect());
            }
            self.rebuild = Some(rebuild);
            return;
        };

        // Scan the next slots. Once all shards are scanned, switch to the new filters as soon as
        // the change set in `waits_for` is resolved.
        let mut pending = self.pending.iter().map(|pending| pending.change_set_id);
        if let Some(actor) = self.replica.actors.get(rebuild.shard) {
            let end = ends[rebuild.shard].min(rebuild.slot + STEP_SLOTS);
            actor.shard.fill_next_filters(rebuild.slot..end);
            rebuild.slot = end;

            if end == ends[rebuild.shard] {
                rebuild.shard += 1;
                rebuild.slot = 0;
            }
            rebuild.waits_for = pending.next_back();
        } else if pending.all(|change_set_id| Some(change_set_id) != rebuild.waits_for) {
            self.replace_filters(rebuild.filters);
            for actor in &mut self.replica.actors {
                actor.shard.use_next_filters();
            }
            return;
        }

        self.rebuild = Some(rebuild);
    }

    fn start_rebuild(&self) -> Option<Rebuild> {
        let keys_allowed = self.replica.shards().map(|shard| {
            // If buyers share an address or a pin, their keys still count once for each level.
            let keys = shard.order_count() + shard.buyer_key_count().max(2 * shard.order_count());
            KEYS_FACTOR_MAX * keys as u64 + u64::from(shard.order_slots()) / SLOTS_PER_KEY_MAX
        });

        let filters = self.known_keys.filters();
        let is_due = filters.levels() > LEVELS_MAX
            || filters.keys() > CHUNK_KEYS + keys_allowed.sum::<u64>();
        is_due.then(|| Rebuild {
            filters: Filters::sized_for(self.replica.shards()),
            ends: None,
            shard: 0,
            slot: 0,
            waits_for: None,
        })
    }
}
