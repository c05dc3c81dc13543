//! Word of new flows, shard by shard. All shards share a log; this is how a reader sleeps through
//! the entries of the others, and need not read them afterwards.
//!
//! Invariant: an entry is noted before it is shown as applied, and told of after.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use openraft::async_runtime::watch::WatchSender;
use qiang_engine::routing::SHARDS;
use qiang_engine::{Batch, ShardId};

use crate::runtime::watch;

/// No entry.
const NONE: u64 = u64::MAX;

/// The news of all shards. The actor's task notes and tells; readers ask.
#[derive(Default)]
pub struct FlowNotifier([ShardState; SHARDS as usize]);

struct ShardState {
    /// No applied entry after this one has flows of the shard.
    last: AtomicU64,
    /// The first entry that was noted and not told of yet.
    first_unnotified: AtomicU64,
    /// Whoever waits. It is used for one word, so that a late reader does not hear a later one.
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
    /// Notes the encoded batch at `index`.
    pub fn record_batch(&self, index: u64, bytes: &[u8]) {
        let shards = Batch::places_in(bytes).filter_map(|place| self.0.get(place.index()));
        shards.for_each(|shard| shard.record(index, index));
    }

    /// Notes that any entry up to `index` may have flows of any shard: a snapshot has come.
    pub fn record_all(&self, index: u64) {
        self.0.iter().for_each(|shard| shard.record(0, index));
    }

    /// Wakes the readers of the shards for which something was noted.
    pub fn notify(&self) {
        for shard in &self.0 {
            if shard.first_unnotified.load(Ordering::Relaxed) == NONE {
                continue;
            }
            let first = shard.first_unnotified.swap(NONE, Ordering::Relaxed);
            let waiting = shard.lock().take();
            // Its readers may have left.
            let _ = waiting.map(|waiting| waiting.send(first));
        }
    }

    /// An entry after which none that was shown as applied has flows of the shard.
    pub fn last(&self, shard: ShardId) -> u64 {
        self.0[usize::from(shard.0)].last.load(Ordering::Acquire)
    }

    /// Will be told an index before which the shard has no flows but those that are shown as
    /// applied by now, as soon as it may have some from there on.
    pub fn next(&self, shard: ShardId) -> watch::Receiver<u64> {
        let mut waiting = self.0[usize::from(shard.0)].lock();
        let waiting = waiting.get_or_insert_with(|| watch::Sender::new(0));
        waiting.subscribe()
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
