//! A clean-up job deletes the write-ahead log (WAL) files of an open store. The store must make its
//! writes durable again, and must never take RocksDB's own renames and deletions for such a job.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use qiang_storage::{GroupLog, OpenError, Options, Store};

use crate::common::{DEADLINE, append, check, copy_dir, identity, log, newest_wal, open, small};

/// The entries of one append. They fill about a fortieth of a small memtable.
const STEP: u64 = 50;

/// Options with which the store starts with a live file and a spare one.
fn warm() -> Options {
    Options { wal_warm_bytes: 256 << 10, ..small() }
}

fn wal_files(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir.join("db")).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|extension| extension == "log")).collect()
}

/// Deletes the WAL files, and returns how many there were.
pub fn delete_wal_files(dir: &Path) -> u64 {
    wal_files(dir).into_iter().filter(|file| fs::remove_file(file).is_ok()).count() as u64
}

/// Runs the test of the disk that a node repeats every two seconds. Returns whether it passed.
pub fn probe(store: &Store) -> bool {
    let (sender, result) = mpsc::channel();
    store.test_disk(Box::new(move |has_passed| sender.send(has_passed).unwrap()));
    result.recv_timeout(DEADLINE).unwrap()
}

/// Appends entries from `end` on until RocksDB starts another WAL file. Returns the new end.
fn append_until_switch(dir: &Path, handle: &GroupLog, mut end: u64) -> u64 {
    let newest = || wal_files(dir).into_iter().max();
    let before = newest();
    while newest() == before {
        append(handle, end..end + STEP).unwrap();
        end += STEP;
    }
    end
}

fn check_reopened(dir: &Path, end: u64) {
    let store = open(dir);
    assert_eq!(log(&store, 1).last_index(), Some(end - 1));
    check(&log(&store, 1), 0..end, 100_000);
}

#[test]
fn an_idle_store_is_repaired_night_after_night() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), &identity(), &warm()).unwrap();
    let mut deleted = 0;

    // The store has no new entries in the first nights, so its memtables are empty.
    append(&log(&store, 1), 0..10).unwrap();
    for _ in 0..7 {
        deleted += delete_wal_files(dir.path());
        assert!(probe(&store));
        assert_eq!(store.stats().wal_files_deleted, deleted);
    }
    append(&log(&store, 1), 10..20).unwrap();

    let crashed = tempfile::tempdir().unwrap();
    copy_dir(dir.path(), crashed.path());
    check_reopened(crashed.path(), 20);
    assert!(wal_files(dir.path()).len() <= warm().recycled_wals + 1);

    // Each empty file has its turn to be recycled.
    let mut end = 20;
    for _ in 0..=warm().recycled_wals {
        end = append_until_switch(dir.path(), &log(&store, 1), end);
    }
    assert_eq!(store.stats().wal_files_deleted, deleted);
}

#[test]
fn a_graceful_stop_repairs_the_store() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    append(&log(&store, 1), 0..10).unwrap();

    delete_wal_files(dir.path());
    append(&log(&store, 1), 10..20).unwrap();
    store.close();

    check_reopened(dir.path(), 20);
}

#[test]
fn a_busy_store_is_repaired_before_its_next_flush_even_if_it_never_saw_the_newest_file() {
    for options in [small(), warm(), Options { recycled_wals: 0, ..small() }] {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), &identity(), &options).unwrap();
        let handle = log(&store, 1);

        // Each deletion directly follows the write that has started a new file and a flush.
        let mut end = 0;
        for _ in 0..3 {
            end = append_until_switch(dir.path(), &handle, end);
            let deleted_before = store.stats().wal_files_deleted;
            delete_wal_files(dir.path());
            end = append_until_switch(dir.path(), &handle, end);
            assert!(store.stats().wal_files_deleted > deleted_before);
        }
        for _ in 0..=options.recycled_wals {
            end = append_until_switch(dir.path(), &handle, end);
        }

        drop((handle, store));
        check_reopened(dir.path(), end);
    }
}

#[test]
fn a_deleted_spare_file_is_replaced_without_a_flush() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), &identity(), &warm()).unwrap();
    append(&log(&store, 1), 0..10).unwrap();
    let live = newest_wal(dir.path());

    fs::remove_file(wal_files(dir.path()).into_iter().min().unwrap()).unwrap();
    assert!(probe(&store));

    assert_eq!((store.stats().wal_files_deleted, newest_wal(dir.path())), (1, live));
    append_until_switch(dir.path(), &log(&store, 1), 10);
}

#[test]
fn a_live_file_that_was_rotated_counts_as_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    append(&log(&store, 1), 0..10).unwrap();

    let live = newest_wal(dir.path());
    fs::rename(&live, live.with_extension("log.1")).unwrap();
    fs::write(&live, b"").unwrap();
    assert!(probe(&store));

    assert_eq!(store.stats().wal_files_deleted, 1);
    store.close();
    check_reopened(dir.path(), 10);
}

#[test]
fn the_files_that_rocksdb_renames_or_deletes_raise_no_alarm() {
    let dir = tempfile::tempdir().unwrap();
    let mut end = 0;
    for recycled_wals in [4, 1, 0] {
        let options = Options { recycled_wals, ..small() };
        let store = Store::open(dir.path(), &identity(), &options).unwrap();
        for _ in 0..6 {
            assert!(probe(&store));
            end = append_until_switch(dir.path(), &log(&store, 1), end);
        }
        assert_eq!(store.stats().wal_files_deleted, 0, "{recycled_wals} spare files");
    }
}

#[test]
fn a_crash_before_the_repair_is_refused_at_the_next_start() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), &identity(), &warm()).unwrap();
    append(&log(&store, 1), 0..10).unwrap();

    delete_wal_files(dir.path());
    let crashed = tempfile::tempdir().unwrap();
    copy_dir(dir.path(), crashed.path());

    let error = Store::open(crashed.path(), &identity(), &warm()).err();
    std::assert_matches!(error, Some(OpenError::Corrupt { .. }));
}

#[test]
fn only_a_fault_with_all_files_in_place_advises_a_restart() {
    let advice = |is_deleted: bool| {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        if is_deleted {
            delete_wal_files(dir.path());
        }
        store.stop_writing("a fault");
        append(&log(&store, 1), 0..1).unwrap_err().to_string()
    };

    assert!(advice(false).ends_with("restart this node"));
    let advice = advice(true);
    assert!(advice.contains("keep it running") && !advice.contains("restart"), "{advice}");
}

#[test]
fn files_that_are_deleted_after_a_fault_end_the_advice_to_restart() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    store.stop_writing("a full disk");
    delete_wal_files(dir.path());

    assert!(store.fault().unwrap().contains("keep it running"));
    let error = append(&log(&store, 1), 0..1).unwrap_err().to_string();
    assert!(!error.contains("restart"), "{error}");
}

#[test]
fn a_live_file_that_is_rotated_after_a_fault_ends_the_advice_to_restart() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    append(&log(&store, 1), 0..10).unwrap();
    store.stop_writing("a full disk");

    let live = newest_wal(dir.path());
    fs::rename(&live, live.with_extension("log.1")).unwrap();
    fs::write(&live, b"").unwrap();

    assert!(store.fault().unwrap().contains("keep it running"));
}
