//! Notices that another program has deleted write-ahead log (WAL) files, and repairs the database.
//!
//! RocksDB calls these files `NNNNNN.log`, so a clean-up job may take them for old log messages.
//! RocksDB notices nothing at first, and there are two consequences:
//! - A *live* file holds writes that are in no table file yet. RocksDB keeps writing to it, but a
//!   restart cannot read it. The repair flushes the memtables, which also starts a new file.
//! - A *spare* file is kept for recycling. If it is missing at its turn, RocksDB stops all writes.
//!   So the repair creates an empty file for each name that RocksDB may still recycle.
//!
//! RocksDB starts or renames a file only when the writer's thread begins a flush, and the writer
//! asks the guard before that. So at most one name is unknown: that of the newest file. If
//! that one is deleted just as RocksDB switches to it, the repair can fail. A file that is emptied
//! in place keeps its inode, so the guard does not notice that.
//!
//! Invariant: an empty file never takes the name of a live one, because it would hide the loss. If
//! the process ends before the repair does, the next start therefore refuses the directory.

// Rejected alternatives:
// - A hard link to each file would also cover a stopped node. But it would add to the directory's
//   format, and would have to follow RocksDB's renames and deletions across crashes and older
//   releases.
// - Touching the files would stop only the jobs that look at their age.
// - Stopping the node would stop the cluster, because every machine runs the same job.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::SystemTime;

use crate::database::RocksDb;
use crate::recovery::wal_check;
use crate::reserve::flush::flush_bytes;
use crate::store::StoreCore;

/// The inode of each WAL file, by the file's number. A renamed file keeps its inode.
type Inodes = BTreeMap<u64, u64>;

/// Follows the WAL files on the writer's thread.
pub(crate) struct WalGuard {
    core: Arc<StoreCore>,
    memtable_bytes: u64,
    recycled_wals: usize,
    /// The files that RocksDB relies on, as of the last listing.
    known: Inodes,
    /// When the database's directory had last changed, before that listing.
    changed_at: Option<SystemTime>,
    has_warned: bool,
}

/// WAL files that have vanished, and that RocksDB has not renamed.
pub(crate) struct MissingFiles {
    numbers: Vec<u64>,
    /// Whether one of them is live.
    pub(crate) has_live_file: bool,
    /// False if RocksDB itself may have deleted them.
    is_foreign_deletion: bool,
}

impl WalGuard {
    pub(crate) fn new(core: &Arc<StoreCore>, memtable_bytes: u64, recycled_wals: usize) -> Self {
        let mut guard = WalGuard {
            core: core.clone(),
            memtable_bytes,
            recycled_wals,
            known: Inodes::new(),
            changed_at: None,
            has_warned: false,
        };

        if let Some(database) = core.database.rocks() {
            guard.add_listed_files(database);
        }
        guard
    }

    /// Looks for missing files. Pass the result to [`WalGuard::repair`].
    pub(crate) fn find_missing(&mut self, database: &RocksDb) -> Option<MissingFiles> {
        // The directory can have thousands of table files, so list it only after a change. Its
        // timestamp is too coarse to show every change.
        let changed_at = fs::metadata(database.path()).and_then(|dir| dir.modified()).ok();
        if changed_at == self.changed_at && self.has_all_files(database) {
            return None;
        }

        let found = list(database).inspect_err(|error| self.warn_once(error)).ok()?;
        self.changed_at = changed_at;

        // Read this after the listing. RocksDB deletes a file only once it is no longer live.
        let oldest_live = database.oldest_live_wal();

        let is_found = |inode: u64| found.values().any(|found_inode| *found_inode == inode);
        let vanished = self.known.iter().filter(|(_, inode)| !is_found(**inode));
        let mut numbers: Vec<u64> = vanished.map(|(number, _)| *number).collect();
        if !found.contains_key(&oldest_live) && !numbers.contains(&oldest_live) {
            numbers.push(oldest_live);
        }

        // RocksDB deletes a file only if it has enough spare ones, besides the live one.
        let has_live_file = numbers.iter().any(|number| *number >= oldest_live);
        let is_foreign_deletion = has_live_file || found.len() <= self.recycled_wals;

        self.known = found;
        self.core.live_wals.update(database, self.known.keys().copied());

        (!numbers.is_empty()).then_some(MissingFiles {
            numbers,
            has_live_file,
            is_foreign_deletion,
        })
    }

    fn has_all_files(&self, database: &RocksDb) -> bool {
        let is_in_place = |(number, inode): (&u64, &u64)| {
            fs::metadata(database.wal_path(*number)).is_ok_and(|file| file.ino() == *inode)
        };
        self.known.contains_key(&database.oldest_live_wal()) && self.known.iter().all(is_in_place)
    }

    /// Makes all writes durable again, and replaces the spare files. A failure faults the store.
    pub(crate) fn repair(&mut self, database: &RocksDb, missing: &MissingFiles) {
        let dir = database.path().display();
        let files = missing.numbers.len();
        if missing.is_foreign_deletion {
            self.core.stats.on_wal_files_deleted(files as u64);
            tracing::warn!(
                %dir,
                files,
                "another program has deleted write-ahead log files (*.log), which hold orders; the node is repairing its database: exclude this directory from every clean-up job"
            );
        }

        match self.replace(database, missing) {
            Ok(()) if missing.is_foreign_deletion => {
                tracing::info!(%dir, "the database is repaired, and all its writes are durable");
            }
            Ok(()) => {}
            Err(error) => {
                self.core.on_failure("repairing", &error);
            }
        }
    }

    fn replace(
        &mut self,
        database: &RocksDb,
        missing: &MissingFiles,
    ) -> Result<(), rocksdb::Error> {
        // The other program may still be deleting. So the flush must not depend on a spare file,
        // and the files that were just found may need a replacement too.
        database.pause_recycling()?;
        let mut numbers: Vec<u64> = self.known.keys().chain(&missing.numbers).copied().collect();

        let _claim = missing.has_live_file.then(|| {
            self.core.reserve.claim(flush_bytes(self.memtable_bytes, database.unflushed_bytes()))
        });

        if missing.has_live_file {
            // The newest file may have been deleted before any listing saw it. RocksDB names it
            // once it is the only live one.
            database.wait_for_flushes();
            numbers.push(database.oldest_live_wal());

            database.flush_to_new_wal()?;
        }

        let oldest_live = database.oldest_live_wal();
        for number in numbers.into_iter().filter(|number| *number < oldest_live) {
            match File::create_new(database.wal_path(number)) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                    self.warn_once(&error);
                }
                _ => {}
            }
        }

        // This also deletes the empty files that RocksDB has no use for.
        database.resume_recycling()?;

        // The earlier files stay known, so that a deletion during this repair is found next time.
        self.add_listed_files(database);

        // Only now is the deleted file closed. A full disk needs its space for the new one.
        if missing.has_live_file {
            database.allocate_wal()?;
        }
        Ok(())
    }

    fn add_listed_files(&mut self, database: &RocksDb) {
        match list(database) {
            Ok(found) => self.known.extend(found),
            Err(error) => self.warn_once(&error),
        }
        self.core.live_wals.update(database, self.known.keys().copied());
    }

    fn warn_once(&mut self, error: &io::Error) {
        if !std::mem::replace(&mut self.has_warned, true) {
            let dir = self.core.database.path().display();
            tracing::warn!(%dir, %error, "cannot check or replace the write-ahead log files, so their deletion may stop this node");
        }
    }
}

/// The WAL files in the database's directory. There are none if the directory itself is gone.
fn list(database: &RocksDb) -> io::Result<Inodes> {
    let files = match wal_check::files(database.path()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        listed => listed?,
    };

    let mut inodes = Inodes::new();
    for (path, number) in files {
        match fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            file => {
                inodes.insert(number, file?.ino());
            }
        }
    }
    Ok(inodes)
}
