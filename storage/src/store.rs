//! The store of one node: opening, closing, and operations that concern all groups.
//!
//! Invariant: the directory's lock outlives the database, and the database outlives the writer.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use std::thread::{self, JoinHandle};

use crossbeam::channel::{self, Sender};

use crate::batch::Batcher;
use crate::database::{BatchError, KeyValueDb, RocksDb};
use crate::directory::watermark::SyncWatermark;
use crate::directory::{self, DataDirectory};
use crate::log::reader;
use crate::log::state::GroupState;
use crate::operation::WriteOperation;
use crate::recovery::salvage::{self, Damage};
use crate::recovery::wal_check;
use crate::reserve::flush::{SMALL_FILES_BYTES, flush_bytes};
use crate::snapshot::{self, LastVerified};
use crate::stats::WriterCounters;
use crate::writer::WriterThread;
use crate::{
    GROUPS_MAX, GroupId, GroupLog, Identity, IdentityError, OldLogs, OpenError, Options, ReadError,
    Reserve, SnapshotDir, Stats, WriteError,
};

/// More than the space for a new copy of the identity file.
const IDENTITY_BYTES: u64 = 64 << 10;

/// All durable data of one node. Clones share the store, and dropping the last one closes it.
#[derive(Clone)]
pub struct Store {
    pub(crate) inner: Arc<StoreHandle>,
}

/// The state that store and log handles share. The writer has no reference to it, so dropping the
/// last handle stops the writer.
pub(crate) struct StoreHandle {
    pub(crate) core: Arc<StoreCore>,
    /// The writer's queue. `None` after closing, and in a store opened offline.
    pub(crate) queue: RwLock<Option<Sender<WriteOperation>>>,
    writer: Mutex<Option<JoinHandle<()>>>,
    pub(crate) read_only: bool,
    /// Whether the store was opened for salvage, where damaged metadata is skipped.
    is_damaged: bool,
    tail_bytes: usize,
    memtable_bytes: u64,
    loading: Mutex<()>,
    /// The replacement for the writer thread in a simulation.
    #[cfg(feature = "simulation")]
    pub(crate) simulation: Option<Arc<crate::simulation::SimulatedWriter>>,
}

/// The state that the handles share with the writer. The field order matters: the database must be
/// dropped before the directory's lock.
pub(crate) struct StoreCore {
    pub(crate) database: KeyValueDb,
    pub(crate) groups: [OnceLock<Arc<GroupState>>; GROUPS_MAX as usize],
    pub(crate) stats: WriterCounters,
    /// The last verified snapshot of each group.
    pub(crate) good_snapshots: [Arc<LastVerified>; GROUPS_MAX as usize],
    /// Why the store rejects writes, once it has faulted.
    pub(crate) fault: OnceLock<Arc<str>>,
    /// One bit for each group whose committed index was saved but not yet written.
    pub(crate) dirty_committed: AtomicU64,
    /// Whether the writer is blocked without a timeout, and so will not check `dirty_committed`.
    pub(crate) asleep: AtomicBool,
    pub(crate) reserve: Reserve,
    /// The size of the memtables at the writer's last measurement.
    pub(crate) buffered_bytes: AtomicU64,
    /// The sync watermark file. `None` in a store opened offline.
    watermark: Option<SyncWatermark>,
    pub(crate) directory: DataDirectory,
}

const _: () = assert!(
    GROUPS_MAX as u32 <= u64::BITS,
    "`dirty_committed` has one bit per group"
);

impl Store {
    /// Opens the data directory of `identity`, and creates it if it is missing or empty.
    ///
    /// # Errors
    /// See [`OpenError`]. A directory that is refused is left unchanged.
    pub fn open(dir: &Path, identity: &Identity, options: &Options) -> Result<Self, OpenError> {
        let directory = DataDirectory::acquire(dir, identity, directory::has_database)?;
        let path = directory.database();
        if !directory.is_new() {
            check_integrity(&directory, options)?;
        }
        let reserve = Reserve::new(dir);
        let memtable_bytes = options.memtable_bytes as u64;
        let _claim = reserve.claim(flush_bytes(memtable_bytes));
        let database = RocksDb::open(&path, options, directory.is_new())?;
        // Warming only makes syncs faster, so it must not take the last space.
        let warming_bytes = 2 * options.wal_warm_bytes as u64 + flush_bytes(memtable_bytes);
        if reserve.free_bytes().unwrap_or(u64::MAX) >= warming_bytes {
            database.warm(options.wal_warm_bytes)?;
        }
        if !directory.has_integrity_marks() {
            directory.owner().tag_database(&path)?;
        }
        let core = StoreCore::writable(KeyValueDb::Rocks(database), directory)?;
        let (sender, receiver) = channel::bounded(options.queue_operations_max);
        let batcher = Batcher::new(core.clone(), options.sync, options.batch_bytes_max);
        let writer = WriterThread::new(core.clone(), receiver, batcher, memtable_bytes);
        let thread = thread::Builder::new()
            .name("storage-writer".into())
            .spawn(move || writer.run())
            .map_err(|error| OpenError::from_io("starting the writer thread for", dir, &error))?;
        Ok(Self::from_parts(core, Some(sender), Some(thread), options))
    }

    /// Opens the data directory of any stopped node for reading. The database is not modified, and
    /// writes to it are rejected. Snapshots can still be written.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open_offline(dir: &Path) -> Result<Self, OpenError> {
        let options = Options::default();
        let directory = DataDirectory::acquire_existing(dir)?;
        directory.check_database(directory::has_database)?;
        check_integrity(&directory, &options)?;
        let database = RocksDb::open_read_only(&directory.database(), &options)?;
        Ok(Self::from_parts(
            Arc::new(StoreCore::new(KeyValueDb::Rocks(database), directory, None)),
            None,
            None,
            &options,
        ))
    }

    /// Like [`Store::open_offline`], but tolerates damage. Intact data is readable, and reading
    /// damaged data returns an error that names it. If the database is unusable, all logs are empty
    /// but the snapshots are readable. Also returns the damage detected while opening.
    ///
    /// # Errors
    /// The directory cannot be read at all.
    pub fn open_damaged(dir: &Path) -> Result<(Self, Option<Damage>), OpenError> {
        let options = Options::default();
        let directory = DataDirectory::acquire_existing(dir)?;
        // The sync watermark itself may be damaged.
        let (synced, watermark_error) = match directory.synced() {
            Ok(synced) => (synced, None),
            Err(damage) => (None, Some(damage)),
        };
        let (database, damage) = match directory.check_database(directory::has_database) {
            Ok(()) => salvage::open(&directory.database(), &options, synced)?,
            Err(gone) => salvage::without_database(&options, &gone)?,
        };
        let damage = damage.or(watermark_error.map(|error| Damage {
            finding: error.finding(),
            is_end_lost: false,
        }));
        let core = StoreCore::new(KeyValueDb::Rocks(database), directory, None);
        let mut inner = StoreHandle::new(Arc::new(core), None, None, &options);
        inner.is_damaged = true;
        let inner = Arc::new(inner);
        Ok((Self { inner }, damage))
    }

    fn from_parts(
        core: Arc<StoreCore>,
        queue: Option<Sender<WriteOperation>>,
        writer: Option<JoinHandle<()>>,
        options: &Options,
    ) -> Self {
        Self {
            inner: Arc::new(StoreHandle::new(core, queue, writer, options)),
        }
    }

    /// The directory's identity, as stored on disk.
    pub fn identity(&self) -> Identity {
        self.inner.core.directory.identity()
    }

    /// Durably sets the directory's incarnation, and its change feed id if `history` is given. The
    /// update is atomic. This blocks for a few syncs of small files.
    ///
    /// # Errors
    /// `incarnation` is below the directory's, the store was opened offline, or the file cannot be
    /// written.
    pub fn set_incarnation(
        &self,
        incarnation: u64,
        history: Option<String>,
    ) -> Result<(), IdentityError> {
        if self.inner.read_only {
            return Err(IdentityError::ReadOnly {
                dir: self.dir().to_path_buf(),
            });
        }
        let _claim = self.reserve().claim(IDENTITY_BYTES);
        self.inner
            .core
            .directory
            .set_incarnation(incarnation, history)
    }

    /// Durably records that the cluster has moved on to `incarnation` without this node. Does
    /// nothing unless `incarnation` is later than the directory's own. This blocks for a few syncs
    /// of small files.
    ///
    /// # Errors
    /// The store was opened offline, or the file cannot be written.
    pub fn set_outlived_by(&self, incarnation: u64) -> Result<(), IdentityError> {
        if self.inner.read_only {
            return Err(IdentityError::ReadOnly {
                dir: self.dir().to_path_buf(),
            });
        }
        self.inner.core.directory.set_outlived_by(incarnation)
    }

    /// Durably records that all shards now share one log, and where the former logs ended. The
    /// update is atomic. This blocks for a few syncs of small files.
    ///
    /// # Errors
    /// The store was opened offline, or the file cannot be written.
    pub fn set_old_logs(&self, old_logs: OldLogs) -> Result<(), IdentityError> {
        if self.inner.read_only {
            return Err(IdentityError::ReadOnly {
                dir: self.dir().to_path_buf(),
            });
        }
        self.inner.core.directory.set_old_logs(old_logs)
    }

    /// Durably records that Raft groups have been initialized here, unless that is already
    /// recorded. This blocks for a few syncs of small files.
    ///
    /// # Errors
    /// The store was opened offline, or the file cannot be written.
    pub fn set_has_history(&self) -> Result<(), IdentityError> {
        if self.inner.read_only {
            return Err(IdentityError::ReadOnly {
                dir: self.dir().to_path_buf(),
            });
        }
        self.inner.core.directory.set_has_history()
    }

    /// The directory's format version. It is at least [`crate::FIRST_START_FORMAT`].
    pub fn format(&self) -> u64 {
        self.inner.core.directory.format()
    }

    /// Durably raises the directory's format version, so that older binaries refuse to start. Call
    /// this before writing any data in that format. Does nothing if `format` is not higher. This
    /// blocks for a few syncs of small files.
    ///
    /// # Errors
    /// The store was opened offline, or the file cannot be written.
    pub fn raise_format(&self, format: u64) -> Result<(), IdentityError> {
        if self.inner.read_only {
            return Err(IdentityError::ReadOnly {
                dir: self.dir().to_path_buf(),
            });
        }
        let _claim = self.reserve().claim(IDENTITY_BYTES);
        self.inner.core.directory.raise_format(format)
    }

    pub fn dir(&self) -> &Path {
        self.inner.core.directory.root()
    }

    /// The log of `group`. Its metadata is loaded on first use.
    ///
    /// # Errors
    /// The group number is out of range, or its metadata is damaged or contradicts its entries.
    pub fn log(&self, group: GroupId) -> Result<GroupLog, ReadError> {
        let Some(slot) = self.inner.core.groups.get(usize::from(group.0)) else {
            return Err(ReadError::NoSuchGroup {
                group,
                max: GROUPS_MAX - 1,
            });
        };
        let _loading = self
            .inner
            .loading
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some(loaded) = slot.get() {
            return Ok(GroupLog::new(self.inner.clone(), loaded.clone()));
        }
        let (database, tail_bytes) = (&self.inner.core.database, self.inner.tail_bytes);
        let state = if self.inner.is_damaged {
            salvage::load(database, group, tail_bytes)
        } else {
            reader::load(database, group, tail_bytes)?
        };
        let loaded = slot.get_or_init(|| Arc::new(GroupState::new(group, state)));
        Ok(GroupLog::new(self.inner.clone(), loaded.clone()))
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
        self.inner.core.fault.get().map(ToString::to_string)
    }

    /// Makes the store reject all writes until it is reopened, with `why` as the reason.
    pub fn stop_writing(&self, why: &str) {
        let fault = &self.inner.core.fault;
        fault.get_or_init(|| {
            tracing::error!(
                why,
                "storage fault; the store rejects all writes until the node is restarted"
            );
            why.into()
        });
    }

    /// The write statistics since the store was opened.
    pub fn stats(&self) -> Stats {
        self.inner.core.stats.read()
    }

    pub fn snapshots(&self, group: GroupId) -> SnapshotDir {
        let core = &self.inner.core;
        let good = core.good_snapshots[usize::from(group.0)].clone();
        let owner = Arc::new(core.directory.owner());
        let requires_owner_tag = core.watermark.is_some() || core.directory.has_integrity_marks();
        SnapshotDir::new(
            &core.directory.snapshots(),
            group,
            good,
            owner,
            requires_owner_tag,
        )
    }

    /// The disk reserve. It is empty until the owner of the store resizes it.
    pub fn reserve(&self) -> &Reserve {
        &self.inner.core.reserve
    }

    /// The free space that the log needs to go on without new orders, and for the store to open
    /// again. `state_bytes` is the size of the state, which bounds what can still be written about
    /// it. A small store is far from its next flush, and needs little.
    pub fn log_needed_bytes(&self, state_bytes: u64) -> u64 {
        let buffered_bytes = self.inner.core.buffered_bytes.load(Ordering::Relaxed);
        let by_size = SMALL_FILES_BYTES + 3 * (state_bytes + buffered_bytes);
        by_size.min(flush_bytes(self.inner.memtable_bytes))
    }

    /// The bytes that this store can still use on its file system, including its reserve.
    ///
    /// # Errors
    /// `statvfs` failed.
    pub fn disk_free_bytes(&self) -> io::Result<u64> {
        #[cfg(feature = "simulation")]
        if let KeyValueDb::Memory(memory) = &self.inner.core.database {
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

/// Refuses a directory that has lost data or contains another node's files.
fn check_integrity(directory: &DataDirectory, options: &Options) -> Result<(), OpenError> {
    let database = directory.database();
    let synced = directory.synced()?;
    if directory.has_integrity_marks() {
        directory.owner().check_database(&database)?;
        snapshot::check_owner(&directory.snapshots(), &directory.owner())?;
    }
    wal_check::check(&database, options, synced)
}

impl StoreCore {
    /// Creates the state of a writable store. This completes the directory and deletes unfinished
    /// snapshots.
    pub(crate) fn writable(
        database: KeyValueDb,
        directory: DataDirectory,
    ) -> Result<Arc<Self>, OpenError> {
        let synced = directory.complete(database.last_change())?;
        let snapshots = directory.snapshots();
        snapshot::remove_unfinished(&snapshots)
            .map_err(|error| OpenError::from_io("clearing", &snapshots, &error))?;
        Ok(Arc::new(Self::new(database, directory, Some(synced))))
    }

    fn new(
        database: KeyValueDb,
        directory: DataDirectory,
        watermark: Option<SyncWatermark>,
    ) -> Self {
        Self {
            database,
            groups: [const { OnceLock::new() }; GROUPS_MAX as usize],
            stats: WriterCounters::default(),
            fault: OnceLock::new(),
            good_snapshots: std::array::from_fn(|_| Arc::default()),
            dirty_committed: AtomicU64::new(0),
            asleep: AtomicBool::new(false),
            reserve: Reserve::new(directory.root()),
            buffered_bytes: AtomicU64::new(0),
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

    /// Returns an error if the store has faulted.
    pub(crate) fn check_fault(&self) -> Result<(), WriteError> {
        match self.fault.get() {
            Some(reason) => Err(WriteError::Faulted {
                reason: reason.clone(),
            }),
            None => Ok(()),
        }
    }

    /// Faults the store after a disk error, and returns the error for the callers.
    pub(crate) fn on_failure(&self, action: &'static str, error: &BatchError) -> WriteError {
        let path = self.database.path().display();
        let reason = format!("{action} {path} failed: {error}");
        tracing::error!(
            reason,
            "storage fault; the store rejects all writes until the node is restarted"
        );
        WriteError::Faulted {
            reason: self.fault.get_or_init(|| reason.into()).clone(),
        }
    }
}

impl StoreHandle {
    pub(crate) fn new(
        core: Arc<StoreCore>,
        queue: Option<Sender<WriteOperation>>,
        writer: Option<JoinHandle<()>>,
        options: &Options,
    ) -> Self {
        Self {
            core,
            read_only: queue.is_none(),
            is_damaged: false,
            queue: RwLock::new(queue),
            writer: Mutex::new(writer),
            tail_bytes: options.tail_bytes_per_group,
            memtable_bytes: options.memtable_bytes as u64,
            loading: Mutex::new(()),
            #[cfg(feature = "simulation")]
            simulation: None,
        }
    }

    /// Whether this store's simulated process has ended. Always false for a real store.
    #[cfg(not(feature = "simulation"))]
    #[expect(
        clippy::unused_self,
        reason = "same signature as with the simulation feature"
    )]
    pub(crate) fn has_ended(&self) -> bool {
        false
    }

    /// Does nothing, because the real writer thread waits on the queue.
    #[cfg(not(feature = "simulation"))]
    #[expect(
        clippy::unused_self,
        reason = "same signature as with the simulation feature"
    )]
    pub(crate) fn on_queued(&self) {}

    /// Does nothing, because the real writer thread writes the queued operations.
    #[cfg(not(feature = "simulation"))]
    #[expect(
        clippy::unused_self,
        reason = "same signature as with the simulation feature"
    )]
    pub(crate) fn run_simulation(&self) {}

    fn stop(&self) {
        self.queue
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        let writer = self
            .writer
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        // A callback may drop the last handle on the writer thread. That thread cannot join itself,
        // and exits on its own.
        if let Some(writer) = writer.filter(|writer| writer.thread().id() != thread::current().id())
            && writer.join().is_err()
        {
            tracing::error!(dir = %self.core.directory.root().display(), "the storage writer thread panicked");
        }
    }
}

impl Drop for StoreHandle {
    fn drop(&mut self) {
        self.stop();
    }
}
