//! Opens a database whose manifest has a torn last record.
//!
//! The manifest is RocksDB's log of which files belong to the database. It has the record format of
//! a [write-ahead log](wal_check) (WAL) file. A power failure can leave zeros in a record that was
//! not yet synced, and RocksDB then refuses the whole manifest. But RocksDB deletes no file on
//! account of a record until that record is synced. So the database is complete without it.
//!
//! A damaged disk can leave the same zeros in a record that was synced. So the shortened manifest
//! is first tried in a *preview*: a temporary directory with links to the database's other files.
//!
//! Invariant: the database is modified only after the preview has passed every check, and the
//! original manifest is kept.

// Rejected alternatives:
// - RocksDB's best-efforts recovery accepts any damage, and can silently return to an older state.
// - Cutting the file first would change a directory that is then refused, and a crash would skip
//   the checks.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::symlink;
use std::path::{self, Path, PathBuf};

use crate::database::RocksDb;
use crate::directory::sync_directory;
use crate::recovery::manifest_check;
use crate::recovery::temp_directory::TempDirectory;
use crate::recovery::wal_check::{self, BLOCK_BYTES, FULL, HEADER_BYTES, LAST, WalRecord};
use crate::{OpenError, Options};

/// The extension of the original's copy. RocksDB ignores a file with this name.
const KEPT_EXTENSION: &str = "torn";

/// The unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;

/// The end of a file that was not written. An intact record may end in one zero, but not in four.
const UNWRITTEN_END: [u8; 4] = [0; 4];

/// A manifest with a torn last record, whose database is complete without that record.
pub(crate) struct TornManifest {
    database: PathBuf,
    path: PathBuf,
    content: Vec<u8>,
    /// The length of the records before the torn one.
    intact_bytes: usize,
    preview: TempDirectory,
}

impl TornManifest {
    /// Returns `None` if the manifest is intact, or if the database has any other damage. `synced`
    /// is the sync watermark, and the preview is created in `temp_dir`.
    pub(crate) fn find(
        database: &Path,
        options: &Options,
        synced: Option<u64>,
        temp_dir: &Path,
    ) -> Result<Option<Self>, OpenError> {
        if !RocksDb::has_corrupt_manifest(database) {
            return Ok(None);
        }

        // If the file cannot be read, opening the database reports that.
        let Ok((path, content)) = read_current(database) else {
            return Ok(None);
        };
        let Some(intact_bytes) = torn_record_start(&content) else {
            return Ok(None);
        };

        let preview = TempDirectory::create_in(temp_dir)?;
        let torn = Self { database: database.to_owned(), path, content, intact_bytes, preview };
        torn.fill_preview()
            .map_err(|error| OpenError::from_io("writing", torn.preview.path(), &error))?;

        match torn.check_preview(options, synced) {
            Ok(()) => Ok(Some(torn)),
            Err(OpenError::Corrupt { detail, .. }) => {
                tracing::warn!(file = %torn.path.display(), %detail, "cannot drop the manifest's torn last record, because the database is incomplete without it");
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    fn fill_preview(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.database)? {
            let entry = entry?;
            let in_preview = self.preview.path().join(entry.file_name());
            if entry.path() == self.path {
                fs::write(in_preview, &self.content[..self.intact_bytes])?;
            } else {
                symlink(path::absolute(entry.path())?, in_preview)?;
            }
        }
        Ok(())
    }

    /// Checks that the database is complete without the torn record.
    fn check_preview(&self, options: &Options, synced: Option<u64>) -> Result<(), OpenError> {
        let preview = self.preview.path();
        wal_check::check(preview, options, synced)?;

        let recovered = RocksDb::open_read_only(preview, options)?;
        let lost = "the newest changes are lost";
        wal_check::check_end(preview, recovered.last_change(), synced.unwrap_or(0), lost)?;

        match manifest_check::find_loss(&recovered, options, preview)? {
            Some(detail) => Err(OpenError::Corrupt { file: self.path.clone(), detail }),
            None => Ok(()),
        }
    }

    /// Copies the manifest, and then removes its torn record. After a crash, this can run again.
    pub(crate) fn repair(self) -> Result<(), OpenError> {
        let kept = self.path.with_extension(KEPT_EXTENSION);
        let repair = || -> io::Result<()> {
            let mut copy = File::create(&kept)?;
            copy.write_all(&self.content)?;
            copy.sync_all()?;
            sync_directory(&self.database)?;

            let manifest = OpenOptions::new().write(true).open(&self.path)?;
            manifest.set_len(self.intact_bytes as u64)?;
            manifest.sync_all()
        };
        repair().map_err(|error| OpenError::from_io("repairing", &self.path, &error))?;

        tracing::warn!(original = %kept.display(), "the manifest's last record was torn, as by a power failure; the database is complete without it, so it was dropped");
        Ok(())
    }

    /// Opens the database through its preview, which leaves the manifest as it is.
    pub(crate) fn open_read_only(self, options: &Options) -> Result<RocksDb, OpenError> {
        RocksDb::open_preview(&self.database, self.preview, options)
    }
}

/// The path and the content of the manifest that is in use.
fn read_current(database: &Path) -> io::Result<(PathBuf, Vec<u8>)> {
    let path = manifest_check::current_manifest(database)?;
    let content = fs::read(&path)?;
    Ok((path, content))
}

/// The offset of the last record, if a part of it was not written and all others are intact.
fn torn_record_start(manifest: &[u8]) -> Option<usize> {
    // A record that crosses a block boundary has several fragments.
    let mut record_start = 0;
    let mut at = 0;
    while let Some((kind, length)) = fragment_at(manifest, at) {
        at += length;
        if matches!(kind, FULL | LAST) {
            record_start = at;
        }

        let rest_of_block = BLOCK_BYTES - at % BLOCK_BYTES;
        if rest_of_block < HEADER_BYTES {
            at += rest_of_block;
        }
    }

    // The damaged fragment's length may be wrong too, so another could start at any byte.
    let is_last = (at..manifest.len()).all(|later| fragment_at(manifest, later).is_none());
    (is_last && has_unwritten_part(manifest, at)).then_some(record_start)
}

/// The type and the length of the intact fragment that starts at this offset.
fn fragment_at(manifest: &[u8], at: usize) -> Option<(u8, usize)> {
    let block_end = manifest.len().min((at + 1).next_multiple_of(BLOCK_BYTES));
    let bytes = manifest.get(at..block_end).filter(|bytes| bytes.len() >= HEADER_BYTES)?;
    match wal_check::record(bytes, 0) {
        WalRecord::Valid { kind, length, .. } => Some((kind, length)),
        WalRecord::Damaged { .. } => None,
    }
}

/// Whether the bytes from `start` on end in zeros, or have only zeros in one of their sectors.
fn has_unwritten_part(manifest: &[u8], start: usize) -> bool {
    let tail = manifest.get(start..).unwrap_or_default();
    let in_first_sector = tail.len().min(SECTOR_BYTES - start % SECTOR_BYTES);
    let (first, later) = tail.split_at(in_first_sector);

    let is_zero = |sector: &[u8]| !sector.is_empty() && sector.iter().all(|byte| *byte == 0);
    tail.ends_with(&UNWRITTEN_END) || is_zero(first) || later.chunks(SECTOR_BYTES).any(is_zero)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recovery::wal_check::FIRST;

    fn fragment(kind: u8, content_bytes: usize) -> Vec<u8> {
        let content = vec![9; content_bytes];
        [&wal_check::header(kind, &content)[..], &content].concat()
    }

    #[test]
    fn a_record_is_torn_whichever_of_its_sectors_was_not_written() {
        let intact = fragment(FULL, 100);
        let whole = [intact.clone(), fragment(FULL, 1000)].concat();
        assert_eq!(torn_record_start(&whole), None);

        for unwritten in [intact.len()..512, 512..1024, 1024..whole.len()] {
            let mut torn = whole.clone();
            torn[unwritten.clone()].fill(0);
            assert_eq!(torn_record_start(&torn), Some(intact.len()), "{unwritten:?}");
        }
    }

    #[test]
    fn a_record_in_two_blocks_is_dropped_whole() {
        let intact = fragment(FULL, 100);
        let first = fragment(FIRST, BLOCK_BYTES - intact.len() - HEADER_BYTES);
        let torn = [intact.clone(), first, vec![0; 50]].concat();
        assert_eq!(torn_record_start(&torn), Some(intact.len()));
    }

    #[test]
    fn the_padding_of_a_block_is_not_damage() {
        let padded = [fragment(FULL, BLOCK_BYTES - HEADER_BYTES - 5), vec![0; 5]].concat();
        assert_eq!(torn_record_start(&padded), None);

        let intact = [padded, fragment(FULL, 100)].concat();
        let torn = [intact.clone(), vec![9; 20], vec![0; 20]].concat();
        assert_eq!(torn_record_start(&torn), Some(intact.len()));
    }

    #[test]
    fn zeros_before_an_intact_record_are_not_a_torn_record() {
        let damaged = [fragment(FULL, 100), vec![0; 2000], fragment(FULL, 100), vec![0; 20]];
        assert_eq!(torn_record_start(&damaged.concat()), None);
    }
}
