//! Admits one backup at a time, and keeps retention from deleting the log entries that it replays.
//! A backup reads those entries several times, and is only as fast as its client.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The slot's value while no backup is being taken.
const FREE: u64 = u64::MAX;

/// Holds the first entry of the sales log that the running backup needs.
pub struct BackupSlot(Arc<AtomicU64>);

/// Occupies the slot until it is dropped.
pub struct BackupGuard(Arc<AtomicU64>);

impl Default for BackupSlot {
    fn default() -> Self {
        BackupSlot(Arc::new(AtomicU64::new(FREE)))
    }
}

impl BackupSlot {
    /// Takes the slot, unless a backup has it. At first, the backup keeps the whole log.
    pub fn try_take(&self) -> Option<BackupGuard> {
        self.0.compare_exchange(FREE, 0, Ordering::AcqRel, Ordering::Acquire).ok()?;
        Some(BackupGuard(self.0.clone()))
    }

    /// The index before which no backup needs any entry.
    pub fn kept_from(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }
}

impl BackupGuard {
    /// Releases the entries before `index`.
    pub fn keep_from(&self, index: u64) {
        self.0.store(index, Ordering::Release);
    }
}

impl Drop for BackupGuard {
    fn drop(&mut self) {
        self.0.store(FREE, Ordering::Release);
    }
}
