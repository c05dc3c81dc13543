//! The state that the handles of a store share with its writer.

use std::fmt::Display;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};

use crate::database::KeyValueDb;
use crate::directory::DataDirectory;
use crate::directory::watermark::SyncWatermark;
use crate::error::KEEP_RUNNING;
use crate::log::state::GroupState;
use crate::recovery::live_wals::LiveWals;
use crate::snapshot::{self, LastVerified};
use crate::stats::WriterCounters;
use crate::{GROUPS_MAX, OpenError, Reserve, WriteError};

/// The state that the handles share with the writer. The field order matters: the database must be
/// dropped before the directory's lock.
pub(crate) struct StoreCore {
    pub(crate) database: KeyValueDb,
    pub(crate) groups: [OnceLock<Arc<GroupState>>; GROUPS_MAX as usize],
    pub(crate) stats: WriterCounters,
    /// The last verified snapshot of each group.
    pub(crate) good_snapshots: [Arc<LastVerified>; GROUPS_MAX as usize],
    pub(crate) snapshot_bytes_read: Arc<AtomicU64>,
    /// Why the store rejects writes, once it has faulted.
    pub(crate) fault: OnceLock<Arc<str>>,
    pub(crate) live_wals: LiveWals,
    /// One bit for each group whose committed index was saved but not yet written.
    pub(crate) dirty_committed: AtomicU64,
    /// Whether the writer is blocked without a timeout, and so will not check `dirty_committed`.
    pub(crate) asleep: AtomicBool,
    pub(crate) reserve: Reserve,
    /// The size of all unflushed memtables when the writer last measured them. Asking RocksDB
    /// costs too much for the disk budget's frequent readings.
    pub(crate) unflushed_bytes: AtomicU64,
    /// The sync watermark file. `None` in a store opened offline.
    pub(super) watermark: Option<SyncWatermark>,
    pub(crate) directory: DataDirectory,
}

const _: () = assert!(GROUPS_MAX as u32 <= u64::BITS, "`dirty_committed` has one bit per group");

impl StoreCore {
    /// Creates the state of a writable store. This completes the directory and deletes unfinished
    /// snapshots.
    pub(crate) fn writable(
        database: KeyValueDb,
        directory: DataDirectory,
    ) -> Result<Arc<Self>, OpenError> {
        let watermark = directory.complete(database.last_change())?;

        let snapshots = directory.snapshots();
        snapshot::remove_unfinished(&snapshots)
            .map_err(|error| OpenError::from_io("clearing", &snapshots, &error))?;

        Ok(Arc::new(Self::new(database, directory, Some(watermark))))
    }

    pub(super) fn new(
        database: KeyValueDb,
        directory: DataDirectory,
        watermark: Option<SyncWatermark>,
    ) -> Self {
        Self {
            database,
            groups: [const { OnceLock::new() }; GROUPS_MAX as usize],
            stats: WriterCounters::default(),
            fault: OnceLock::new(),
            live_wals: LiveWals::default(),
            good_snapshots: std::array::from_fn(|_| Arc::default()),
            snapshot_bytes_read: Arc::default(),
            dirty_committed: AtomicU64::new(0),
            asleep: AtomicBool::new(false),
            reserve: Reserve::new(directory.root()),
            unflushed_bytes: AtomicU64::new(0),
            watermark,
            directory,
        }
    }

    /// Records in the sync watermark that everything up to `change` is durable.
    pub(crate) fn on_synced(&self, change: u64) {
        if let Some(watermark) = &self.watermark {
            watermark.advance(change);
        }
    }

    /// Writes and syncs the sync watermark, which needs no free space. Returns whether that worked.
    pub(crate) fn test_disk(&self) -> bool {
        self.watermark.as_ref().is_none_or(SyncWatermark::sync)
    }

    /// Returns an error if the store has faulted.
    pub(crate) fn check_fault(&self) -> Result<(), WriteError> {
        match self.fault.get() {
            Some(reason) => Err(self.fault_error(reason)),
            None => Ok(()),
        }
    }

    /// Why the store has faulted, if it has. Includes the warning against a restart, if it applies.
    pub(crate) fn fault_description(&self) -> Option<String> {
        let reason = self.fault.get()?;
        if self.must_keep_running() {
            return Some(format!("{reason}; {KEEP_RUNNING}"));
        }
        Some(reason.to_string())
    }

    #[cold]
    fn fault_error(&self, reason: &Arc<str>) -> WriteError {
        WriteError::Faulted { reason: reason.clone(), must_keep_running: self.must_keep_running() }
    }

    /// Whether a restart would lose writes. The files may be deleted after the fault, for example
    /// to make room on a full disk, so the result is never stored.
    fn must_keep_running(&self) -> bool {
        self.database.rocks().is_some_and(|database| self.live_wals.is_any_lost(database))
    }

    /// Faults the store after a disk error, and returns the error for the callers.
    pub(crate) fn on_failure(&self, action: &'static str, error: &dyn Display) -> WriteError {
        let path = self.database.path().display();
        self.set_fault(&format!("{action} {path} failed: {error}"));
        self.fault_error(self.fault.get().expect("the fault is set"))
    }

    /// Faults the store and logs that, unless it has faulted already.
    pub(crate) fn set_fault(&self, why: &str) {
        if self.fault.set(why.into()).is_err() {
            return;
        }

        if self.must_keep_running() {
            let reason = format!("{why}; {KEEP_RUNNING}");
            tracing::error!(reason, "storage fault; the store rejects all writes");
        } else {
            tracing::error!(
                reason = why,
                "storage fault; the store rejects all writes until the node is restarted"
            );
        }
    }
}
