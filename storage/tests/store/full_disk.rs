//! A disk that fills up. The store must fault with the reason and keep serving reads. After space
//! is freed, a restart must find every acknowledged write.
//!
//! The tests mount a small tmpfs, which needs root. Without root, they print a notice and return.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use qiang_storage::{Bytes, INCOMING, Identity, OpenError, Options, Store, WriteError};

use crate::common::{
    DEADLINE, append, check, completion_channel, identity, log, newest_wal, save_vote, small,
};
use crate::deleted_wal::{delete_wal_files, probe};

/// A mounted tmpfs, unmounted when dropped.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn mount(bytes: u64) -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let size = format!("size={bytes}");
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &size, "tmpfs"])
            .arg(dir.path())
            .output();
        if mounted.is_ok_and(|ran| ran.status.success()) {
            return Some(Self(dir));
        }
        qiang_testkit::skip("mounting a tmpfs needs root and mount(8)");
        None
    }

    fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let unmounted = Command::new("umount").arg(self.path()).status();
        assert!(std::thread::panicking() || unmounted.is_ok_and(|status| status.success()));
    }
}

const MIB: u64 = 1 << 20;

/// Takes all free space, as another program would.
fn fill(disk: &SmallDisk, name: &str) {
    let mut file = fs::File::create(disk.path().join(name)).unwrap();
    while std::io::Write::write_all(&mut file, &[7; 4096]).is_ok() {}
}

#[test]
fn the_reserve_grows_only_into_spare_space_and_gives_up_only_what_is_claimed() {
    let Some(disk) = SmallDisk::mount(64 * MIB) else {
        return;
    };
    let store = Store::open(&disk.path().join("data"), &identity(), &small()).unwrap();
    let reserve = store.reserve();
    let available = store.disk_free_bytes().unwrap();
    let claim = reserve.claim(8 * MIB);
    reserve.resize(1 << 30, 4 * MIB).unwrap();
    assert_eq!(reserve.bytes(), available - 12 * MIB);
    assert_eq!(store.disk_free_bytes().unwrap(), available);
    drop(claim);

    reserve.resize(8 * MIB, 0).unwrap();
    assert_eq!(reserve.bytes(), 9 * MIB);
    fill(&disk, "other");
    reserve.resize(16 * MIB, 0).unwrap();
    assert_eq!(reserve.bytes(), 9 * MIB);
    let _claims = [reserve.claim(MIB), reserve.claim(2 * MIB)];
    assert_eq!(reserve.bytes(), 6 * MIB);
}

#[test]
fn the_reserve_pays_for_flushes_and_a_restart_after_another_program_has_filled_the_disk() {
    let Some(disk) = SmallDisk::mount(96 * MIB) else {
        return;
    };
    let dir = disk.path().join("data");
    let options = Options { memtable_bytes: 1 << 20, wal_warm_bytes: 1 << 20, ..small() };
    let store = Store::open(&dir, &identity(), &options).unwrap();
    store.reserve().resize(56 * MIB, 0).unwrap();
    let handle = log(&store, 1);
    let mut end = 0;
    for round in 1..=3 {
        fill(&disk, &format!("other-{round}"));
        while store.stats().bytes < round * MIB {
            append(&handle, end..end + 20).unwrap();
            end += 20;
        }
    }
    drop(handle);
    store.close();
    fill(&disk, "last");
    let store = Store::open(&dir, &identity(), &options).unwrap();
    append(&log(&store, 1), end..end + 20).unwrap();
    assert_eq!(log(&store, 1).last_index(), Some(end + 19));
}

#[test]
fn the_reserve_pays_for_a_restart_with_four_unflushed_memtables() {
    let Some(disk) = SmallDisk::mount(192 * MIB) else {
        return;
    };
    let dir = disk.path().join("data");
    let options = Options { memtable_bytes: 8 << 20, ..small() };

    // One large memtable leaves as much in the WAL as four that a crash kept from being flushed.
    let large = Options { memtable_bytes: 64 << 20, ..small() };
    let store = Store::open(&dir, &identity(), &options).unwrap();
    let needed_bytes = store.log_needed_bytes(1 << 30);
    store.close();
    let store = Store::open(&dir, &identity(), &large).unwrap();
    let handle = log(&store, 1);
    for index in 0..32 {
        let (done, completion) = completion_channel();
        handle.append(index, vec![Bytes::from(vec![7; 1 << 20])], done);
        completion.recv().unwrap().unwrap();
    }
    store.reserve().resize(needed_bytes, 0).unwrap();
    drop(handle);
    store.close();

    fill(&disk, "other");
    let store = Store::open(&dir, &identity(), &options).unwrap();
    let handle = log(&store, 1);
    assert_eq!(handle.last_index(), Some(31));
    append(&handle, 32..40).unwrap();
}

#[test]
fn a_restart_with_a_short_log_leaves_the_rest_of_the_reserve() {
    let Some(disk) = SmallDisk::mount(128 * MIB) else {
        return;
    };
    let dir = disk.path().join("data");
    let options = Options { memtable_bytes: 8 << 20, ..small() };
    let store = Store::open(&dir, &identity(), &options).unwrap();
    append(&log(&store, 1), 0..100).unwrap();
    store.reserve().resize(48 * MIB, 0).unwrap();
    let reserved_bytes = store.reserve().bytes();
    store.close();

    fill(&disk, "other");
    let store = Store::open(&dir, &identity(), &options).unwrap();

    // One table file, one WAL file and the small files.
    let released_bytes = reserved_bytes - store.reserve().bytes();
    assert!(released_bytes < 25 * MIB, "{released_bytes}");
}

#[test]
fn an_idle_store_can_write_on_a_disk_that_fills_after_a_restart() {
    let Some(disk) = SmallDisk::mount(32 * MIB) else {
        return;
    };
    let dir = disk.path().join("data");
    let store = Store::open(&dir, &identity(), &small()).unwrap();
    append(&log(&store, 1), 0..10).unwrap();
    store.close();
    let store = Store::open(&dir, &identity(), &small()).unwrap();

    fill(&disk, "other");

    append(&log(&store, 1), 10..500).unwrap();
}

#[test]
fn an_idle_store_can_write_on_a_disk_that_fills_after_a_repair() {
    let Some(disk) = SmallDisk::mount(32 * MIB) else {
        return;
    };
    let dir = disk.path().join("data");
    let store = Store::open(&dir, &identity(), &small()).unwrap();
    append(&log(&store, 1), 0..10).unwrap();
    delete_wal_files(&dir);
    assert!(probe(&store));

    fill(&disk, "other");

    append(&log(&store, 1), 10..500).unwrap();
}

#[test]
fn an_idle_store_can_write_on_a_disk_that_fills_after_a_flush_from_the_reserve() {
    let Some(disk) = SmallDisk::mount(64 * MIB) else {
        return;
    };
    let dir = disk.path().join("data");
    let options = Options { memtable_bytes: 4 << 20, ..small() };
    let store = Store::open(&dir, &identity(), &options).unwrap();
    append_bytes(&store, 0, 3_200 << 10);
    store.reserve().resize(24 * MIB, 0).unwrap();
    let first_wal = newest_wal(&dir);

    // A flush is near, so the test of the disk starts it. That test writes nothing afterwards.
    fill(&disk, "other");
    assert!(probe(&store));
    assert_ne!(newest_wal(&dir), first_wal);
    fill(&disk, "more");

    append(&log(&store, 1), 1..500).unwrap();
}

#[test]
fn a_repair_without_a_reserve_gives_the_space_of_the_deleted_file_to_the_new_one() {
    // A child process of another test would hold the deleted file open until its `exec`.
    if qiang_testkit::has_run_in_own_process(&[]) {
        return;
    }

    let Some(disk) = SmallDisk::mount(32 * MIB) else {
        return;
    };
    let dir = disk.path().join("data");
    let options = Options { memtable_bytes: 4 << 20, ..small() };
    let store = Store::open(&dir, &identity(), &options).unwrap();
    append_bytes(&store, 0, 2_800 << 10);

    // There is room for the table file, but not for a second WAL file too.
    let ballast = disk.path().join("ballast");
    fs::write(&ballast, vec![1; 4 << 20]).unwrap();
    fill(&disk, "other");
    fs::remove_file(ballast).unwrap();
    delete_wal_files(&dir);
    assert!(probe(&store));

    fill(&disk, "more");

    append(&log(&store, 1), 1..500).unwrap();
}

#[test]
fn a_start_on_a_full_disk_uses_the_space_of_a_partly_received_snapshot() {
    let Some(disk) = SmallDisk::mount(32 * MIB) else {
        return;
    };
    let dir = disk.path().join("data");
    let store = Store::open(&dir, &identity(), &small()).unwrap();
    append(&log(&store, 1), 0..10).unwrap();
    store.close();
    fs::create_dir(dir.join(INCOMING)).unwrap();
    fill(&disk, "data/incoming/snapshot");

    // A start that is refused deletes nothing.
    let other_node = Identity { node_id: identity().node_id + 1, ..identity() };
    assert!(Store::open(&dir, &other_node, &small()).is_err());
    assert!(dir.join(INCOMING).exists());

    let store = Store::open(&dir, &identity(), &small()).unwrap();
    fill(&disk, "other");

    append(&log(&store, 1), 10..500).unwrap();
}

/// Appends one entry of this size.
fn append_bytes(store: &Store, index: u64, bytes: usize) {
    let (done, completion) = completion_channel();
    log(store, 1).append(index, vec![Bytes::from(vec![7; bytes])], done);
    completion.recv().unwrap().unwrap();
}

/// Copies a deleted file back from this process's descriptor, as the manual says.
fn put_back(file: &Path) {
    let deleted = format!("{} (deleted)", file.display());
    let descriptor = fs::read_dir("/proc/self/fd")
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .find(|path| fs::read_link(path).is_ok_and(|target| target == Path::new(&deleted)));
    fs::copy(descriptor.unwrap(), file).unwrap();
}

/// A new store whose flush has failed, with its older and its newer live file. `None` in the rare
/// case that RocksDB fails to allocate the newer file in advance. The flush then has room.
fn fail_flush(
    disk: &SmallDisk,
    dir: &Path,
    options: &Options,
) -> Option<(Store, PathBuf, PathBuf)> {
    let store = Store::open(dir, &identity(), options).unwrap();
    append_bytes(&store, 0, 4_000 << 10);
    let older = newest_wal(dir);

    // The next write starts a new file and a flush. Only the file has room.
    let ballast = disk.path().join("ballast");
    fs::write(&ballast, vec![1; 5 << 20]).unwrap();
    fill(disk, "other");
    fs::remove_file(ballast).unwrap();
    append_bytes(&store, 1, 100);
    let newer = newest_wal(dir);
    assert_ne!(newer, older);

    let started = Instant::now();
    while save_vote(&log(&store, 1), "vote").is_ok() {
        assert!(started.elapsed() < DEADLINE, "no write has failed");
    }
    fs::remove_file(disk.path().join("other")).unwrap();

    if store.fault().unwrap().contains(".sst") && newest_wal(dir) == newer {
        return Some((store, older, newer));
    }
    store.close();
    fs::remove_dir_all(dir).unwrap();
    None
}

#[test]
fn after_a_failed_flush_the_loss_of_either_live_file_ends_the_advice_to_restart() {
    let Some(disk) = SmallDisk::mount(32 * MIB) else {
        return;
    };
    let dir = disk.path().join("data");
    let options = Options { memtable_bytes: 4 << 20, ..small() };
    let (store, older, newer) =
        (0..5).find_map(|_| fail_flush(&disk, &dir, &options)).expect("a failed flush");

    let has_warning = || store.fault().unwrap().contains("keep it running");
    assert!(!has_warning());
    for file in [&newer, &older] {
        fs::remove_file(file).unwrap();
        assert!(has_warning(), "{}", file.display());
        let error = save_vote(&log(&store, 1), "vote").unwrap_err();
        assert!(matches!(error, WriteError::Faulted { must_keep_running: true, .. }), "{error}");

        put_back(file);
        assert!(!has_warning(), "{}", file.display());
    }

    store.close();
    let store = Store::open(&dir, &identity(), &options).unwrap();
    assert_eq!(log(&store, 1).last_index(), Some(1));
}

#[test]
fn a_full_disk_stops_writing_but_not_reading_and_loses_nothing_acknowledged() {
    let Some(disk) = SmallDisk::mount(16 << 20) else {
        return;
    };
    let ballast = disk.path().join("ballast");
    fs::write(&ballast, vec![1; 6 << 20]).unwrap();
    let dir = disk.path().join("data");
    let store = Store::open(&dir, &identity(), &small()).unwrap();
    let handle = log(&store, 1);
    save_vote(&handle, "before").unwrap();
    let mut end = 0;
    let error = loop {
        match append(&handle, end..end + 20) {
            Ok(()) => end += 20,
            Err(error) => break error,
        }
        assert!(end < 1_000_000, "the disk never filled up");
    };
    let WriteError::Faulted { reason, must_keep_running: false } = &error else {
        panic!("{error}")
    };
    assert!(reason.contains("No space left on device"), "{reason}");
    assert_eq!(store.fault().as_deref(), Some(&**reason));
    // Freeing space does not clear the fault, because RocksDB's memory may differ from the disk.
    fs::remove_file(&ballast).unwrap();
    let (done, completion) = completion_channel();
    handle.append(end + 20, vec![Bytes::from("later")], done);
    assert_eq!(completion.recv().unwrap(), Err(error.clone()));
    assert_eq!(save_vote(&handle, "after"), Err(error.clone()));
    assert_eq!(handle.purge(1, Bytes::new()), Err(error.clone()));
    assert_eq!(handle.truncate_after(1), Err(error.clone()));
    assert_eq!(handle.delete_below(0), Err(error));
    check(&handle, 0..end, 10_000);
    drop(handle);
    store.close();

    let store = Store::open(&dir, &identity(), &small()).unwrap();
    let handle = log(&store, 1);
    assert_eq!((store.fault(), handle.vote()), (None, Some(Bytes::from("before"))));
    let found = handle.last_index().unwrap() + 1;
    assert!(found >= end, "{end} entries were acknowledged, {found} are there");
    check(&handle, 0..found, 10_000);
    append(&handle, found..found + 100).unwrap();
}

#[test]
fn a_deleted_wal_file_stays_readable_if_its_repair_finds_no_space() {
    let Some(disk) = SmallDisk::mount(32 * MIB) else {
        return;
    };
    let dir = disk.path().join("data");
    let options = Options { memtable_bytes: 4 << 20, ..small() };
    let store = Store::open(&dir, &identity(), &options).unwrap();

    // The table file needs more space than the unused end of the WAL file gives back.
    append_bytes(&store, 0, 2_800 << 10);

    let live = newest_wal(&dir);
    delete_wal_files(&dir);
    fill(&disk, "other");
    assert!(!probe(&store));
    assert!(store.fault().unwrap().contains("keep it running"));

    fs::remove_file(disk.path().join("other")).unwrap();
    put_back(&live);
    store.close();

    let store = Store::open(&dir, &identity(), &options).unwrap();
    assert_eq!(log(&store, 1).last_index(), Some(0));
}

#[test]
fn a_full_disk_at_startup_is_reported_and_changes_nothing() {
    let Some(disk) = SmallDisk::mount(8 << 20) else {
        return;
    };
    let dir = disk.path().join("data");
    let store = Store::open(&dir, &identity(), &small()).unwrap();
    append(&log(&store, 1), 0..100).unwrap();
    store.close();
    let ballast = disk.path().join("ballast");
    let mut size: usize = 8 << 20;
    while size > 0 {
        // Fills the disk to its last page.
        let filled = fs::read(&ballast).map_or(0, |bytes| bytes.len());
        let _ = fs::write(&ballast, vec![1; filled + size]);
        size /= 2;
    }
    let mut rest =
        fs::OpenOptions::new().append(true).create(true).open(disk.path().join("rest")).unwrap();
    while std::io::Write::write_all(&mut rest, &[1; 4096]).is_ok() {}
    for dir in [&dir, &disk.path().join("new")] {
        let error = Store::open(dir, &identity(), &small()).err().unwrap();
        std::assert_matches!(
            &error,
            OpenError::NoSpace { path, .. } if path.starts_with(disk.path())
        );
    }
    let offline = Store::open_offline(&dir).unwrap();
    check(&log(&offline, 1), 0..100, 1000);
    drop(offline);
    fs::remove_file(&ballast).unwrap();
    let store = Store::open(&dir, &identity(), &small()).unwrap();
    check(&log(&store, 1), 0..100, 1000);
    Store::open(&disk.path().join("new"), &identity(), &small()).unwrap();
}
