//! RocksDB's manifest has lost its end. The store must open with every entry, or refuse and leave
//! all files as they are.

use std::fs;
use std::path::Path;

use qiang_storage::{Options, Store};
use tempfile::TempDir;

use crate::common::{append, check, content, copy_dir, identity, log, manifest, save_vote, small};

const ENTRIES_PER_RUN: u64 = 5_000;
const ENTRIES: u64 = 2 * ENTRIES_PER_RUN;

/// The size of a record's header, whose bytes 4 and 5 are the length of its content.
const HEADER_BYTES: usize = 7;

/// A closed store whose manifest begins with the tables of a first run, and has the flushes of a
/// second one.
fn store_with_tables(options: &Options) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    for run in [0..ENTRIES_PER_RUN, ENTRIES_PER_RUN..ENTRIES] {
        let store = Store::open(dir.path(), &identity(), options).unwrap();
        let log = log(&store, 1);
        save_vote(&log, "vote").unwrap();
        for first in run.step_by(250) {
            append(&log, first..first + 250).unwrap();
        }
    }
    dir
}

/// The offsets of the manifest's records.
fn record_starts(dir: &Path) -> Vec<usize> {
    let manifest = fs::read(manifest(dir)).unwrap();
    let mut starts = Vec::new();
    let mut at = 0;
    while let Some(header) = manifest.get(at..at + HEADER_BYTES) {
        starts.push(at);
        at += HEADER_BYTES + usize::from(u16::from_le_bytes([header[4], header[5]]));
    }
    starts
}

fn shortened(dir: &Path, bytes: usize) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    copy_dir(dir, copy.path());

    let path = manifest(copy.path());
    fs::write(&path, &fs::read(&path).unwrap()[..bytes]).unwrap();
    copy
}

#[test]
fn wherever_the_manifest_ends_a_start_has_every_entry_or_changes_nothing() {
    for recycled_wals in [0, small().recycled_wals] {
        let options = Options { recycled_wals, ..small() };
        let whole = store_with_tables(&options);

        for start in record_starts(whole.path()) {
            let image = shortened(whole.path(), start + 3);
            let before = content(image.path());
            match Store::open(image.path(), &identity(), &options) {
                Ok(store) => check(&log(&store, 1), 0..ENTRIES, 1 << 20),
                Err(error) => assert!(content(image.path()) == before, "cut at {start}: {error}"),
            }
        }
    }
}

#[test]
fn a_start_and_the_offline_tools_name_a_manifest_that_omits_needed_tables() {
    let options = Options { recycled_wals: 0, ..small() };
    let whole = store_with_tables(&options);

    let starts = record_starts(whole.path()).into_iter().rev();
    let (image, refusal) = starts
        .map(|start| shortened(whole.path(), start))
        .find_map(|image| {
            let refusal = Store::open(image.path(), &identity(), &options).err()?.to_string();
            refusal.contains("it omits").then_some((image, refusal))
        })
        .expect("a cut that loses a flush");
    let offline = Store::open_offline(image.path()).err().expect("a refusal").to_string();
    let salvaged = Store::open_damaged(image.path()).unwrap().1.expect("damage").finding;

    for message in [refusal, offline, salvaged] {
        assert!(message.starts_with(manifest(image.path()).to_str().unwrap()), "{message}");
    }
}
