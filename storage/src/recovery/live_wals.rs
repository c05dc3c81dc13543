//! Keeps the live write-ahead log (WAL) files open, and finds out whether a restart would miss one.
//!
//! A file is *live* while it holds writes that are in no table file. There are several while
//! flushes lag, or after a flush has failed. RocksDB closes a file before it flushes its writes. If
//! the file is deleted and that flush fails, an operator can still copy it from its descriptor.
//!
//! Invariant: a live file stays open until it is obsolete, also after the store has faulted.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::database::RocksDb;

/// The open files, by their number.
#[derive(Default)]
pub(crate) struct LiveWals(Mutex<BTreeMap<u64, File>>);

impl LiveWals {
    /// Opens the live files among `numbers`, and closes the files that are no longer live.
    pub(crate) fn update(&self, database: &RocksDb, numbers: impl Iterator<Item = u64>) {
        let oldest_live = database.oldest_live_wal();
        let mut files = self.lock();
        files.retain(|number, _| *number >= oldest_live);

        for number in numbers.filter(|number| *number >= oldest_live) {
            if let Entry::Vacant(entry) = files.entry(number)
                && let Ok(file) = File::open(database.wal_path(number))
            {
                entry.insert(file);
            }
        }
    }

    /// Whether a restart would lose writes, because a live file was deleted or replaced.
    pub(crate) fn is_any_lost(&self, database: &RocksDb) -> bool {
        let files = self.lock();

        // RocksDB names the oldest live file, even if it was deleted before it could be opened.
        let mut numbers = files.keys().copied().chain([database.oldest_live_wal()]);

        // Check the number last, because a flush may just have made the file obsolete.
        numbers.any(|number| {
            is_lost(&database.wal_path(number), files.get(&number))
                && number >= database.oldest_live_wal()
        })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, File>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether `path` is missing, or is another file that is too short to be a copy of `original`. Log
/// rotation leaves such a file, and so does a copy that runs out of space.
fn is_lost(path: &Path, original: Option<&File>) -> bool {
    match fs::metadata(path) {
        Ok(found) => original
            .and_then(|file| file.metadata().ok())
            .is_some_and(|original| found.ino() != original.ino() && found.len() < original.len()),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}
