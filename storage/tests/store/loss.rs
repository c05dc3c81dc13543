//! A data directory that has lost data or contains another node's files. It must be refused
//! unchanged, with an error that names the file.

use std::fs;
use std::io::Write;
use std::path::Path;

use qiang_storage::{
    Bytes, GroupId, Identity, OpenError, Options, SimulatedDisk, SnapshotError, Store,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::common::{
    append, check, content, copy_dir, identity, log, newest_wal, open, save_vote, small, value,
};

const RUNS: usize = 20;

fn seeded() -> StdRng {
    let seed: u64 =
        std::env::var("TEST_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("TEST_SEED={seed}");
    StdRng::seed_from_u64(seed)
}

/// Asserts that normal and offline opening fail with the same error and change nothing. Returns
/// that error.
fn refused(dir: &Path, what: &str) -> OpenError {
    let before = content(dir);
    let offline = Store::open_offline(dir).err();
    let error = Store::open(dir, &identity(), &small()).err();
    let error = error.unwrap_or_else(|| panic!("{what}: not noticed"));
    let offline = offline.unwrap_or_else(|| panic!("{what}: not noticed offline"));
    assert_eq!(error.to_string(), offline.to_string(), "{what}");
    assert!(content(dir) == before, "{what}: something was changed");
    error
}

/// The image of a store with `entries` entries in group 1, each synced separately. The store was
/// reopened before the last `since` entries.
fn killed(entries: u64, since: u64, options: &Options) -> tempfile::TempDir {
    let (dir, image) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let opened = || Store::open(dir.path(), &identity(), options).unwrap();
    let before = opened();
    for index in 0..entries - since {
        append(&log(&before, 1), index..index + 1).unwrap();
    }
    before.close();
    let store = opened();
    for index in entries - since..entries {
        append(&log(&store, 1), index..index + 1).unwrap();
    }
    // Closing updates the watermark. It does not flush, so the files are as after a kill.
    store.close();
    copy_dir(dir.path(), image.path());
    image
}

#[test]
fn a_newest_write_ahead_file_that_is_lost_emptied_cut_or_damaged_at_its_end_is_noticed() {
    let mut random = seeded();
    let warm = Options { wal_warm_bytes: 256 << 10, ..small() };
    for run in 0..RUNS {
        let options = if random.random() { &warm } else { &small() };
        let since = random.random_range(1..60);
        let image = killed(60, since, options);
        let wal = newest_wal(image.path());
        let good = fs::read(&wal).unwrap();
        let last = value(1, 59);
        let last_at = good.windows(last.len()).rposition(|bytes| bytes == last);
        let last_at = last_at.unwrap();
        let mut bytes = good.clone();
        let what = match run % 5 {
            0 => {
                fs::remove_file(&wal).unwrap();
                "deleted".to_owned()
            }
            1 => {
                fs::write(&wal, b"").unwrap();
                "emptied".to_owned()
            }
            2 => {
                let at = random.random_range(0..=last_at);
                fs::write(&wal, &good[..at]).unwrap();
                format!("cut at {at}")
            }
            3 => {
                let at = random.random_range(0..=last_at);
                bytes[at..].fill(0);
                fs::write(&wal, bytes).unwrap();
                format!("zeros from {at} on")
            }
            _ => {
                let bit = random.random_range(0..last.len() * 8);
                bytes[last_at + bit / 8] ^= 1 << (bit % 8);
                fs::write(&wal, bytes).unwrap();
                format!("bit {bit} of the last entry flipped")
            }
        };
        let what = format!("{what}, {since} entries since the last start");
        let error = refused(image.path(), &what);
        assert!(
            matches!(&error, OpenError::Corrupt { file, .. } if file.starts_with(image.path().join("db"))),
            "{what}: {error}"
        );
        fs::write(&wal, &good).unwrap();
        check(&log(&open(image.path()), 1), 0..60, 1000);
    }
}

#[test]
fn the_loss_of_a_vote_at_the_end_of_the_wal_is_detected() {
    let (dir, image) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = open(dir.path());
    append(&log(&store, 1), 0..5).unwrap();
    save_vote(&log(&store, 1), "for node 3").unwrap();
    store.close();
    copy_dir(dir.path(), image.path());
    let wal = newest_wal(image.path());
    let mut bytes = fs::read(&wal).unwrap();
    let at = bytes.windows(10).rposition(|bytes| bytes == b"for node 3");
    bytes[at.unwrap()] ^= 1;
    fs::write(&wal, bytes).unwrap();
    let error = refused(image.path(), "the vote damaged");
    assert!(
        matches!(&error, OpenError::Corrupt { detail, .. } if detail.contains(wal.to_str().unwrap())),
        "{error}"
    );
}

#[test]
fn an_older_copy_of_the_database_is_refused() {
    let (dir, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = open(dir.path());
    append(&log(&store, 1), 0..5).unwrap();
    copy_dir(&dir.path().join("db"), copy.path());
    append(&log(&store, 1), 5..6).unwrap();
    drop(store);
    fs::remove_dir_all(dir.path().join("db")).unwrap();
    copy_dir(copy.path(), &dir.path().join("db"));
    assert!(matches!(refused(dir.path(), "an older copy"), OpenError::Corrupt { .. }));
}

#[test]
fn a_lost_or_damaged_watermark_is_reported() {
    let image = killed(20, 5, &small());
    let path = image.path().join("synced");
    let good = fs::read(&path).unwrap();
    let named = |what: &str| {
        let error = refused(image.path(), what);
        assert!(
            matches!(&error, OpenError::Corrupt { file, .. } if *file == path),
            "{what}: {error}"
        );
    };
    fs::remove_file(&path).unwrap();
    named("missing");
    fs::write(&path, vec![0; good.len()]).unwrap();
    named("zeros");
    // If a power failure tears one slot, the other slot is used.
    for place in [0, 512] {
        let mut torn = good.clone();
        torn[place] ^= 1;
        fs::write(&path, torn).unwrap();
        check(&log(&open(image.path()), 1), 0..20, 1000);
    }
}

fn snapshot(store: &Store, index: u64) -> std::path::PathBuf {
    let mut writer = store.snapshots(GroupId(1)).create(index, b"meta").unwrap();
    writer.write_all(&vec![7; 100_000]).unwrap();
    writer.finish().unwrap().path
}

/// Three stores with entries and a snapshot: this node's, another node's, and another cluster's.
fn three_stores() -> [tempfile::TempDir; 3] {
    let others = [identity(), Identity::new("sale-2026", 8, 4), Identity::new("sale-2027", 7, 4)];
    others.map(|identity| {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), &identity, &small()).unwrap();
        append(&log(&store, 1), 0..20).unwrap();
        snapshot(&store, identity.node_id + 5);
        store.close();
        dir
    })
}

#[test]
fn a_database_and_snapshots_of_another_node_or_cluster_are_refused_by_name() {
    let [own, node, cluster] = three_stores();
    for (other, name) in
        [(node, "node 8 of cluster \"sale-2026\""), (cluster, "node 7 of cluster \"sale-2027\"")]
    {
        for part in ["db", "snapshots"] {
            let mixed = tempfile::tempdir().unwrap();
            copy_dir(own.path(), mixed.path());
            fs::remove_dir_all(mixed.path().join(part)).unwrap();
            copy_dir(&other.path().join(part), &mixed.path().join(part));
            let error = refused(mixed.path(), part);
            let OpenError::Foreign { file, found, .. } = &error else { panic!("{part}: {error}") };
            assert!(file.starts_with(mixed.path().join(part)), "{error}");
            assert_eq!(found, name);
        }
    }
    open(own.path());
}

#[test]
fn a_foreign_snapshot_added_at_run_time_is_skipped() {
    let [own, _, cluster] = three_stores();
    let store = open(own.path());
    let foreign = "snapshots/1/00000000000000000099.snapshot";
    let from = cluster.path().join("snapshots/1");
    let from = fs::read_dir(from).unwrap().next().unwrap().unwrap().path();
    fs::copy(from, own.path().join(foreign)).unwrap();
    let snapshots = store.snapshots(GroupId(1));
    assert!(matches!(snapshots.open(99), Err(SnapshotError::Foreign { .. })));
    assert_eq!(snapshots.newest_good().unwrap().unwrap().index(), 12);
}

#[test]
fn an_imported_snapshot_gets_this_nodes_owner_tag() {
    let [own, node, _] = three_stores();
    let (sender, store) = (Store::open_offline(node.path()).unwrap(), open(own.path()));
    let sent = sender.snapshots(GroupId(1)).list().unwrap().remove(0);
    let (mut file, bytes) = qiang_storage::SnapshotReader::open_for_sending(&sent.path).unwrap();
    let received = own.path().join("received");
    let mut target = fs::File::create(&received).unwrap();
    std::io::copy(&mut std::io::Read::take(&mut file, bytes), &mut target).unwrap();
    assert!(bytes < sent.bytes, "its node's name stays behind");
    let taken = store.snapshots(GroupId(1)).import(&received).unwrap();
    assert_eq!(fs::metadata(&taken.path).unwrap().len(), taken.bytes);
    drop(store);
    let store = open(own.path());
    let newest = store.snapshots(GroupId(1)).newest_good().unwrap().unwrap();
    assert_eq!(newest.index(), sent.index);
}

#[test]
fn a_disk_that_went_back_in_time_is_refused_in_a_simulation_too() {
    let (dir, disk) = (tempfile::tempdir().unwrap(), SimulatedDisk::new());
    let opened = || Store::open_simulated(dir.path(), &disk, &identity(), &small());
    let write = |store: &Store, range| {
        let values = crate::common::values(1, std::ops::Range::clone(&range));
        log(store, 1).append(range.start, values, Box::new(|done| done.unwrap()));
        let written = store.simulated_write().unwrap();
        store.simulated_sync(&written);
    };
    let store = opened().unwrap();
    write(&store, 0..5);
    let image = disk.image();
    write(&store, 5..6);
    log(&store, 1).save_committed(5, Bytes::new());
    disk.crash(|unsynced| unsynced);
    let whole = disk.image();
    disk.restore(&image);
    assert!(matches!(opened(), Err(OpenError::Corrupt { .. })));
    disk.restore(&whole);
    check(&log(&opened().unwrap(), 1), 0..6, 1000);
}

#[test]
fn the_watermark_and_owner_tag_match_the_format_6_golden_files() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let written = fs::read(snapshot(&store, 5)).unwrap();
    let name = include_bytes!("../golden/format-6/snapshot-name");
    assert!(written.ends_with(name));
    store.close();
    let note = include_bytes!("../golden/format-6/synced");
    fs::write(dir.path().join("synced"), note).unwrap();
    let error = refused(dir.path(), "a note of more than there is").to_string();
    assert!(error.contains("had been synced up to 123456:"), "{error}");
}
