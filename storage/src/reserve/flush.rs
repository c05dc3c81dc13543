//! Makes room for RocksDB's flushes.
//!
//! RocksDB allocates a whole WAL file in advance, so the log needs new space only when the
//! memtables are flushed: for a table file, and for the next WAL file. A flush that finds no space
//! faults the store. While flushes lag, several memtables wait, and each of them needs its table
//! file, also after a restart.
//!
//! Invariant: the reserve gives up space only for a flush that starts at once. A flush is paced, so
//! another program has half a second to take that space. The table file needs less than half of it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::database::RocksDb;
use crate::options::MEMTABLES_MAX;
use crate::store::StoreCore;

/// The space for RocksDB's small files, including a new manifest, which is allocated in advance.
const SMALL_FILES_BYTES: u64 = 8 << 20;

/// The memtables are measured after each of this many parts of their limit has been written.
const MEASUREMENTS_PER_MEMTABLE: u64 = 32;

/// An older measurement must not cause a claim. It may count a memtable that is flushed by now.
const CLAIM_MEASUREMENT_AGE_MAX: Duration = Duration::from_millis(100);

/// Any write repeats an older measurement, so that the disk budget forgets a flushed memtable. An
/// idle node still writes to test its disk.
const MEASUREMENT_AGE_MAX: Duration = Duration::from_secs(10);

/// What a batch may add to the memtables besides its entries.
const BATCH_OVERHEAD_BYTES: u64 = 256;

/// The space that a flush or an open of the database needs, with `unflushed_bytes` in the
/// memtables.
///
/// Even an empty database allocates a WAL file of 1.1 memtables. If that fails on ext4, the file
/// keeps all the free space, and the next write fails.
pub(crate) fn flush_bytes(memtable_bytes: u64, unflushed_bytes: u64) -> u64 {
    let wal_bytes = memtable_bytes + memtable_bytes / 10;
    wal_bytes + unflushed_bytes + SMALL_FILES_BYTES
}

/// The most space that a flush or an open of the database needs.
pub(crate) fn flush_bytes_max(memtable_bytes: u64) -> u64 {
    flush_bytes(memtable_bytes, u64::from(MEMTABLES_MAX) * memtable_bytes)
}

/// Follows the size of the memtables on the writer's thread.
pub(crate) struct FlushPlanner {
    core: Arc<StoreCore>,
    memtable_bytes: u64,
    /// The size of all unflushed memtables at the last measurement.
    measured_bytes: u64,
    measured_at: Instant,
    /// The bytes written since the last measurement.
    unmeasured_bytes: u64,
}

impl FlushPlanner {
    pub(crate) fn new(core: Arc<StoreCore>, memtable_bytes: u64) -> Self {
        FlushPlanner {
            core,
            memtable_bytes,
            measured_bytes: 0,
            measured_at: Instant::now(),
            unmeasured_bytes: 0,
        }
    }

    /// Call before writing a batch with `entry_bytes` of entries. Returns whether a flush is near.
    pub(crate) fn before_write(&mut self, database: &RocksDb, entry_bytes: u64) -> bool {
        let batch_bytes = entry_bytes + BATCH_OVERHEAD_BYTES;

        // RocksDB starts no flush before all memtables together have seven eighths of the limit.
        let near_flush_bytes = self.memtable_bytes / 4 * 3;

        let may_claim =
            self.measured_bytes + self.unmeasured_bytes + batch_bytes >= near_flush_bytes;
        let age_max = if may_claim { CLAIM_MEASUREMENT_AGE_MAX } else { MEASUREMENT_AGE_MAX };
        if self.unmeasured_bytes >= self.memtable_bytes / MEASUREMENTS_PER_MEMTABLE
            || self.measured_at.elapsed() > age_max
        {
            self.record_measurement(database.unflushed_bytes());
        }
        self.unmeasured_bytes += batch_bytes;

        self.measured_bytes + self.unmeasured_bytes >= near_flush_bytes
    }

    /// Call if a flush is near. If the disk has no room for it, this takes the room from the
    /// reserve and flushes.
    pub(crate) fn make_room(&mut self, database: &RocksDb, entry_bytes: u64) {
        let expected = self.measured_bytes + self.unmeasured_bytes;
        let needed_bytes = flush_bytes(self.memtable_bytes, expected.max(self.memtable_bytes));
        let claim = self.core.reserve.claim(needed_bytes);
        if claim.used_reserve {
            // After a failed flush, RocksDB rejects the next write, which faults the store.
            if let Err(error) = database.flush().and_then(|()| database.allocate_wal()) {
                tracing::warn!(%error, "cannot flush the log, although the disk reserve was used");
            }

            self.on_flushed(entry_bytes);
        }
    }

    /// Call if all memtables were flushed before a batch with `entry_bytes` of entries.
    pub(crate) fn on_flushed(&mut self, entry_bytes: u64) {
        self.record_measurement(0);
        self.unmeasured_bytes = entry_bytes + BATCH_OVERHEAD_BYTES;
    }

    fn record_measurement(&mut self, bytes: u64) {
        self.measured_bytes = bytes;
        self.measured_at = Instant::now();
        self.unmeasured_bytes = 0;
        self.core.unflushed_bytes.store(bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Identity, Options, Store};

    #[test]
    fn a_small_write_makes_the_disk_budget_forget_a_flushed_memtable() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options { wal_warm_bytes: 0, ..Options::default() };
        let store = Store::open(dir.path(), &Identity::new("sale", 1, 1), &options).unwrap();
        let core = &store.inner.core;
        let memtable_bytes = options.memtable_bytes as u64;
        let empty_need = store.log_needed_bytes(0);

        let mut planner = FlushPlanner::new(core.clone(), memtable_bytes);
        planner.record_measurement(memtable_bytes / 2);
        assert!(store.log_needed_bytes(0) > empty_need + memtable_bytes);

        planner.measured_at -= 2 * MEASUREMENT_AGE_MAX;
        planner.before_write(core.database.rocks().unwrap(), 0);
        assert!(store.log_needed_bytes(0) < empty_need + memtable_bytes / 4);
    }
}
