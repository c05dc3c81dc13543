//! Collects operations into batches and writes them. The writer thread and the simulation share
//! this code.
//!
//! Invariants:
//! - A group's operations are written in the order in which they were submitted.
//! - A committed index is never written before its entries.
//! - Nothing is written after the first failure.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::database::encoding::{MetaKind, encode_value_into, index_and_marker, log_key, meta_key};
use crate::database::{DbBatch, Family};
use crate::log::state::GroupState;
use crate::operation::{LogEdit, WriteOperation};
use crate::store::StoreCore;
use crate::{GroupId, WriteError};

/// The maximum number of operations in a batch. It limits the callbacks that run after one sync.
const BATCH_OPERATIONS_MAX: usize = 4096;

pub(crate) struct Batcher {
    core: Arc<StoreCore>,
    sync: bool,
    batch_bytes_max: usize,
    /// A reusable buffer for one value with its checksum.
    encoded: Vec<u8>,
    /// Whether the previous write was unsynced. If so, the next write is synced. Recovery relies on
    /// this rule to tell a corrupt write-ahead log from one that a crash truncated.
    unsynced: bool,
}

pub(crate) struct OpenBatch {
    batch: DbBatch,
    pub(crate) summary: BatchSummary,
}

/// A summary of a batch, for the statistics.
#[derive(Default, Clone, Copy)]
pub(crate) struct BatchSummary {
    pub(crate) entries: u64,
    pub(crate) bytes: u64,
    /// Whether a caller waits for the batch to be durable.
    pub(crate) awaited: bool,
    /// Whether a caller waits for a test of the disk.
    pub(crate) has_test_request: bool,
    /// Whether that test needs a sync, even if the batch does not. False if syncing is disabled.
    pub(crate) test_needs_sync: bool,
}

/// How a batch was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteStatus {
    /// The batch was empty.
    Empty,
    /// Written without a sync, because no caller waits for it or syncing is disabled.
    Unsynced,
    Synced,
}

impl Batcher {
    pub(crate) fn new(core: Arc<StoreCore>, sync: bool, batch_bytes_max: usize) -> Self {
        Self { core, sync, batch_bytes_max, encoded: Vec::new(), unsynced: false }
    }

    /// Builds a batch from `first` and the operations that `next` returns, until there are no more
    /// or the batch is full. The operations are moved to `taken`, which must be empty.
    pub(crate) fn collect(
        &mut self,
        taken: &mut Vec<WriteOperation>,
        first: Option<WriteOperation>,
        mut next: impl FnMut() -> Option<WriteOperation>,
    ) -> OpenBatch {
        let mut next_operation = first;
        let mut entry_bytes = 0;
        while let Some(operation) = next_operation {
            entry_bytes += operation.entry_bytes();
            taken.push(operation);
            let is_full =
                entry_bytes >= self.batch_bytes_max || taken.len() >= BATCH_OPERATIONS_MAX;
            next_operation = if is_full { None } else { next() };
        }

        let core = self.core.clone();
        let mut open_batch =
            OpenBatch { batch: core.database.batch(entry_bytes), summary: BatchSummary::default() };
        let meta = core.database.meta();

        for operation in taken {
            self.add(&mut open_batch, meta, operation);
        }

        open_batch
    }

    fn add(&mut self, open_batch: &mut OpenBatch, meta: Family<'_>, operation: &WriteOperation) {
        let OpenBatch { batch, summary } = open_batch;
        match operation {
            WriteOperation::Append { group, first, values, begins, epoch, .. } => {
                summary.awaited = true;
                if *begins {
                    let key = meta_key(group.id, MetaKind::First);
                    self.put(batch, meta, &key, &first.to_be_bytes());
                }

                summary.bytes += self.put_entries(batch, group.id, *first, values);
                summary.entries += values.len() as u64;

                group.on_written(*epoch, first + values.len() as u64);
            }

            WriteOperation::Change { group, edits, end, .. } => {
                summary.awaited = true;

                for edit in edits {
                    self.add_edit(batch, meta, group, edit);
                }

                if let Some((epoch, end)) = end {
                    group.on_written(*epoch, *end);
                }
            }

            WriteOperation::Wake => {}
            WriteOperation::TestDisk(_) => {
                summary.has_test_request = true;
                summary.test_needs_sync = self.sync;
            }
        }
    }

    fn add_edit(
        &mut self,
        batch: &mut DbBatch,
        meta: Family<'_>,
        group: &GroupState,
        edit: &LogEdit,
    ) {
        match edit {
            LogEdit::Put { key, payload } => self.put(batch, meta, key, payload),
            LogEdit::Delete { key } => batch.delete(meta, key),
            LogEdit::PutEntries { first, values } => {
                self.put_entries(batch, group.id, *first, values);
            }
            LogEdit::DeleteEntries { from, to } => batch.delete_range(
                self.core.database.log(group.id),
                &log_key(group.id, *from),
                &log_key(group.id, *to),
            ),
        }
    }

    /// Adds the committed indexes that were saved since the last call. An index whose entry has not
    /// been written yet is left for a later batch.
    pub(crate) fn add_committed_indexes(&mut self, open_batch: &mut OpenBatch) {
        let core = self.core.clone();
        let mut dirty_groups = core.dirty_committed.swap(0, Ordering::SeqCst);
        if core.fault.get().is_some() {
            return;
        }

        while dirty_groups != 0 {
            let number = dirty_groups.trailing_zeros();
            dirty_groups &= dirty_groups - 1;

            let group = core.groups[number as usize].get().expect("only a loaded group saves");
            if let Some((index, marker)) = group.written_committed() {
                let key = meta_key(group.id, MetaKind::Committed);
                let payload = index_and_marker(index, &marker);
                self.put(&mut open_batch.batch, core.database.meta(), &key, &payload);
            } else if group.state().committed.is_some() {
                core.dirty_committed.fetch_or(1 << number, Ordering::SeqCst);
            }
        }
    }

    /// Adds entries starting at index `first`, and returns their total size in bytes.
    fn put_entries(
        &mut self,
        batch: &mut DbBatch,
        group: GroupId,
        first: u64,
        values: &[Bytes],
    ) -> u64 {
        let core = self.core.clone();
        let log = core.database.log(group);

        let mut bytes = 0;
        for (index, value) in (first..).zip(values) {
            self.put(batch, log, &log_key(group, index), value);
            bytes += value.len() as u64;
        }

        bytes
    }

    fn put(&mut self, batch: &mut DbBatch, family: Family<'_>, key: &[u8], payload: &[u8]) {
        encode_value_into(&mut self.encoded, key, payload);
        batch.put(family, key, &self.encoded);
    }

    /// Writes the batch, with a sync if it needs one.
    pub(crate) fn write(&mut self, open_batch: OpenBatch) -> Result<WriteStatus, WriteError> {
        self.core.check_fault()?;

        let OpenBatch { batch, summary } = open_batch;
        if batch.is_empty() {
            return Ok(WriteStatus::Empty);
        }

        let sync = self.sync && (summary.awaited || self.unsynced);
        self.unsynced = !sync;

        let database = &self.core.database;
        database.write(batch, sync).map_err(|error| self.core.on_failure("writing", &error))?;
        Ok(if sync { WriteStatus::Synced } else { WriteStatus::Unsynced })
    }
}
