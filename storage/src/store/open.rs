//! Opens a store: for writing, offline, or despite damage.

use std::env;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use crossbeam::channel::{self, Sender};

use super::{Store, StoreCore, StoreHandle};
use crate::batch::Batcher;
use crate::database::{KeyValueDb, RocksDb};
use crate::directory::{self, DataDirectory, INCOMING};
use crate::operation::WriteOperation;
use crate::recovery::salvage::{self, Damage};
use crate::recovery::torn_manifest::TornManifest;
use crate::recovery::{manifest_check, wal_check};
use crate::reserve::flush::{flush_bytes, flush_bytes_max};
use crate::snapshot;
use crate::writer::WriterThread;
use crate::{Identity, OpenError, Options, Reserve};

impl Store {
    /// Opens the data directory of `identity`, and creates it if it is missing or empty.
    ///
    /// # Errors
    /// See [`OpenError`]. A directory that is refused is left unchanged.
    pub fn open(dir: &Path, identity: &Identity, options: &Options) -> Result<Self, OpenError> {
        let directory = DataDirectory::acquire(dir, identity, directory::has_database)?;
        let path = directory.database();
        // A node may have no other writable directory, so the check uses the node's own.
        if !directory.is_new()
            && let Some(torn) = check_integrity(&directory, options, dir)?
        {
            torn.repair()?;
        }

        // A killed process may have left a partial snapshot. The database may need that space.
        drop(fs::remove_dir_all(dir.join(INCOMING)));

        let reserve = Reserve::new(dir);
        let memtable_bytes = options.memtable_bytes as u64;
        let _claim = reserve.claim(open_bytes(&directory, options, &reserve)?);

        // This check may need some of the claimed space.
        if !directory.is_new() {
            manifest_check::check(&path, options, dir)?;
        }

        let database = RocksDb::open(&path, options, directory.is_new())?;
        directory.deny_others();

        // Warming only makes syncs faster, so it must not take the last space.
        let warming_bytes = 2 * options.wal_warm_bytes as u64 + flush_bytes_max(memtable_bytes);
        if reserve.free_bytes().unwrap_or(u64::MAX) >= warming_bytes {
            database.warm(options.wal_warm_bytes)?;
        }

        if !directory.has_integrity_marks() {
            directory.owner().tag_database(&path)?;
        }

        let core = StoreCore::writable(KeyValueDb::Rocks(database), directory)?;

        // This comes after the small files, because it may take all the free space.
        core.database
            .rocks()
            .map_or(Ok(()), RocksDb::allocate_wal)
            .map_err(|error| OpenError::from_rocksdb("preparing", &path, &error))?;

        let (sender, receiver) = channel::bounded(options.queue_operations_max);
        let batcher = Batcher::new(core.clone(), options.sync, options.batch_bytes_max);
        let writer = WriterThread::new(core.clone(), receiver, batcher, options);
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

        let temp_dir = env::temp_dir();
        let database = if let Some(torn) = check_integrity(&directory, &options, &temp_dir)? {
            torn.open_read_only(&options)?
        } else {
            manifest_check::check(&directory.database(), &options, &temp_dir)?;
            RocksDb::open_read_only(&directory.database(), &options)?
        };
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
            Err(loss) => salvage::without_database(&options, &loss)?,
        };
        let damage = damage
            .or(watermark_error
                .map(|error| Damage { finding: error.finding(), is_end_lost: false }));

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
        Self { inner: Arc::new(StoreHandle::new(core, queue, writer, options)) }
    }
}

/// The space to claim for opening the database, which flushes everything that its WAL holds.
///
/// Another program may take whatever the reserve releases. So if the disk is nearly full, this
/// replays the WAL in memory to find the real need, instead of assuming the worst.
fn open_bytes(
    directory: &DataDirectory,
    options: &Options,
    reserve: &Reserve,
) -> Result<u64, OpenError> {
    let memtable_bytes = options.memtable_bytes as u64;
    let bytes_max = flush_bytes_max(memtable_bytes);
    let is_nearly_full = reserve.free_bytes().is_ok_and(|free_bytes| free_bytes < bytes_max);
    if directory.is_new() || !is_nearly_full {
        return Ok(bytes_max);
    }

    // RocksDB stops measuring a memtable once it is full, so the replay gets one that holds all.
    let replay_options = Options { memtable_bytes: bytes_max as usize, ..options.clone() };
    let replayed = RocksDb::open_read_only(&directory.database(), &replay_options)?;
    Ok(flush_bytes(memtable_bytes, replayed.unflushed_bytes().max(memtable_bytes)))
}

/// Refuses a directory that has lost data or contains another node's files. Returns its manifest if
/// that is torn. Checking such a manifest takes some files in `temp_dir`.
fn check_integrity(
    directory: &DataDirectory,
    options: &Options,
    temp_dir: &Path,
) -> Result<Option<TornManifest>, OpenError> {
    let database = directory.database();
    let synced = directory.synced()?;

    if directory.has_integrity_marks() {
        directory.owner().check_database(&database)?;
        snapshot::check_owner(&directory.snapshots(), &directory.owner())?;
    }

    let torn = TornManifest::find(&database, options, synced, temp_dir)?;
    if torn.is_none() {
        wal_check::check(&database, options, synced)?;
    }
    Ok(torn)
}
