//! The store of one node, and the operations that concern all groups. `open` opens it, and
//! `identity` updates its identity file. `handle` and `shared` have the state behind it.
//!
//! Invariant: the directory's lock outlives the database, and the database outlives the writer.

mod handle;
mod identity;
mod open;
mod shared;

use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

use crossbeam::channel::TrySendError;

use crate::log::reader;
use crate::log::state::GroupState;
use crate::operation::{TestCallback, WriteOperation};
use crate::recovery::salvage;
use crate::reserve::flush::{flush_bytes, flush_bytes_max};
use crate::{GROUPS_MAX, GroupId, GroupLog, ReadError, Reserve, SnapshotDir, Stats, WriteError};

pub(crate) use self::handle::StoreHandle;
pub(crate) use self::shared::StoreCore;

/// All durable data of one node. Clones share the store, and dropping the last one closes it.
#[derive(Clone)]
pub struct Store {
    pub(crate) inner: Arc<StoreHandle>,
}

impl Store {
    pub fn dir(&self) -> &Path {
        self.inner.core.directory.root()
    }

    /// The log of `group`. Its metadata is loaded on first use.
    ///
    /// # Errors
    /// The group number is out of range, or its metadata is damaged or contradicts its entries.
    pub fn log(&self, group: GroupId) -> Result<GroupLog, ReadError> {
        let Some(slot) = self.inner.core.groups.get(usize::from(group.0)) else {
            return Err(ReadError::NoSuchGroup { group, max: GROUPS_MAX - 1 });
        };

        let _loading = self.inner.loading.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(group_state) = slot.get() {
            return Ok(GroupLog::new(self.inner.clone(), group_state.clone()));
        }

        let database = &self.inner.core.database;
        let tail_bytes = self.inner.tail_bytes;
        let state = if self.inner.is_damaged {
            salvage::load(database, group, tail_bytes)
        } else {
            reader::load(database, group, tail_bytes)?
        };

        let group_state = slot.get_or_init(|| Arc::new(GroupState::new(group, state)));
        Ok(GroupLog::new(self.inner.clone(), group_state.clone()))
    }

    /// The groups that have entries, a floor or a committed index on disk, in order. A vote or a
    /// tombstone does not count.
    ///
    /// # Errors
    /// The database cannot be read.
    pub fn groups(&self) -> Result<Vec<GroupId>, ReadError> {
        reader::groups(&self.inner.core.database)
    }

    /// Why the store rejects writes, or `None` if it is healthy. A fault lasts until the store is
    /// reopened.
    pub fn fault(&self) -> Option<String> {
        self.inner.core.fault_description()
    }

    /// The first damaged log entry that a read has found since the store was opened. The store
    /// keeps working, but it may fail to open again.
    pub fn corruption(&self) -> Option<String> {
        self.inner.core.database.rocks()?.corruption.get().cloned()
    }

    /// Makes the store reject all writes until it is reopened, with `why` as the reason.
    pub fn stop_writing(&self, why: &str) {
        self.inner.core.set_fault(why);
    }

    /// Tests the disk with one sync, after the queued writes. If those need a sync, the test shares
    /// it. No log changes, and the statistics do not count the test. This never blocks: the test
    /// fails at once if the writer's queue is full.
    ///
    /// If another program has deleted write-ahead log files, the test first repairs the database.
    pub fn test_disk(&self, done: TestCallback) {
        let test = WriteOperation::TestDisk(done);
        let queue = self.inner.queue.read().unwrap_or_else(PoisonError::into_inner);
        let refused = match queue.as_ref() {
            Some(queue) => queue.try_send(test).err().map(TrySendError::into_inner),
            None => Some(test),
        };
        drop(queue);

        match refused {
            Some(test) => test.finish(Err(WriteError::Closed)),
            None => self.inner.on_queued(),
        }
    }

    /// The write statistics since the store was opened.
    pub fn stats(&self) -> Stats {
        self.inner.core.stats.read()
    }

    /// The bytes of snapshots that were verified or loaded since the store was opened.
    pub fn snapshot_bytes_read(&self) -> u64 {
        self.inner.core.snapshot_bytes_read.load(Ordering::Relaxed)
    }

    pub fn snapshots(&self, group: GroupId) -> SnapshotDir {
        let core = &self.inner.core;
        let last_verified = core.good_snapshots[usize::from(group.0)].clone();
        let owner = Arc::new(core.directory.owner());
        let requires_owner_tag = core.watermark.is_some() || core.directory.has_integrity_marks();

        SnapshotDir::new(
            &core.directory.snapshots(),
            group,
            last_verified,
            core.snapshot_bytes_read.clone(),
            owner,
            requires_owner_tag,
            core.reserve.clone(),
        )
    }

    /// The disk reserve. It is empty until the owner of the store resizes it.
    pub fn reserve(&self) -> &Reserve {
        &self.inner.core.reserve
    }

    /// The free space that the log needs to go on without new orders, and for the store to open
    /// again. `state_bytes` is the size of the state, which bounds what can still be written about
    /// it. A small store is far from its next flush, and needs less.
    pub fn log_needed_bytes(&self, state_bytes: u64) -> u64 {
        let memtable_bytes = self.inner.memtable_bytes;
        let unflushed_bytes = self.inner.core.unflushed_bytes.load(Ordering::Relaxed);

        let by_size = flush_bytes(memtable_bytes, 3 * (state_bytes + unflushed_bytes));
        by_size.min(flush_bytes_max(memtable_bytes))
    }

    /// The part of [`Store::log_needed_bytes`] that one flush needs.
    pub fn flush_needed_bytes(&self, state_bytes: u64) -> u64 {
        let memtable_bytes = self.inner.memtable_bytes;
        self.log_needed_bytes(state_bytes).min(flush_bytes(memtable_bytes, memtable_bytes))
    }

    /// The bytes that this store can still use on its file system, including its reserve.
    ///
    /// # Errors
    /// `statvfs` failed.
    pub fn disk_free_bytes(&self) -> io::Result<u64> {
        #[cfg(feature = "simulation")]
        if let crate::database::KeyValueDb::Memory(memory) = &self.inner.core.database {
            return Ok(memory.free_bytes());
        }

        let reserve = self.reserve();
        Ok(reserve.free_bytes()?.saturating_add(reserve.bytes()))
    }

    /// Writes the queued operations and stops the writer. Later writes are rejected, but reads
    /// still work. The directory is unlocked when the last handle of the store or of a log is
    /// dropped.
    pub fn close(self) {
        self.inner.run_simulation();
        self.inner.stop();
    }
}
