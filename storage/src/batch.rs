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

use crate::database::encoding::{Kind, index_and_marker, log_key, meta_key, seal_into};
use crate::database::{Batch, Family};
use crate::log::state::Group;
use crate::operation::{Edit, Operation};
use crate::store::Core;
use crate::{GroupId, WriteError};

/// The maximum number of operations in a batch. It limits the callbacks that run after one sync.
const BATCH_OPERATIONS_MAX: usize = 4096;

pub(crate) struct Batcher {
    core: Arc<Core>,
    sync: bool,
    batch_bytes_max: usize,
    /// A reusable buffer for one value with its checksum.
    sealed: Vec<u8>,
    /// Whether the previous write was unsynced. At most one write in a row is unsynced, so that the
    /// WAL check can distinguish corruption from a crash.
    unsynced: bool,
}

/// A batch being built.
pub(crate) struct Gathered {
    batch: Batch,
    pub(crate) content: Content,
}

/// A summary of a batch, for the statistics.
#[derive(Default, Clone, Copy)]
pub(crate) struct Content {
    pub(crate) entries: u64,
    pub(crate) bytes: u64,
    /// Whether a caller waits for the batch to be durable.
    pub(crate) awaited: bool,
}

/// How a batch was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wrote {
    /// The batch was empty.
    Nothing,
    /// Written without a sync, because no caller waits for it or syncing is disabled.
    Unsynced,
    Synced,
}

impl Batcher {
    pub(crate) fn new(core: Arc<Core>, sync: bool, batch_bytes_max: usize) -> Self {
        Self {
            core,
            sync,
            batch_bytes_max,
            sealed: Vec::new(),
            unsynced: false,
        }
    }

    /// Builds a batch from `first` and the operations that `next` returns, until there are no more
    /// or the batch is full. The operations are moved to `taken`.
    pub(crate) fn gather(
        &mut self,
        taken: &mut Vec<Operation>,
        first: Option<Operation>,
        mut next: impl FnMut() -> Option<Operation>,
    ) -> Gathered {
        let core = self.core.clone();
        let mut gathered = Gathered {
            batch: core.database.batch(),
            content: Content::default(),
        };
        let meta = core.database.meta();
        let mut waiting = first;
        while let Some(operation) = waiting {
            self.add(&mut gathered, meta, &operation);
            taken.push(operation);
            let full = gathered.batch.size_in_bytes() >= self.batch_bytes_max
                || taken.len() >= BATCH_OPERATIONS_MAX;
            waiting = if full { None } else { next() };
        }
        gathered
    }

    fn add(&mut self, gathered: &mut Gathered, meta: Family<'_>, operation: &Operation) {
        let Gathered { batch, content } = gathered;
        match operation {
            Operation::Append {
                group,
                first,
                values,
                begins,
                epoch,
                ..
            } => {
                content.awaited = true;
                if *begins {
                    let key = meta_key(group.id, Kind::First);
                    self.put(batch, meta, &key, &first.to_be_bytes());
                }
                content.bytes += self.put_entries(batch, group.id, *first, values);
                content.entries += values.len() as u64;
                group.on_written(*epoch, first + values.len() as u64);
            }
            Operation::Change {
                group, edits, end, ..
            } => {
                content.awaited = true;
                for edit in edits {
                    self.add_edit(batch, meta, group, edit);
                }
                if let Some((epoch, end)) = end {
                    group.on_written(*epoch, *end);
                }
            }
            Operation::Wake => {}
        }
    }

    fn add_edit(&mut self, batch: &mut Batch, meta: Family<'_>, group: &Group, edit: &Edit) {
        match edit {
            Edit::Put { key, payload } => self.put(batch, meta, key, payload),
            Edit::Delete { key } => batch.delete(meta, key),
            Edit::PutEntries { first, values } => {
                self.put_entries(batch, group.id, *first, values);
            }
            Edit::DeleteEntries { from, to } => batch.delete_range(
                self.core.database.log(group.id),
                &log_key(group.id, *from),
                &log_key(group.id, *to),
            ),
        }
    }

    /// Adds the committed indexes that were saved since the last call. An index whose entry has not
    /// been written yet is left for a later batch.
    pub(crate) fn add_lazy(&mut self, gathered: &mut Gathered) {
        let core = self.core.clone();
        let mut saved = core.lazy.swap(0, Ordering::SeqCst);
        if core.fault.get().is_some() {
            return;
        }
        while saved != 0 {
            let number = saved.trailing_zeros();
            saved &= saved - 1;
            let group = core.groups[number as usize]
                .get()
                .expect("only a loaded group saves");
            if let Some((index, marker)) = group.written_committed() {
                let key = meta_key(group.id, Kind::Committed);
                let payload = index_and_marker(index, &marker);
                self.put(&mut gathered.batch, core.database.meta(), &key, &payload);
            } else if group.state().committed.is_some() {
                core.lazy.fetch_or(1 << number, Ordering::SeqCst);
            }
        }
    }

    /// Adds entries starting at index `first`, and returns their total size in bytes.
    fn put_entries(
        &mut self,
        batch: &mut Batch,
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

    fn put(&mut self, batch: &mut Batch, family: Family<'_>, key: &[u8], payload: &[u8]) {
        seal_into(&mut self.sealed, key, payload);
        batch.put(family, key, &self.sealed);
    }

    /// Writes the batch, with a sync if it needs one.
    pub(crate) fn write(&mut self, gathered: Gathered) -> Result<Wrote, WriteError> {
        self.core.check_fault()?;
        let Gathered { batch, content } = gathered;
        if batch.is_empty() {
            return Ok(Wrote::Nothing);
        }
        let sync = self.sync && (content.awaited || self.unsynced);
        self.unsynced = !sync;
        let database = &self.core.database;
        database
            .write(batch, sync)
            .map_err(|error| self.core.on_failure("writing", &error))?;
        Ok(if sync { Wrote::Synced } else { Wrote::Unsynced })
    }
}
