//! Counts how much the sales log and the shards have grown since the last snapshot. The compactor
//! decides from that when the next one is due, and how much disk space it needs.
//!
//! The log is counted in [long bytes](qiang_engine::ChangeSet::long_bytes). A short record takes
//! as much space in a snapshot as a long one, and nearly as long to replay.
//!
//! Invariant: the counts start at the newest snapshot, whether this node has built it, loaded it at
//! a start, or received it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The sizes at one log index.
#[derive(Debug, Clone, Copy, Default)]
pub struct SizeMark {
    index: u64,
    log_bytes: u64,
    shards_bytes: u64,
}

/// The growth since the last snapshot.
#[derive(Debug, Default)]
pub struct SnapshotGrowth {
    /// Long bytes of entries applied since the process started.
    log_bytes: AtomicU64,
    last_snapshot: Mutex<SizeMark>,
    /// The snapshot that this node began last. Its file exists before Raft has adopted it.
    last_build: Mutex<SizeMark>,
}

impl SnapshotGrowth {
    pub fn on_applied(&self, entry_bytes: u64) {
        self.log_bytes.fetch_add(entry_bytes, Ordering::Relaxed);
    }

    /// The current sizes, for a snapshot that ends at `index`.
    pub fn mark(&self, index: u64, shards_bytes: u64) -> SizeMark {
        SizeMark { index, log_bytes: self.log_bytes.load(Ordering::Relaxed), shards_bytes }
    }

    /// Call before a snapshot with these sizes is written.
    pub fn on_building(&self, mark: SizeMark) {
        *self.last_build.lock().unwrap_or_else(PoisonError::into_inner) = mark;
    }

    /// Counts from a snapshot that this node has built, unless it has loaded a newer one meanwhile.
    pub fn on_built(&self, mark: SizeMark) {
        let mut last_snapshot = self.lock();
        if mark.index >= last_snapshot.index {
            *last_snapshot = mark;
        }
    }

    /// Counts from a snapshot that has replaced the shards.
    pub fn on_loaded(&self, index: u64, shards_bytes: u64) {
        *self.lock() = self.mark(index, shards_bytes);
    }

    /// The bytes of log that no snapshot covers.
    pub fn log_bytes(&self) -> u64 {
        let covered_bytes = self.lock().log_bytes;
        self.log_bytes.load(Ordering::Relaxed).saturating_sub(covered_bytes)
    }

    /// The bytes of log after the newest snapshot file, which ends at `index`. Unlike
    /// [`Self::log_bytes`], this does not wait for [`Self::on_built`].
    pub fn log_bytes_after(&self, index: u64) -> u64 {
        let last_build = *self.last_build.lock().unwrap_or_else(PoisonError::into_inner);
        if index != last_build.index || index <= self.lock().index {
            return self.log_bytes();
        }
        self.log_bytes.load(Ordering::Relaxed).saturating_sub(last_build.log_bytes)
    }

    /// How much larger shards of `current_bytes` are than at the last snapshot. 0 if they shrank.
    pub fn shards_bytes(&self, current_bytes: u64) -> u64 {
        current_bytes.saturating_sub(self.lock().shards_bytes)
    }

    fn lock(&self) -> MutexGuard<'_, SizeMark> {
        self.last_snapshot.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_applied_during_a_build_counts_towards_the_next_snapshot() {
        let growth = SnapshotGrowth::default();
        growth.on_applied(100);
        let mark = growth.mark(1, 80);
        growth.on_applied(30);
        growth.on_built(mark);

        assert_eq!((growth.log_bytes(), growth.shards_bytes(105)), (30, 25));
        assert_eq!(growth.shards_bytes(60), 0, "orders were purged");
    }

    #[test]
    fn a_snapshot_that_arrives_during_a_build_does_not_count_as_growth() {
        let growth = SnapshotGrowth::default();
        growth.on_applied(100);
        let mark = growth.mark(1, 80);
        growth.on_applied(30);
        growth.on_loaded(9, 5_000);
        growth.on_built(mark);

        assert_eq!((growth.log_bytes(), growth.shards_bytes(5_000)), (0, 0));
    }
}
