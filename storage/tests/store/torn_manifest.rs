//! A power failure can leave zeros in the last record of RocksDB's manifest. The store must open
//! with every entry, and must still refuse any other damage to that file.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use qiang_storage::{OpenError, Options, Store};
use tempfile::TempDir;

use crate::common::{
    DEADLINE, append, check, content, copy_dir, identity, log, manifest, newest_wal, open, small,
};

/// A closed store whose manifest ends with the records of a flush.
struct Flushed {
    dir: TempDir,
    entries: u64,
    /// The position of those records in the manifest.
    records: Range<usize>,
    /// The write-ahead log file that was flushed. It is still there, as if the power had failed
    /// before the records were synced.
    wal: PathBuf,
}

impl Flushed {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let options = Options { recycled_wals: 0, ..small() };
        let store = Store::open(dir.path(), &identity(), &options).unwrap();
        let log = log(&store, 1);
        let manifest_bytes = || fs::read(manifest(dir.path())).unwrap().len();
        let start = manifest_bytes();

        let wal = newest_wal(dir.path());
        let saved_wal = dir.path().join("saved");
        fs::hard_link(&wal, &saved_wal).unwrap();

        let mut entries = 0;
        while newest_wal(dir.path()) == wal {
            append(&log, entries..entries + 100).unwrap();
            entries += 100;
        }

        let deadline = Instant::now() + DEADLINE;
        while wal.exists() {
            assert!(Instant::now() < deadline, "{} was not flushed", wal.display());
            thread::sleep(Duration::from_millis(5));
        }
        drop((log, store));

        fs::rename(saved_wal, &wal).unwrap();
        let records = start..manifest_bytes();
        Self { dir, entries, records, wal }
    }

    /// A copy of the directory, with `change` applied to its manifest.
    fn copy_with(&self, change: impl FnOnce(&mut [u8])) -> TempDir {
        let copy = tempfile::tempdir().unwrap();
        copy_dir(self.dir.path(), copy.path());

        let path = manifest(copy.path());
        let mut bytes = fs::read(&path).unwrap();
        change(&mut bytes);
        fs::write(path, bytes).unwrap();
        copy
    }

    /// A copy whose manifest has zeros from `offset` on.
    fn torn_at(&self, offset: usize) -> TempDir {
        self.copy_with(|bytes| bytes[offset..].fill(0))
    }

    /// An offset in the last record.
    fn near_the_end(&self) -> usize {
        self.records.end - 6
    }
}

#[track_caller]
fn assert_refused(dir: &Path) {
    let before = content(dir);
    for opened in [Store::open(dir, &identity(), &small()), Store::open_offline(dir)] {
        let error = opened.err().expect("a refusal");
        assert!(matches!(error, OpenError::Corrupt { .. }), "{error}");
        assert!(error.to_string().contains(manifest(dir).to_str().unwrap()), "{error}");
    }
    assert!(content(dir) == before, "the directory has changed");
}

#[test]
fn a_store_opens_with_every_entry_wherever_its_last_flush_is_torn() {
    let flushed = Flushed::new();
    let offsets = (flushed.records.start..flushed.near_the_end()).step_by(23);
    for offset in offsets {
        let image = flushed.torn_at(offset);
        let store = Store::open(image.path(), &identity(), &small())
            .unwrap_or_else(|error| panic!("torn at {offset} of {:?}: {error}", flushed.records));
        check(&log(&store, 1), 0..flushed.entries, 1 << 20);
    }
}

#[test]
fn the_torn_manifest_is_kept_and_the_store_continues() {
    let flushed = Flushed::new();
    let image = flushed.torn_at(flushed.near_the_end());
    let path = manifest(image.path());
    let original = fs::read(&path).unwrap();

    let entries = flushed.entries;
    append(&log(&open(image.path()), 1), entries..entries + 5).unwrap();
    check(&log(&open(image.path()), 1), 0..entries + 5, 1 << 20);
    assert_eq!(fs::read(path.with_extension("torn")).unwrap(), original);
}

#[test]
fn the_offline_tools_read_every_entry_and_change_nothing() {
    let flushed = Flushed::new();
    let image = flushed.torn_at(flushed.near_the_end());
    let before = content(image.path());

    check(&log(&Store::open_offline(image.path()).unwrap(), 1), 0..flushed.entries, 1 << 20);
    let (salvaged, damage) = Store::open_damaged(image.path()).unwrap();
    assert!(damage.is_none(), "{damage:?}");
    check(&log(&salvaged, 1), 0..flushed.entries, 1 << 20);

    assert!(content(image.path()) == before, "the directory has changed");
}

#[test]
fn a_store_that_was_killed_during_a_flush_can_be_salvaged() {
    let flushed = Flushed::new();
    let image = flushed.copy_with(|_| {});
    let unfinished = fs::read(manifest(image.path())).unwrap();
    fs::write(manifest(image.path()), &unfinished[..flushed.near_the_end()]).unwrap();

    let (salvaged, damage) = Store::open_damaged(image.path()).unwrap();
    assert!(damage.is_none(), "{damage:?}");
    check(&log(&salvaged, 1), 0..flushed.entries, 1 << 20);
    drop(salvaged);

    // The newest file has only the last batch.
    fs::write(newest_wal(image.path()), b"").unwrap();
    let (salvaged, damage) = Store::open_damaged(image.path()).unwrap();
    assert!(damage.is_some_and(|damage| damage.is_end_lost));
    check(&log(&salvaged, 1), 0..flushed.entries - 100, 1 << 20);
}

#[test]
fn zeros_in_records_that_had_been_synced_are_refused() {
    let flushed = Flushed::new();
    fs::remove_file(&flushed.wal).unwrap();

    // The first record says that the file must exist. Without it, only the gap shows the loss.
    for offset in [flushed.records.start + 8, flushed.near_the_end()] {
        assert_refused(flushed.torn_at(offset).path());
    }
}

#[test]
fn a_torn_manifest_is_refused_if_the_log_ends_before_the_watermark() {
    let flushed = Flushed::new();
    let image = flushed.torn_at(flushed.near_the_end());
    fs::write(newest_wal(image.path()), b"").unwrap();
    assert_refused(image.path());
}

#[test]
fn other_damage_to_the_manifest_is_refused() {
    let flushed = Flushed::new();
    let start = flushed.records.start;
    let end = flushed.near_the_end();

    assert_refused(flushed.copy_with(|bytes| bytes[end] ^= 1).path());
    assert_refused(flushed.copy_with(|bytes| bytes[start - 8..start].fill(0)).path());

    let damaged_and_torn = flushed.copy_with(|bytes| {
        bytes[start] ^= 1;
        bytes[end..].fill(0);
    });
    assert_refused(damaged_and_torn.path());
}
