//! Snapshot files. They are written atomically, and a damaged file is never used.

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::thread;

use qiang_storage::{GroupId, SnapshotDir, SnapshotError, SnapshotReader};

use crate::common::open;

/// Content that fills three and a half blocks.
fn content() -> Vec<u8> {
    (0..230_000_u32).map(|at| (at / 7) as u8).collect()
}

fn write(snapshots: &SnapshotDir, index: u64, meta: &[u8], content: &[u8]) {
    let mut writer = snapshots.create(index, meta).unwrap();
    for piece in content.chunks(10_001) {
        writer.write_all(piece).unwrap();
    }
    let info = writer.finish().unwrap();
    assert_eq!((info.index, fs::metadata(&info.path).unwrap().len()), (index, info.bytes));
}

fn read(reader: &mut SnapshotReader) -> Vec<u8> {
    let mut found = Vec::new();
    reader.read_to_end(&mut found).unwrap();
    found
}

fn indexes(snapshots: &SnapshotDir) -> Vec<u64> {
    snapshots.list().unwrap().iter().map(|snapshot| snapshot.index).collect()
}

#[test]
fn the_store_counts_the_bytes_that_are_verified_and_read() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let snapshots = store.snapshots(GroupId(3));
    write(&snapshots, 7, b"", &content());
    let mut reader = snapshots.open(7).unwrap();
    snapshots.verify(reader.path()).unwrap();
    assert_eq!(store.snapshot_bytes_read(), 230_000);
    read(&mut reader);
    assert_eq!(store.snapshot_bytes_read(), 2 * 230_000);
}

#[test]
fn a_finished_snapshot_reads_as_written() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let snapshots = store.snapshots(GroupId(3));
    assert!(snapshots.list().unwrap().is_empty() && snapshots.newest_good().unwrap().is_none());
    for (index, length) in [(7, 0), (8, 1), (9, 65_536), (10, 131_072), (11, 230_000)] {
        write(&snapshots, index, b"who", &content()[..length]);
        let mut reader = snapshots.open(index).unwrap();
        assert_eq!(
            (reader.group(), reader.index(), reader.meta()),
            (GroupId(3), index, &b"who"[..])
        );
        reader.verify().unwrap();
        assert!(read(&mut reader) == content()[..length], "{length} bytes");
    }
    assert_eq!(indexes(&snapshots), [7, 8, 9, 10, 11]);
    assert!(store.snapshots(GroupId(4)).list().unwrap().is_empty());
    snapshots.keep_newest(2).unwrap();
    assert_eq!(indexes(&snapshots), [10, 11]);
    snapshots.keep_newest(0).unwrap();
    assert!(indexes(&snapshots).is_empty());
    assert!(matches!(snapshots.open(11), Err(SnapshotError::Io { .. })));
}

#[test]
fn the_oldest_of_three_snapshots_counts_as_temporary_until_it_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let snapshots = store.snapshots(GroupId(3));
    write(&snapshots, 1, b"", b"");
    write(&snapshots, 2, b"", b"");

    // There are three files only for a moment, so try until this thread sees one such moment.
    let counted = (3..10_000).find_map(|index| {
        let oldest_bytes = snapshots.list().unwrap()[0].bytes;
        let writer = snapshots.create(index, &vec![7; index as usize]).unwrap();

        thread::scope(|scope| {
            let finishing = scope.spawn(|| snapshots.finish_and_keep_newest(writer, 2).unwrap());
            while !finishing.is_finished() {
                let had_three = indexes(&snapshots).len() == 3;
                let temporary_bytes = store.reserve().temporary_bytes();
                if had_three && indexes(&snapshots).len() == 3 {
                    return Some((temporary_bytes, oldest_bytes));
                }
            }
            None
        })
    });

    let (temporary_bytes, oldest_bytes) = counted.expect("three files were never seen");
    assert_eq!(temporary_bytes, oldest_bytes);
    assert_eq!((indexes(&snapshots).len(), store.reserve().temporary_bytes()), (2, 0));
}

#[test]
fn an_unfinished_snapshot_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let snapshots = store.snapshots(GroupId(3));
    let files = || fs::read_dir(dir.path().join("snapshots/3")).unwrap().count();
    let mut writer = snapshots.create(5, b"").unwrap();
    writer.write_all(&content()).unwrap();
    assert_eq!((indexes(&snapshots), files()), (vec![], 1));
    drop(writer);
    assert_eq!(files(), 0);

    // A killed process cannot clean up, so the next open does.
    std::mem::forget(snapshots.create(6, b"").unwrap());
    assert_eq!(files(), 1);
    store.close();
    open(dir.path());
    assert_eq!(files(), 0);
}

#[test]
fn every_cut_and_every_changed_byte_is_noticed() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let snapshots = store.snapshots(GroupId(3));
    write(&snapshots, 5, b"meta", &content());
    let path = snapshots.list().unwrap()[0].path.clone();
    let good = fs::read(&path).unwrap();
    let is_bad = |what: &str| {
        let verified = snapshots.open(5).and_then(|reader| reader.verify());
        let Err(SnapshotError::Corrupt { path: named, .. }) = verified else {
            panic!("{what}: {verified:?}")
        };
        assert_eq!(named, path);
        assert!(snapshots.newest_good().unwrap().is_none());
        // A streaming reader must also fail before it reaches the end.
        if let Ok(mut reader) = snapshots.open(5) {
            let error = reader.read_to_end(&mut Vec::new()).unwrap_err();
            assert!(matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof));
            assert!(error.to_string().contains(path.to_str().unwrap()), "{error}");
        }
    };
    let places =
        (0..100).chain((100..good.len()).step_by(4_999)).chain(good.len() - 30..good.len());
    for at in places {
        fs::write(&path, &good[..at]).unwrap();
        is_bad(&format!("cut at {at}"));
        let mut changed = good.clone();
        changed[at] ^= 0x10;
        fs::write(&path, &changed).unwrap();
        is_bad(&format!("byte {at} changed"));
    }
    fs::write(&path, [&good[..], &[0]].concat()).unwrap();
    is_bad("prolonged");
    let block = 65_536 + 8;
    let header = good.len() - 230_000 - 4 * 8 - 16;
    let mut swapped = good.clone();
    swapped[header..header + 2 * block].rotate_left(block);
    fs::write(&path, &swapped).unwrap();
    is_bad("two blocks swapped");
    fs::write(&path, &good).unwrap();
    snapshots.open(5).unwrap().verify().unwrap();
}

#[test]
fn the_newest_valid_snapshot_is_found_despite_newer_damaged_ones() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let snapshots = store.snapshots(GroupId(3));
    for index in [5, 6, 7] {
        write(&snapshots, index, b"", format!("content {index}").as_bytes());
    }
    let paths: Vec<_> =
        snapshots.list().unwrap().into_iter().map(|snapshot| snapshot.path).collect();
    fs::write(&paths[2], "nonsense").unwrap();
    fs::copy(&paths[0], &paths[1]).unwrap();
    let error = snapshots.open(6).err().unwrap();
    assert!(error.to_string().contains("its header has 5"), "{error}");
    let mut newest = snapshots.newest_good().unwrap().unwrap();
    assert_eq!((newest.index(), read(&mut newest)), (5, b"content 5".to_vec()));
}

#[test]
fn an_imported_snapshot_is_verified_and_of_the_right_group() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let (from, to) = (store.snapshots(GroupId(3)), store.snapshots(GroupId(3)));
    write(&from, 5, b"m", &content());
    let received = dir.path().join("received");
    fs::rename(&from.list().unwrap()[0].path, &received).unwrap();
    let good = fs::read(&received).unwrap();

    let error = store.snapshots(GroupId(4)).import(&received).unwrap_err();
    assert!(matches!(error, SnapshotError::Other { found_index: 5, .. }), "{error}");
    fs::write(&received, &good[..good.len() - 1]).unwrap();
    assert!(matches!(to.import(&received), Err(SnapshotError::Corrupt { .. })));
    assert!(indexes(&to).is_empty());

    fs::write(&received, &good).unwrap();
    let info = to.import(&received).unwrap();
    assert_eq!((info.index, info.bytes, received.exists()), (5, good.len() as u64, false));
    assert!(read(&mut to.newest_good().unwrap().unwrap()) == content());
}

#[test]
fn clearing_removes_every_file_of_the_group_and_of_no_other() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let (snapshots, other) = (store.snapshots(GroupId(3)), store.snapshots(GroupId(4)));
    snapshots.clear().unwrap();
    for index in [7, 8] {
        write(&snapshots, index, b"", &content());
        write(&other, index, b"", &content());
    }
    let damaged = snapshots.list().unwrap()[0].path.with_extension("bad");
    fs::write(&damaged, "set aside").unwrap();
    let mut unfinished = snapshots.create(9, b"").unwrap();
    unfinished.write_all(&content()).unwrap();
    snapshots.clear().unwrap();
    assert!(!damaged.parent().unwrap().exists());
    assert!(unfinished.finish().is_err(), "it belonged to what was cleared");
    assert!(snapshots.list().unwrap().is_empty());
    assert_eq!(indexes(&other), [7, 8]);
    write(&snapshots, 2, b"", &content());
    assert_eq!(indexes(&snapshots), [2]);
}

#[test]
fn a_snapshot_counts_as_a_temporary_file_until_it_is_finished_or_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let temporary_bytes = || store.reserve().temporary_bytes();
    let begin = |index| {
        let mut writer = store.snapshots(GroupId(3)).create(index, b"").unwrap();
        writer.write_all(&content()).unwrap();
        writer
    };

    // Half a block of each is still in memory.
    let written_bytes = 3 * ((64 << 10) + 8);
    let [finished, dropped] = [7, 8].map(begin);
    assert_eq!(temporary_bytes(), 2 * written_bytes);

    finished.finish().unwrap();
    assert_eq!(temporary_bytes(), written_bytes);
    drop(dropped);
    assert_eq!(temporary_bytes(), 0);
}
