//! Notifies waiting readers when their shard has new flows. All shards share one log, so a reader
//! would otherwise wake up for every entry. With this module, the reader stays asleep while other
//! shards' entries are applied, and skips those entries afterwards.
//!
//! Invariant: each entry goes through three steps in order. It is recorded here, it is published as
//! applied, and then readers are notified.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use openraft::async_runtime::watch::WatchSender;
use qiang_engine::routing::SHARDS;
use qiang_engine::{ChangeSet, ShardId};

use crate::base::runtime::watch;

/// A placeholder for a log index, which means "no entry".
const NONE: u64 = u64::MAX;

/// The notification state of all shards. The sequencer's task records and notifies, and readers
/// subscribe.
#[derive(Default)]
pub struct FlowNotifier([ShardState; SHARDS as usize]);

struct ShardState {
    /// A log index. No applied entry after it has flows of this shard.
    last: AtomicU64,
    /// The index of the first recorded entry for which no notification has been sent yet.
    first_unnotified: AtomicU64,
    /// The channel of the waiting readers. Each channel is used for one notification only.
    /// Otherwise a second notification could overwrite the first before a slow reader has seen it.
    waiting: Mutex<Option<watch::Sender<u64>>>,
}

impl Default for ShardState {
    fn default() -> Self {
        ShardState {
            last: AtomicU64::new(0),
            first_unnotified: AtomicU64::new(NONE),
            waiting: Mutex::default(),
        }
    }
}

impl FlowNotifier {
    /// Records the encoded change set at `index`.
    pub fn record_change_set(&self, index: u64, bytes: &[u8]) {
        ChangeSet::shard_indexes_in(bytes)
            .filter_map(|shard_index| self.0.get(shard_index.index()))
            .for_each(|shard| shard.record(index, index));
    }

    /// Records that any entry up to `index` may have flows of any shard, as after a snapshot.
    pub fn record_all(&self, index: u64) {
        self.0.iter().for_each(|shard| shard.record(0, index));
    }

    /// Wakes the readers of all shards with newly recorded entries.
    pub fn notify(&self) {
        for shard in &self.0 {
            if shard.first_unnotified.load(Ordering::Relaxed) == NONE {
                continue;
            }

            let first = shard.first_unnotified.swap(NONE, Ordering::Relaxed);
            let waiting = shard.lock().take();
            // The readers may be gone.
            let _ = waiting.map(|waiting| waiting.send(first));
        }
    }

    /// A log index. No applied entry after it has flows of the shard.
    pub fn last(&self, shard: ShardId) -> u64 {
        self.0[usize::from(shard.0)].last.load(Ordering::Acquire)
    }

    /// Subscribes to the shard's next notification. The notification carries the first log index
    /// that may have new flows. All of the shard's flows before that index were already applied
    /// when the reader subscribed.
    pub fn next(&self, shard: ShardId) -> watch::Receiver<u64> {
        let mut waiting = self.0[usize::from(shard.0)].lock();
        waiting.get_or_insert_with(|| watch::Sender::new(0)).subscribe()
    }
}

impl ShardState {
    fn record(&self, first: u64, last: u64) {
        self.last.fetch_max(last, Ordering::Release);
        self.first_unnotified.fetch_min(first, Ordering::Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, Option<watch::Sender<u64>>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
