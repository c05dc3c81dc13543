//! The store of one node: opening, closing, and what concerns all groups.
//!
//! Invariant: the directory's lock outlives the database, and the database outlives the writer.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use std::thread::{self, JoinHandle};

use crossbeam::channel::{self, Sender};

use crate::batch::Batcher;
use crate::database::{BatchError, Database, RocksDb};
use crate::directory::{self, Directory};
use crate::group::Group;
use crate::operation::Operation;
use crate::reader;
use crate::salvage::{self, Damage};
use crate::snapshot::{self, KnownGood};
use crate::stats::Counters;
use crate::synced::Synced;
use crate::wal_check;
use crate::writer::Writer;
use crate::{
    GROUPS_MAX, GroupId, GroupLog, Identity, IncarnationError, OldLogs, OpenError, Options,
    ReadError, SnapshotDir, Stats, WriteError,
};

/// All that is durable on one node. Clones share it; the last one dropped closes it.
#[derive(Clone)]
pub struct Store {
    pub(crate) inner: Arc<Inner>,
}

/// What handles share, and the writer does not have: dropping the last of it ends the writer.
pub(crate) struct Inner {
    pub(crate) core: Arc<Core>,
    /// `None` once closed, and in a store opened offline.
    pub(crate) queue: RwLock<Option<Sender<Operation>>>,
    writer: Mutex<Option<JoinHandle<()>>>,
    pub(crate) read_only: bool,
    /// Whether what is damaged is passed over.
    is_damaged: bool,
    tail_bytes: usize,
    loading: Mutex<()>,
    /// What takes the place of the writer's thread in a simulation.
    #[cfg(feature = "simulation")]
    pub(crate) simulation: Option<Arc<crate::simulation::Simulation>>,
}

/// What handles and writer share. Fields are dropped in this order: the database before the lock.
pub(crate) struct Core {
    pub(crate) database: Database,
    pub(crate) groups: [OnceLock<Arc<Group>>; GROUPS_MAX as usize],
    pub(crate) stats: Counters,
    /// What is known of each group's snapshots.
    pub(crate) good_snapshots: [Arc<KnownGood>; GROUPS_MAX as usize],
    /// Why the store takes no more writes.
    pub(crate) fault: OnceLock<Arc<str>>,
    /// One bit per group whose committed index was saved and is not yet written.
    pub(crate) lazy: AtomicU64,
    /// Whether the writer waits without looking at `lazy` again.
    pub(crate) asleep: AtomicBool,
    /// Where the writer notes how far it has come; `None` offline.
    synced: Option<Synced>,
    pub(crate) directory: Directory,
}

const _: () = assert!(
    GROUPS_MAX as u32 <= u64::BITS,
    "`lazy` has one bit per group"
);

impl Store {
    /// Opens the data directory of `identity`, creating it if it is absent or empty.
    ///
    /// # Errors
    /// See [`OpenError`]; a directory that is refused is left as it was.
    pub fn open(dir: &Path, identity: &Identity, options: &Options) -> Result<Self, OpenError> {
        let directory = Directory::take(dir, identity, directory::has_database)?;
        let path = directory.database();
        if !directory.is_new() {
            check_parts(&directory, options)?;
        }
        let database = RocksDb::open(&path, options, directory.is_new())?;
        database.warm(options.wal_warm_bytes)?;
        if !directory.is_checked() {
            directory.owner().name_database(&path)?;
        }
        let core = Core::in_use(Database::Rocks(database), directory)?;
        let (sender, receiver) = channel::bounded(options.queue_operations_max);
        let batcher = Batcher::new(core.clone(), options.sync, options.batch_bytes_max);
        let writer = Writer::new(core.clone(), receiver, batcher);
        let thread = thread::Builder::new()
            .name("storage-writer".into())
            .spawn(move || writer.run())
            .map_err(|error| OpenError::from_io("starting the writer's thread for", dir, &error))?;
        Ok(Self::from_parts(core, Some(sender), Some(thread), options))
    }

    /// Opens the data directory of a stopped node for reading, whosever it is. Nothing in its
    /// database is changed; every write is refused. Snapshots can be written.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open_offline(dir: &Path) -> Result<Self, OpenError> {
        let options = Options::default();
        let directory = Directory::take_existing(dir)?;
        directory.check_database(directory::has_database)?;
        check_parts(&directory, &options)?;
        let database = RocksDb::open_read_only(&directory.database(), &options)?;
        Ok(Self::from_parts(
            Arc::new(Core::new(Database::Rocks(database), directory, None)),
            None,
            None,
            &options,
        ))
    }

    /// The same, whatever is damaged: what is whole can be read, and what is not is named when it
    /// is read. Without a usable database no log has any entry, and snapshots can be read. Says
    /// beside it what was found to be damaged already.
    ///
    /// # Errors
    /// If the directory cannot be read at all.
    pub fn open_damaged(dir: &Path) -> Result<(Self, Option<Damage>), OpenError> {
        let options = Options::default();
        let directory = Directory::take_existing(dir)?;
        // The note of that may be what is damaged.
        let (synced, note) = match directory.synced() {
            Ok(synced) => (synced, None),
            Err(damage) => (None, Some(damage)),
        };
        let (database, damage) = match directory.check_database(directory::has_database) {
            Ok(()) => salvage::open(&directory.database(), &options, synced)?,
            Err(gone) => salvage::without_database(&options, &gone)?,
        };
        let damage = damage.or(note.map(|error| Damage {
            finding: error.finding(),
            is_end_lost: false,
        }));
        let core = Core::new(Database::Rocks(database), directory, None);
        let mut inner = Inner::new(Arc::new(core), None, None, &options);
        inner.is_damaged = true;
        let inner = Arc::new(inner);
        Ok((Self { inner }, damage))
    }

    fn from_parts(
        core: Arc<Core>,
        queue: Option<Sender<Operation>>,
        writer: Option<JoinHandle<()>>,
        options: &Options,
    ) -> Self {
        Self {
            inner: Arc::new(Inner::new(core, queue, writer, options)),
        }
    }

    /// Whose data this is, with the incarnation that is on disk.
    pub fn identity(&self) -> Identity {
        self.inner.core.directory.identity()
    }

    /// Lets the directory belong to `incarnation` from now on: durable on return, and after a crash
    /// in between it is the old one or the new one. Its flows belong to `history` then, if that is
    /// given. Blocks for a few syncs of small files.
    ///
    /// # Errors
    /// If `incarnation` is below the directory's, the store was opened offline,
    /// or the file cannot be written.
    pub fn set_incarnation(
        &self,
        incarnation: u64,
        history: Option<String>,
    ) -> Result<(), IncarnationError> {
        if self.inner.read_only {
            return Err(IncarnationError::ReadOnly {
                dir: self.dir().to_path_buf(),
            });
        }
        self.inner
            .core
            .directory
            .set_incarnation(incarnation, history)
    }

    /// Writes down that the cluster lives on in `incarnation`, in which this node has no
    /// part; durable on return. Nothing where the directory's own is not before that. Blocks
    /// for a few syncs of small files.
    ///
    /// # Errors
    /// If the store was opened offline, or the file cannot be written.
    pub fn set_outlived_by(&self, incarnation: u64) -> Result<(), IncarnationError> {
        if self.inner.read_only {
            return Err(IncarnationError::ReadOnly {
                dir: self.dir().to_path_buf(),
            });
        }
        self.inner.core.directory.set_outlived_by(incarnation)
    }

    /// Has the cluster's shards share one log from now on, after logs that ended so: durable on
    /// return, and after a crash in between it is as before or done. Blocks for a few syncs of
    /// small files.
    ///
    /// # Errors
    /// If the store was opened offline, or the file cannot be written.
    pub fn set_old_logs(&self, old_logs: OldLogs) -> Result<(), IncarnationError> {
        if self.inner.read_only {
            return Err(IncarnationError::ReadOnly {
                dir: self.dir().to_path_buf(),
            });
        }
        self.inner.core.directory.set_old_logs(old_logs)
    }

    /// Writes down that groups were begun here for good; durable on return. Nothing if that is
    /// known. Blocks for a few syncs of small files.
    ///
    /// # Errors
    /// If the store was opened offline, or the file cannot be written.
    pub fn set_has_history(&self) -> Result<(), IncarnationError> {
        if self.inner.read_only {
            return Err(IncarnationError::ReadOnly {
                dir: self.dir().to_path_buf(),
            });
        }
        self.inner.core.directory.set_has_history()
    }

    /// The version of the directory, and at least that which a first start gives it.
    pub fn format(&self) -> u64 {
        self.inner.core.directory.format()
    }

    /// Gives the directory a later version, before anything of that is written to it: programs that
    /// do not know it refuse the directory from then on. Durable on return; nothing if it is no
    /// later one. Blocks for a few syncs of small files.
    ///
    /// # Errors
    /// If the store was opened offline, or the file cannot be written.
    pub fn raise_format(&self, format: u64) -> Result<(), IncarnationError> {
        if self.inner.read_only {
            return Err(IncarnationError::ReadOnly {
                dir: self.dir().to_path_buf(),
            });
        }
        self.inner.core.directory.raise_format(format)
    }

    /// The data directory.
    pub fn dir(&self) -> &Path {
        self.inner.core.directory.root()
    }

    /// The log of `group`, which is read on first use: floor, first, last, vote, committed.
    ///
    /// # Errors
    /// If the group cannot be, or what is kept beside its entries is damaged or contradicts them.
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
        let loaded = slot.get_or_init(|| Arc::new(Group::new(group, state)));
        Ok(GroupLog::new(self.inner.clone(), loaded.clone()))
    }

    /// The groups that this node holds, in order: those with entries, a floor, or a committed index
    /// on disk. A vote and a tombstone do not count.
    ///
    /// # Errors
    /// If the database cannot be read.
    pub fn groups(&self) -> Result<Vec<GroupId>, ReadError> {
        reader::groups(&self.inner.core.database)
    }

    /// Why the store takes no more writes; `None` while it does. It stays so
    /// until the store is opened again.
    pub fn fault(&self) -> Option<String> {
        self.inner.core.fault.get().map(ToString::to_string)
    }

    /// Takes no more writes, for this reason, until the store is opened again.
    pub fn stop_writing(&self, why: &str) {
        let fault = &self.inner.core.fault;
        fault.get_or_init(|| {
            tracing::error!(why, "the store takes no more writes");
            why.into()
        });
    }

    /// What the writer has done since the store was opened.
    pub fn stats(&self) -> Stats {
        self.inner.core.stats.read()
    }

    /// The snapshots of `group`.
    pub fn snapshots(&self, group: GroupId) -> SnapshotDir {
        let core = &self.inner.core;
        let good = core.good_snapshots[usize::from(group.0)].clone();
        let owner = Arc::new(core.directory.owner());
        let is_named = core.synced.is_some() || core.directory.is_checked();
        SnapshotDir::new(&core.directory.snapshots(), group, good, owner, is_named)
    }

    /// Bytes that this user may still write to the file system of the data directory.
    ///
    /// # Errors
    /// If the system does not say.
    pub fn disk_free_bytes(&self) -> io::Result<u64> {
        #[cfg(feature = "simulation")]
        if let Database::Memory(memory) = &self.inner.core.database {
            return Ok(memory.free_bytes());
        }
        let found = rustix::fs::statvfs(self.dir())?;
        Ok(found.f_bavail.saturating_mul(found.f_frsize))
    }

    /// Writes what waits and stops the writer. Every later write is refused; reads
    /// go on. The directory is free for another process when the last handle, of
    /// the store or of a log, is gone.
    pub fn close(self) {
        self.inner.run_simulation();
        self.inner.stop();
    }
}

/// Refuses a directory that holds less than it had, or something of another node's.
fn check_parts(directory: &Directory, options: &Options) -> Result<(), OpenError> {
    let database = directory.database();
    let synced = directory.synced()?;
    if directory.is_checked() {
        directory.owner().check_database(&database)?;
        snapshot::check_owner(&directory.snapshots(), &directory.owner())?;
    }
    wal_check::check(&database, options, synced)
}

impl Core {
    /// Of a directory that is going to be written: complete, and without what writers of
    /// snapshots left that were killed.
    pub(crate) fn in_use(database: Database, directory: Directory) -> Result<Arc<Self>, OpenError> {
        let synced = directory.complete(database.last_change())?;
        let snapshots = directory.snapshots();
        snapshot::remove_unfinished(&snapshots)
            .map_err(|error| OpenError::from_io("clearing", &snapshots, &error))?;
        Ok(Arc::new(Self::new(database, directory, Some(synced))))
    }

    fn new(database: Database, directory: Directory, synced: Option<Synced>) -> Self {
        Self {
            database,
            groups: [const { OnceLock::new() }; GROUPS_MAX as usize],
            stats: Counters::default(),
            fault: OnceLock::new(),
            good_snapshots: std::array::from_fn(|_| Arc::default()),
            lazy: AtomicU64::new(0),
            asleep: AtomicBool::new(false),
            synced,
            directory,
        }
    }

    /// Notes that everything up to this change is durable.
    pub(crate) fn on_synced(&self, change: u64) {
        if let Some(synced) = &self.synced {
            synced.note(change);
        }
    }

    /// Refuses if the store takes no more writes.
    pub(crate) fn check_fault(&self) -> Result<(), WriteError> {
        match self.fault.get() {
            Some(reason) => Err(WriteError::Faulted {
                reason: reason.clone(),
            }),
            None => Ok(()),
        }
    }

    /// After a failure on the disk the store takes no more writes: says why.
    pub(crate) fn on_failure(&self, action: &'static str, error: &BatchError) -> WriteError {
        let path = self.database.path().display();
        let reason = format!("{action} {path} failed: {error}");
        tracing::error!(reason, "the store takes no more writes");
        WriteError::Faulted {
            reason: self.fault.get_or_init(|| reason.into()).clone(),
        }
    }
}

impl Inner {
    pub(crate) fn new(
        core: Arc<Core>,
        queue: Option<Sender<Operation>>,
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
            loading: Mutex::new(()),
            #[cfg(feature = "simulation")]
            simulation: None,
        }
    }

    /// Whether the process that this store belongs to is gone, which only a simulation survives.
    #[cfg(not(feature = "simulation"))]
    #[expect(clippy::unused_self, reason = "as in a simulation")]
    pub(crate) fn is_over(&self) -> bool {
        false
    }

    /// Notes that something waits for the writer. Its thread waits on the queue itself.
    #[cfg(not(feature = "simulation"))]
    #[expect(clippy::unused_self, reason = "as in a simulation")]
    pub(crate) fn on_queued(&self) {}

    /// Writes and syncs everything that waits, where there is no writer's thread.
    #[cfg(not(feature = "simulation"))]
    #[expect(clippy::unused_self, reason = "as in a simulation")]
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
        // A callback may drop the last handle on the writer's own
        // thread, which ends by itself then.
        if let Some(writer) = writer.filter(|writer| writer.thread().id() != thread::current().id())
            && writer.join().is_err()
        {
            tracing::error!(dir = %self.core.directory.root().display(), "the storage writer's thread panicked");
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.stop();
    }
}
