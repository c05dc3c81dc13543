//! A simulated disk: ordered maps in memory that replace RocksDB.
//!
//! A written batch is visible at once and survives a process crash. A synced batch also survives a
//! power failure. A prefix of the unsynced batches survives it too, and the simulation chooses how
//! many. This matches RocksDB, which recovers its write-ahead log (WAL) up to the first record with
//! a bad checksum.
//!
//! Invariant: a process that has ended can no longer change the disk. Nothing here depends on a
//! clock or on randomness.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;

use crate::database::encoding::{CHECKSUM_BYTES, log_key, parse_log_key};
use crate::{GROUPS_MAX, GroupId};

/// The number of a column family. The groups' logs come first, then the metadata.
pub(crate) type FamilyNumber = usize;

pub(crate) const META: FamilyNumber = GROUPS_MAX as usize;

/// Entries per simulated table file. Retention deletes only whole files. The number is small, so
/// that simulations cover both cases: an expired entry is gone, or it is still on disk.
const FILE_ENTRIES: u64 = 64;

/// The free bytes reported by a disk that is not full.
const FREE_BYTES: u64 = 1 << 40;

/// The column family of `group`'s entries.
pub(crate) fn log(group: GroupId) -> FamilyNumber {
    usize::from(group.0)
}

/// The disk of one simulated node. Clones share the same disk. It outlives the processes that use
/// it: each [`crate::Store::open_simulated`] starts a new process and ends the previous one.
#[derive(Clone, Default)]
pub struct SimulatedDisk {
    state: Arc<Mutex<DiskState>>,
}

/// A copy of a disk's content at one point in time.
pub struct DiskImage(DiskContent);

impl DiskImage {
    /// The number of changes that the image contains.
    pub fn changes(&self) -> u64 {
        self.0.changes
    }
}

/// A simulated process that uses a disk. The disk calls `end` when the process ends.
pub(crate) trait DiskUser: Send + Sync {
    /// Drops all pending work and unlocks the data directory.
    fn end(&self);
}

#[derive(Default)]
struct DiskState {
    /// The number of the current process. Writes from earlier processes are ignored.
    process_number: u64,
    full: bool,
    /// Whether a database was ever created on this disk.
    has_database: bool,
    /// The content that survives a power failure.
    durable: DiskContent,
    /// The content including unsynced writes.
    written: DiskContent,
    /// The batches that are written but not durable, oldest first.
    unsynced: VecDeque<MemoryBatch>,
    /// The number of batches that the current process has synced.
    synced: u64,
    process: Option<Weak<dyn DiskUser>>,
}

#[derive(Default, Clone)]
struct DiskContent {
    families: BTreeMap<FamilyNumber, BTreeMap<Vec<u8>, Bytes>>,
    /// The number of changes applied so far.
    changes: u64,
}

impl DiskContent {
    fn family(&mut self, number: FamilyNumber) -> &mut BTreeMap<Vec<u8>, Bytes> {
        self.families.entry(number).or_default()
    }
}

/// The error of a write or sync on a full disk.
#[derive(Debug, thiserror::Error)]
#[error("IO error: No space left on device: the simulated disk is full")]
pub(crate) struct DiskFull;

impl SimulatedDisk {
    /// Creates an empty disk with plenty of space.
    pub fn new() -> Self {
        Self::default()
    }

    /// Simulates a power failure. `keep` receives the number of unsynced batches and returns how
    /// many of the oldest survive. A batch survives completely or not at all.
    ///
    /// The process that used the disk ends: its writes are ignored, its callbacks are never called,
    /// and its data directory is unlocked.
    pub fn crash(&self, keep: impl FnOnce(usize) -> usize) {
        let mut state = self.state();
        state.keep_unsynced_prefix(keep);
        state.end_process();
        let process = state.process.take();

        drop(state);
        end(process);
    }

    /// Sets whether writes and syncs fail because the disk is full. Existing data is kept, and a
    /// store that has faulted stays faulted.
    pub fn set_full(&self, full: bool) {
        self.state().full = full;
    }

    /// Starts a new process and returns its number. The previous process's writes become durable,
    /// because RocksDB flushes them to table files when it opens.
    pub(crate) fn begin_process(&self) -> u64 {
        let mut state = self.state();
        state.keep_unsynced_prefix(|written| written);
        state.end_process();
        let process_number = state.process_number;
        let process = state.process.take();

        drop(state);
        end(process);
        process_number
    }

    /// Registers the process that was just started.
    pub(crate) fn register_process(&self, process: Weak<dyn DiskUser>) {
        self.state().process = Some(process);
    }

    /// The number of changes on the disk, including unsynced ones.
    pub(crate) fn last_change(&self) -> u64 {
        self.state().written.changes
    }

    /// The number of changes that are guaranteed to survive a power failure.
    pub fn synced_changes(&self) -> u64 {
        self.state().durable.changes
    }

    /// The entries of a group's log that are guaranteed to survive a power failure, oldest first,
    /// each with its index.
    pub fn synced_entries(&self, group: GroupId) -> Vec<(u64, Bytes)> {
        let entry = |(key, value): (&Vec<u8>, &Bytes)| {
            let (_, index) = parse_log_key(key)?;
            Some((index, value.slice(CHECKSUM_BYTES..)))
        };

        let state = self.state();
        let family = state.durable.families.get(&log(group));
        family.into_iter().flatten().filter_map(entry).collect()
    }

    /// Copies the disk's content, including unsynced writes, for [`SimulatedDisk::restore`].
    pub fn image(&self) -> DiskImage {
        DiskImage(self.state().written.clone())
    }

    /// Resets the disk of a stopped node to `image`. Everything written since is lost.
    pub fn restore(&self, image: &DiskImage) {
        let mut state = self.state();
        state.durable = image.0.clone();
        state.written = image.0.clone();
        state.unsynced.clear();
    }

    /// Whether a database was created on this disk.
    pub(crate) fn has_database(&self) -> bool {
        self.state().has_database
    }

    /// Replaces the disk's content with an empty database.
    pub(crate) fn make_database(&self) {
        let mut state = self.state();
        state.has_database = true;
        state.durable = DiskContent::default();
        state.written = DiskContent::default();
    }

    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Ends a process. The caller must not hold the disk's lock: this drops pending operations, which
/// may own the store's last handle.
fn end(process: Option<Weak<dyn DiskUser>>) {
    if let Some(process) = process.and_then(|process| process.upgrade()) {
        process.end();
    }
}

impl DiskState {
    /// Makes the first `keep(count)` unsynced batches durable and discards the rest.
    fn keep_unsynced_prefix(&mut self, keep: impl FnOnce(usize) -> usize) {
        if self.unsynced.is_empty() {
            keep(0);
            return;
        }

        let kept = keep(self.unsynced.len());
        for batch in self.unsynced.drain(..).take(kept) {
            batch.apply(&mut self.durable);
        }
        self.written = self.durable.clone();
    }

    fn end_process(&mut self) {
        self.process_number += 1;
        self.synced = 0;
    }
}

/// One process's view of a simulated disk.
pub(crate) struct MemoryDb {
    disk: SimulatedDisk,
    process_number: u64,
    path: PathBuf,
}

impl MemoryDb {
    /// Creates the view for process number `process_number`. Error messages call the database
    /// `path`.
    pub(crate) fn new(disk: SimulatedDisk, process_number: u64, path: PathBuf) -> Self {
        Self { disk, process_number, path }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The number of the process that owns this view.
    pub(crate) fn process_number(&self) -> u64 {
        self.process_number
    }

    /// Whether the process has ended.
    pub(crate) fn has_ended(&self) -> bool {
        self.disk.state().process_number != self.process_number
    }

    pub(crate) fn free_bytes(&self) -> u64 {
        if self.disk.state().full { 0 } else { FREE_BYTES }
    }

    pub(super) fn write(&self, batch: MemoryBatch) -> Result<(), DiskFull> {
        let Some(mut state) = self.state_if_running() else {
            return Ok(());
        };
        if state.full {
            return Err(DiskFull);
        }

        batch.apply(&mut state.written);
        state.unsynced.push_back(batch);
        Ok(())
    }

    /// The number of changes on the disk, including unsynced ones.
    pub(super) fn last_change(&self) -> u64 {
        self.disk.last_change()
    }

    /// The number of batches that this process has written.
    pub(crate) fn written(&self) -> u64 {
        let state = self.disk.state();
        state.synced + state.unsynced.len() as u64
    }

    /// Makes the first `count` batches of this process durable.
    pub(crate) fn sync(&self, count: u64) -> Result<(), DiskFull> {
        let Some(mut state) = self.state_if_running() else {
            return Ok(());
        };

        let state = &mut *state;
        if state.full && state.synced < count {
            return Err(DiskFull);
        }

        while state.synced < count
            && let Some(batch) = state.unsynced.pop_front()
        {
            batch.apply(&mut state.durable);
            state.synced += 1;
        }
        Ok(())
    }

    pub(super) fn get(&self, family: FamilyNumber, key: &[u8]) -> Option<Vec<u8>> {
        let state = self.disk.state();
        Some(state.written.families.get(&family)?.get(key)?.to_vec())
    }

    pub(super) fn cursor(&self, family: FamilyNumber) -> MemoryCursor<'_> {
        MemoryCursor { memory: self, family, at: None }
    }

    /// Deletes the simulated table files below `index`. This is durable at once, without a sync.
    pub(super) fn drop_files_below(&self, group: GroupId, index: u64) {
        let Some(mut state) = self.state_if_running() else {
            return;
        };

        let end = index - index % FILE_ENTRIES;
        let deletion = MemoryChange::DeleteRange {
            family: log(group),
            from: log_key(group, 0).to_vec(),
            to: log_key(group, end).to_vec(),
        };

        deletion.apply(&mut state.durable);
        deletion.apply(&mut state.written);
    }

    fn state_if_running(&self) -> Option<MutexGuard<'_, DiskState>> {
        let state = self.disk.state();
        (state.process_number == self.process_number).then_some(state)
    }
}

#[derive(Default)]
pub(crate) struct MemoryBatch {
    changes: Vec<MemoryChange>,
}

enum MemoryChange {
    Put { family: FamilyNumber, key: Vec<u8>, value: Bytes },
    Delete { family: FamilyNumber, key: Vec<u8> },
    DeleteRange { family: FamilyNumber, from: Vec<u8>, to: Vec<u8> },
}

impl MemoryBatch {
    pub(super) fn put(&mut self, family: FamilyNumber, key: &[u8], value: &[u8]) {
        self.changes.push(MemoryChange::Put {
            family,
            key: key.to_vec(),
            value: Bytes::copy_from_slice(value),
        });
    }

    pub(super) fn delete(&mut self, family: FamilyNumber, key: &[u8]) {
        let key = key.to_vec();
        self.changes.push(MemoryChange::Delete { family, key });
    }

    pub(super) fn delete_range(&mut self, family: FamilyNumber, from: &[u8], to: &[u8]) {
        let (from, to) = (from.to_vec(), to.to_vec());
        self.changes.push(MemoryChange::DeleteRange { family, from, to });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    fn apply(&self, content: &mut DiskContent) {
        for change in &self.changes {
            change.apply(content);
        }
        content.changes += self.changes.len() as u64;
    }
}

impl MemoryChange {
    fn apply(&self, content: &mut DiskContent) {
        match self {
            Self::Put { family, key, value } => {
                content.family(*family).insert(key.clone(), value.clone());
            }
            Self::Delete { family, key } => {
                content.family(*family).remove(key);
            }
            Self::DeleteRange { family, from, to } => {
                let range = (Bound::Included(from), Bound::Excluded(to));
                // `BTreeMap` does not accept an inverted range.
                if from < to {
                    let family = content.family(*family);
                    family.extract_if(range, |_, _| true).for_each(drop);
                }
            }
        }
    }
}

/// An iterator over a column family. It may or may not see concurrent writes.
pub(crate) struct MemoryCursor<'a> {
    memory: &'a MemoryDb,
    family: FamilyNumber,
    at: Option<(Vec<u8>, Bytes)>,
}

impl MemoryCursor<'_> {
    pub(super) fn seek(&mut self, key: &[u8]) {
        self.first_in((Bound::Included(key), Bound::Unbounded));
    }

    pub(super) fn next(&mut self) {
        if let Some((key, _)) = self.at.take() {
            self.first_in((Bound::Excluded(&key), Bound::Unbounded));
        }
    }

    pub(super) fn seek_for_prev(&mut self, key: &[u8]) {
        let state = self.memory.disk.state();
        let family = state.written.families.get(&self.family);
        let range = (Bound::Unbounded, Bound::Included(key));
        let entry = family.and_then(|family| family.range::<[u8], _>(range).next_back());
        self.at = entry.map(|(key, value)| (key.clone(), value.clone()));
    }

    pub(super) fn item(&self) -> Option<(&[u8], &[u8])> {
        self.at.as_ref().map(|(key, value)| (&key[..], &value[..]))
    }

    fn first_in(&mut self, range: (Bound<&[u8]>, Bound<&[u8]>)) {
        let state = self.memory.disk.state();
        let family = state.written.families.get(&self.family);
        let entry = family.and_then(|family| family.range::<[u8], _>(range).next());
        self.at = entry.map(|(key, value)| (key.clone(), value.clone()));
    }
}
