//! Helpers for the store's tests. An entry's content is derived from its group and index, so every
//! read can be verified.

use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use qiang_storage::{
    Bytes, GroupId, GroupLog, Identity, Options, Store, WriteCallback, WriteError,
};

/// The timeout for any write. A test that waits this long has failed.
pub const DEADLINE: Duration = Duration::from_secs(30);

pub fn identity() -> Identity {
    Identity::new("sale-2026", 7, 4)
}

/// Options with small files, so that little data triggers flushes, compactions and WAL recycling.
pub fn small() -> Options {
    Options {
        memtable_bytes: 256 << 10,
        wal_warm_bytes: 0,
        tail_bytes_per_group: 4 << 10,
        ..Options::default()
    }
}

pub fn open(dir: &Path) -> Store {
    Store::open(dir, &identity(), &small()).unwrap()
}

pub fn log(store: &Store, group: u16) -> GroupLog {
    store.log(GroupId(group)).unwrap()
}

/// The content of an entry: its group and index, followed by filler derived from the index.
pub fn value(group: u16, index: u64) -> Bytes {
    let filler = usize::try_from(index % 90).unwrap();
    let mut text = format!("{group}/{index}/").into_bytes();
    text.extend((0..filler).map(|at| (index as usize * 31 + at * 7) as u8));
    Bytes::from(text)
}

pub fn values(group: u16, range: std::ops::Range<u64>) -> Vec<Bytes> {
    range.map(|index| value(group, index)).collect()
}

/// Creates a callback and a channel that receives its result.
pub fn completion_channel() -> (WriteCallback, mpsc::Receiver<Result<(), WriteError>>) {
    let (sender, receiver) = mpsc::channel();
    (Box::new(move |result| sender.send(result).unwrap()), receiver)
}

/// Appends the entries of `range` and waits until they are durable.
pub fn append(log: &GroupLog, range: std::ops::Range<u64>) -> Result<(), WriteError> {
    let (done, completion) = completion_channel();
    log.append(range.start, values(log.group().0, range), done);
    completion.recv_timeout(DEADLINE).unwrap()
}

pub fn save_vote(log: &GroupLog, vote: &str) -> Result<(), WriteError> {
    let (done, completion) = completion_channel();
    log.save_vote(Bytes::from(vote.to_owned()), done);
    completion.recv_timeout(DEADLINE).unwrap()
}

/// Waits until all earlier operations are on disk.
pub fn wait_until_durable(log: &GroupLog) {
    let (done, completion) = completion_channel();
    log.append(0, Vec::new(), done);
    completion.recv_timeout(DEADLINE).unwrap().unwrap();
}

/// Reads `range` in pieces of `bytes_max` bytes and verifies every entry.
pub fn check(log: &GroupLog, range: std::ops::Range<u64>, bytes_max: usize) {
    let group = log.group().0;
    let mut at = range.start;
    while at < range.end {
        let found = log.read(at, range.end, bytes_max).unwrap();
        assert!(!found.is_empty(), "group {group} has nothing at {at} of {range:?}");
        for entry in found {
            assert_eq!(entry, value(group, at), "group {group} index {at}");
            at += 1;
        }
    }
    assert_eq!(at, range.end);
}

/// Copies a data directory as a crash would leave it. Its store may be open.
pub fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            // RocksDB may delete an obsolete file between the listing and the copy.
            match std::fs::copy(entry.path(), target) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => panic!("{error}"),
                _ => {}
            }
        }
    }
}

/// The path and content of every file under `dir`, to detect changes.
pub fn content(dir: &Path) -> Vec<(std::path::PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(content(&path));
        } else {
            found.push((path.clone(), std::fs::read(path).unwrap()));
        }
    }
    found.sort();
    found
}

/// The manifest that is in use.
pub fn manifest(dir: &Path) -> std::path::PathBuf {
    let name = std::fs::read_to_string(dir.join("db/CURRENT")).unwrap();
    dir.join("db").join(name.trim_end())
}

/// The newest write-ahead log (WAL) file.
pub fn newest_wal(dir: &Path) -> std::path::PathBuf {
    let files = std::fs::read_dir(dir.join("db")).unwrap();
    let wals = files.map(|entry| entry.unwrap().path());
    wals.filter(|path| path.extension().is_some_and(|extension| extension == "log")).max().unwrap()
}
