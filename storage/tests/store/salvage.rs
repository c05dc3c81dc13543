//! Salvaging a damaged directory. Intact data must be readable, and damaged data must be reported.

use std::fs;

use qiang_storage::{Bytes, GroupLog, Options, Store};

use crate::common::{append, content, log, newest_wal, open, save_vote, small, value};
use crate::corruption::{files, killed, raw, record_at};

/// The indexes below `count` that cannot be read. Asserts that all other entries are correct.
fn missing(log: &GroupLog, count: u64) -> Vec<u64> {
    let group = log.group().0;
    let is_missing = |index: &u64| match log.read_one(*index) {
        Ok(found) => {
            assert_eq!(found, value(group, *index), "group {group} index {index}");
            false
        }
        Err(_) => true,
    };
    (0..count).filter(is_missing).collect()
}

#[test]
fn the_intact_batches_of_a_damaged_wal_file_are_readable() {
    for options in [small(), Options { wal_warm_bytes: 256 << 10, ..small() }] {
        let image = killed(&options, 600);
        let wal = newest_wal(image.path());
        let mut bytes = fs::read(&wal).unwrap();
        for index in [100, 300] {
            let at = record_at(&bytes, index);
            bytes[at] ^= 4;
        }
        fs::write(&wal, bytes).unwrap();
        let before = content(image.path());
        let (store, damage) = Store::open_damaged(image.path()).unwrap();
        let damage = damage.expect("it is damaged").finding;
        assert!(damage.contains(wal.to_str().unwrap()), "{damage}");
        let log = log(&store, 1);
        assert_eq!(log.last_index(), Some(599));
        assert_eq!(missing(&log, 600), [100, 300]);
        assert_eq!(content(image.path()), before);
    }
}

#[test]
fn an_entry_that_was_committed_and_is_gone_is_missing() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let written = log(&store, 1);
    append(&written, 0..100).unwrap();
    written.save_committed(99, Bytes::from("m"));
    save_vote(&written, "v").unwrap();
    drop((written, store));
    raw(dir.path(), |db| {
        let family = db.cf_handle("log-01").unwrap();
        let key = [&1_u16.to_be_bytes()[..], &99_u64.to_be_bytes()].concat();
        db.delete_cf(family, key).unwrap();
    });
    let (store, _) = Store::open_damaged(dir.path()).unwrap();
    assert_eq!(log(&store, 1).last_index(), Some(99));
    assert_eq!(missing(&log(&store, 1), 100), [99]);
}

#[test]
fn the_intact_blocks_of_a_damaged_table_file_are_readable() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    append(&log(&store, 1), 0..2_000).unwrap();
    append(&log(&store, 2), 0..100).unwrap();
    drop(store);
    // Reopening flushes the WAL into table files.
    drop(open(dir.path()));
    let needle = &value(1, 1_000)[..];
    for table in files(dir.path(), "sst") {
        let mut bytes = fs::read(&table).unwrap();
        let place = bytes.windows(needle.len()).position(|found| found == needle);
        if let Some(at) = place {
            bytes[at] ^= 1;
            fs::write(table, bytes).unwrap();
        }
    }
    let (store, _) = Store::open_damaged(dir.path()).unwrap();
    let missing_here = missing(&log(&store, 1), 2_000);
    let (first, last) = (missing_here[0], missing_here[missing_here.len() - 1]);
    assert!((first..=last).contains(&1_000) && missing_here.len() < 1_000);
    assert_eq!(last - first + 1, missing_here.len() as u64, "one block");
    assert_eq!(missing(&log(&store, 2), 100), [0; 0]);
}

#[test]
fn damaged_metadata_hides_no_entries() {
    for kind in 1..=4 {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let written = log(&store, 1);
        append(&written, 0..100).unwrap();
        save_vote(&written, "v").unwrap();
        written.save_committed(90, Bytes::from("m"));
        written.purge(20, Bytes::from("m")).unwrap();
        drop((written, store));
        raw(dir.path(), |db| {
            let family = db.cf_handle("meta").unwrap();
            let mut stored = db.get_cf(family, [0, 1, kind]).unwrap().unwrap();
            stored[4] ^= 0x80;
            db.put_cf(family, [0, 1, kind], stored).unwrap();
        });
        let (store, _) = Store::open_damaged(dir.path()).unwrap();
        assert_eq!(missing(&log(&store, 1), 100), [0; 0], "kind {kind}");
        assert_eq!(log(&store, 1).first_index(), Some(0), "kind {kind}");
    }
}
