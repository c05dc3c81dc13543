//! Corrupted data on disk. The error must name the damage, and nothing may be skipped or silently
//! dropped.

use std::fs;
use std::path::{Path, PathBuf};

use qiang_storage::{Bytes, GroupId, OpenError, Options, ReadError, Store};
use rocksdb::DB;

use crate::common::{
    append, check, completion_channel, content, copy_dir, identity, log, newest_wal, open,
    save_vote, small, value,
};

/// Opens the RocksDB of a closed store directly and applies `change`.
pub fn raw(dir: &Path, change: impl FnOnce(&DB)) {
    let mut options = rocksdb::Options::default();
    options.set_atomic_flush(true);
    let families = DB::list_cf(&options, dir.join("db")).unwrap();
    let db = DB::open_cf(&options, dir.join("db"), families).unwrap();
    change(&db);
}

fn log_key(group: u16, index: u64) -> Vec<u8> {
    [&group.to_be_bytes()[..], &index.to_be_bytes()].concat()
}

fn populated_dir() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    for group in [1, 2] {
        let log = log(&store, group);
        append(&log, 0..100).unwrap();
        save_vote(&log, "v").unwrap();
        log.save_committed(90, Bytes::from("m"));
        log.purge(20, Bytes::from("m")).unwrap();
    }
    dir
}

#[test]
fn a_corrupt_entry_is_named_and_other_groups_stay_readable() {
    let dir = populated_dir();
    raw(dir.path(), |db| {
        let family = db.cf_handle("log-01").unwrap();
        let mut stored = db.get_cf(family, log_key(1, 50)).unwrap().unwrap();
        *stored.last_mut().unwrap() ^= 1;
        db.put_cf(family, log_key(1, 50), stored).unwrap();
    });
    let store = open(dir.path());
    let damaged = log(&store, 1);
    check(&damaged, 0..50, 300);
    check(&damaged, 51..100, 300);
    for from in [30, 50] {
        let error = damaged.read(from, 100, usize::MAX).unwrap_err();
        assert!(
            matches!(error, ReadError::Corrupt { group: GroupId(1), index: 50, .. }),
            "{error}"
        );
        assert!(error.to_string().contains("0x00010000000000000032"), "{error}");
        assert!(error.to_string().contains(dir.path().to_str().unwrap()), "{error}");
    }
    check(&log(&store, 2), 0..100, 300);
}

#[test]
fn an_entry_moved_to_another_key_or_deleted_is_noticed() {
    let dir = populated_dir();
    raw(dir.path(), |db| {
        let family = db.cf_handle("log-01").unwrap();
        let stored = db.get_cf(family, log_key(1, 50)).unwrap().unwrap();
        db.put_cf(family, log_key(1, 51), stored).unwrap();
        db.delete_cf(db.cf_handle("log-02").unwrap(), log_key(2, 70)).unwrap();
    });
    let store = open(dir.path());
    let error = log(&store, 1).read(51, 52, 1).unwrap_err();
    assert!(matches!(error, ReadError::Corrupt { index: 51, .. }), "{error}");
    let error = log(&store, 2).read(60, 100, usize::MAX).unwrap_err();
    assert!(
        matches!(error, ReadError::Corrupt { index: 70, .. })
            && error.to_string().contains("missing"),
        "{error}"
    );
}

#[test]
fn a_log_that_lost_its_ends_is_not_opened() {
    let dir = populated_dir();
    raw(dir.path(), |db| {
        let family = db.cf_handle("log-01").unwrap();
        db.delete_range_cf(family, log_key(1, 85), log_key(1, 100)).unwrap();
        let family = db.cf_handle("log-02").unwrap();
        db.delete_range_cf(family, log_key(2, 0), log_key(2, 100)).unwrap();
    });
    let store = open(dir.path());
    let error = store.log(GroupId(1)).err().unwrap();
    assert!(matches!(error, ReadError::Corrupt { index: 90, .. }), "{error}");
    assert!(
        error.to_string().contains("committed") && error.to_string().contains("the last is 84"),
        "{error}"
    );
    let error = store.log(GroupId(2)).err().unwrap();
    assert!(matches!(error, ReadError::Corrupt { index: 0, .. }), "{error}");
}

#[test]
fn damaged_state_is_named() {
    for (kind, name) in [(1, "first index"), (2, "floor"), (3, "vote"), (4, "committed index")] {
        let dir = populated_dir();
        raw(dir.path(), |db| {
            let family = db.cf_handle("meta").unwrap();
            let mut stored = db.get_cf(family, [0, 1, kind]).unwrap().unwrap();
            stored[4] ^= 0x80;
            db.put_cf(family, [0, 1, kind], stored).unwrap();
        });
        let store = open(dir.path());
        let error = store.log(GroupId(1)).err().unwrap();
        assert!(matches!(error, ReadError::CorruptState { group: GroupId(1), .. }), "{error}");
        assert!(
            error.to_string().contains(name)
                && error.to_string().contains(&format!("0x00010{kind}")),
            "{error}"
        );
        check(&log(&store, 2), 0..100, 300);
    }
}

#[test]
fn a_damaged_table_file_is_named() {
    let dir = populated_dir();
    // Reopening flushes the WAL into a table file.
    drop(open(dir.path()));
    let place = |table: &PathBuf| {
        let bytes = fs::read(table).unwrap();
        bytes.windows(6).position(|bytes| bytes == b"1/50/\x0e")
    };
    let tables = files(dir.path(), "sst");
    let (table, at) = tables.iter().find_map(|table| Some((table, place(table)?))).unwrap();
    let mut bytes = fs::read(table).unwrap();
    bytes[at] ^= 1;
    fs::write(table, bytes).unwrap();
    let store = open(dir.path());
    let error = store.log(GroupId(1)).and_then(|log| log.read(50, 60, 1000)).unwrap_err();
    assert!(matches!(error, ReadError::Corrupt { group: GroupId(1), .. }), "{error}");
    assert!(error.to_string().contains(table.file_name().unwrap().to_str().unwrap()), "{error}");
}

/// The crash image of a store that wrote `batches` entries, each in its own batch.
pub fn killed(options: &Options, batches: u64) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let image = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), &identity(), options).unwrap();
    let log = log(&store, 1);
    for index in 0..batches {
        append(&log, index..index + 1).unwrap();
    }
    copy_dir(dir.path(), image.path());
    image
}

/// The offset of group 1's entry `index` in a WAL file.
pub fn record_at(wal: &[u8], index: u64) -> usize {
    let value = value(1, index);
    wal.windows(value.len()).rposition(|bytes| bytes == value).unwrap()
}

#[test]
fn a_damaged_record_header_does_not_hide_later_records() {
    let image = killed(&small(), 600);
    let wal = newest_wal(image.path());
    let good = fs::read(&wal).unwrap();
    let refused = |bytes: &[u8], what: &str| {
        fs::write(&wal, bytes).unwrap();
        let opened = Store::open(image.path(), &identity(), &small());
        assert!(matches!(opened, Err(OpenError::Corrupt { .. })), "{what}");
    };
    // Damage the last block, where no later block reveals the loss.
    let entry = record_at(&good, 580);
    for at in entry - 64..entry {
        let mut bytes = good.clone();
        bytes[at] ^= 4;
        refused(&bytes, &format!("{} bytes before the entry", entry - at));
    }
    let mut bytes = good.clone();
    bytes[entry - 512..entry].fill(0);
    refused(&bytes, "a sector of zeros");
    fs::write(&wal, good).unwrap();
    check(&log(&open(image.path()), 1), 0..600, 1000);
}

const BLOCK_BYTES: usize = 32 << 10;

/// A record size that divides the block size, so that every block starts with a record.
const RECORD_BYTES: usize = 1 << 10;

/// The record boundaries in the first block of a WAL file.
fn records(wal: &Path) -> Vec<usize> {
    let bytes = fs::read(wal).unwrap();
    let mut ends = vec![0];
    let mut at = 0;
    while at + 7 < BLOCK_BYTES.min(bytes.len()) && bytes[at + 6] != 0 {
        let head = if bytes[at + 6] < 5 { 7 } else { 11 };
        at += head + usize::from(u16::from_le_bytes([bytes[at + 4], bytes[at + 5]]));
        ends.push(at);
    }
    ends
}

/// The crash image of a store with a hundred entries. In its newest WAL file, records start
/// `beyond` bytes after each multiple of 1 KiB.
fn killed_with_aligned_records(beyond: usize) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let image = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let log = log(&store, 1);
    let put = |index, bytes| {
        let (done, completion) = completion_channel();
        log.append(index, vec![Bytes::from(vec![7; bytes])], done);
        completion.recv().unwrap().unwrap();
    };
    // The first batch also contains metadata, so use the second to measure the overhead.
    put(0, 500);
    put(1, 500);
    let known = records(&newest_wal(dir.path()));
    let end = known[known.len() - 1];
    let head = end - known[known.len() - 2] - 500;
    put(2, 2 * RECORD_BYTES - end % RECORD_BYTES + beyond - head);
    for index in 3..100 {
        put(index, RECORD_BYTES - head);
    }
    copy_dir(dir.path(), image.path());
    image
}

#[test]
fn zeroed_records_do_not_hide_later_records() {
    let image = killed_with_aligned_records(0);
    let wal = newest_wal(image.path());
    assert!(records(&wal).contains(&BLOCK_BYTES), "in step");
    let mut bytes = fs::read(&wal).unwrap();
    bytes[BLOCK_BYTES - 8 * RECORD_BYTES..BLOCK_BYTES].fill(0);
    fs::write(&wal, bytes).unwrap();
    let before = content(image.path());
    let opened = Store::open(image.path(), &identity(), &small());
    assert!(matches!(opened, Err(OpenError::Corrupt { .. })));
    assert_eq!(content(image.path()), before);
}

#[test]
fn block_padding_is_not_damage() {
    let image = killed_with_aligned_records(RECORD_BYTES - 8);
    let wal = newest_wal(image.path());
    assert!(records(&wal).contains(&(BLOCK_BYTES - 8)), "a few bytes left");
    let store = open(image.path());
    assert_eq!(log(&store, 1).last_index(), Some(99));
}

#[test]
fn a_write_ahead_file_damaged_in_its_middle_is_refused_and_left_alone() {
    for options in [small(), Options { wal_warm_bytes: 256 << 10, ..small() }] {
        let image = killed(&options, 600);
        let wal = newest_wal(image.path());
        let good = fs::read(&wal).unwrap();
        for index in [0, 1, 300, 596] {
            let mut bytes = good.clone();
            bytes[record_at(&good, index)] ^= 4;
            fs::write(&wal, bytes).unwrap();
            let before = content(image.path());
            for opened in [
                Store::open(image.path(), &identity(), &options),
                Store::open_offline(image.path()),
            ] {
                let error = opened
                    .err()
                    .unwrap_or_else(|| panic!("damage at entry {index} was not noticed"));
                assert!(
                    matches!(&error, OpenError::Corrupt { file, .. } if *file == wal),
                    "{error}"
                );
            }
            assert_eq!(content(image.path()), before);
        }
        fs::write(&wal, good).unwrap();
        check(&log(&open(image.path()), 1), 0..600, 1000);
    }
}

/// The image of a crash between two flushes, with unflushed data in several WAL files.
fn killed_with_several_wals() -> tempfile::TempDir {
    let dir = populated_dir();
    let image = tempfile::tempdir().unwrap();
    let mut options = rocksdb::Options::default();
    options.set_recycle_log_file_num(4);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_write_buffer_size(64 << 10);
    options.set_max_write_buffer_number(10);
    options.set_min_write_buffer_number_to_merge(8);
    let names = DB::list_cf(&options, dir.path().join("db")).unwrap();
    let families = names.iter().map(|name| (name, options.clone()));
    let db = DB::open_cf_with_opts(&options, dir.path().join("db"), families).unwrap();
    let mut synced = rocksdb::WriteOptions::default();
    synced.set_sync(true);
    for index in 0..40_u8 {
        db.put_opt([index], vec![index; 10_000], &synced).unwrap();
    }
    copy_dir(dir.path(), image.path());
    image
}

#[test]
fn an_older_write_ahead_file_damaged_at_its_end_or_missing_is_refused() {
    let image = killed_with_several_wals();
    let wals = files(image.path(), "log");
    assert!(wals.len() >= 3, "{wals:?}");
    let older = &wals[wals.len() - 3];
    let good = fs::read(older).unwrap();
    let refused = |what: &str| {
        let before = content(image.path());
        let error = Store::open(image.path(), &identity(), &small()).err();
        assert!(matches!(error, Some(OpenError::Corrupt { .. })), "{what}: {error:?}");
        assert_eq!(content(image.path()), before);
    };
    let mut bytes = good.clone();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(older, bytes).unwrap();
    refused("its last record damaged");
    fs::write(older, &good[..good.len() - 1000]).unwrap();
    refused("its end cut");
    fs::remove_file(older).unwrap();
    refused("missing");
    fs::write(older, good).unwrap();
    let store = open(image.path());
    check(&log(&store, 1), 0..100, 300);
    drop(store);
    raw(image.path(), |db| {
        assert_eq!(db.get([39]).unwrap().unwrap(), [39; 10_000]);
    });
}

#[test]
fn a_database_without_any_write_ahead_file_is_refused() {
    let dir = populated_dir();
    for wal in files(dir.path(), "log") {
        fs::remove_file(wal).unwrap();
    }
    let error = Store::open(dir.path(), &identity(), &small()).err().unwrap();
    assert!(matches!(&error, OpenError::Corrupt { file, .. } if file.ends_with("db")), "{error}");
}

pub fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let found = fs::read_dir(dir.join("db")).unwrap().map(|entry| entry.unwrap().path());
    let mut found: Vec<_> =
        found.filter(|path| path.extension().is_some_and(|found| found == extension)).collect();
    found.sort();
    found
}
