//! The committed entries of one log. Flows, changes, the timeline and log segments all read the log
//! through this module.
//!
//! Invariant: every returned entry is applied. An entry that the replicas skipped is returned
//! without its change set.

use std::sync::Arc;

use bytes::Bytes;
use qiang_engine::{ChangeSet, ChangeSetId};
use qiang_storage::GroupLog;

use super::error::FlowError;
use crate::replication::group::shard_group::ShardGroup;
use crate::replication::log::types::change_set_in;

/// The entries of the sales log or a legacy log that were applied when this value was created.
#[derive(Clone)]
pub(crate) struct CommittedLog {
    group: Arc<ShardGroup>,
    applied: u64,
    pub log: GroupLog,
    /// The index after the last entry to read.
    pub end: u64,
    /// The skipped entries of a legacy log, ascending. For the sales log, `group` has that list.
    legacy_skipped: Option<Arc<[u64]>>,
}

pub(crate) struct CommittedEntry {
    pub index: u64,
    /// The entry in its stored encoding.
    pub stored: Bytes,
    pub change_set: Option<Bytes>,
}

impl CommittedLog {
    pub fn new(group: Arc<ShardGroup>, log: GroupLog) -> Self {
        let applied = *group.applied.borrow();
        CommittedLog { group, applied, log, end: applied + 1, legacy_skipped: None }
    }

    /// One of the logs that preceded this one, in a cluster that once had several.
    pub fn legacy(&self, log: GroupLog, last_index: u64, skipped: &[u64]) -> Self {
        CommittedLog {
            log,
            end: self.end.min(last_index + 1),
            legacy_skipped: Some(skipped.into()),
            ..self.clone()
        }
    }

    pub fn is_legacy(&self) -> bool {
        self.legacy_skipped.is_some()
    }

    /// Reads about `bytes_max` of consecutive entries. Returns none if this node lacks the entry
    /// `from`. Blocks on the disk.
    pub fn read(&self, from: u64, bytes_max: usize) -> Result<Vec<CommittedEntry>, FlowError> {
        let stored = self
            .log
            .read(from, self.end, bytes_max)
            .map_err(|error| FlowError::Storage(error.to_string()))?;
        self.decode(from, stored)
    }

    /// The predecessor of the first change set that this node has at `from` or later. `None` if it
    /// has none. Blocks on the disk.
    pub fn change_set_before(&self, mut from: u64) -> Result<Option<ChangeSetId>, FlowError> {
        while from < self.end {
            let Some(entry) = self.read(from, 1)?.into_iter().next() else {
                from = self.resumes_after(from);
                continue;
            };

            if let Some(bytes) = &entry.change_set {
                let (_, previous) =
                    ChangeSet::peek(bytes).map_err(|error| FlowError::in_entry(from, error))?;
                return Ok(Some(previous));
            }
            from += 1;
        }
        Ok(None)
    }

    /// Decodes consecutive entries of this log, which may come from another node.
    pub fn decode(&self, from: u64, stored: Vec<Bytes>) -> Result<Vec<CommittedEntry>, FlowError> {
        let mut entries = Vec::with_capacity(stored.len());
        for (index, stored) in (from..).zip(stored) {
            let change_set =
                change_set_in(index, &stored).map_err(|error| FlowError::in_entry(index, error))?;
            let is_skipped = change_set.is_some() && self.is_skipped(index);
            let change_set = if is_skipped { None } else { change_set };
            entries.push(CommittedEntry { index, stored, change_set });
        }

        self.check_not_reset()?;
        Ok(entries)
    }

    /// Fails if the group has been reset since this value was created. A reset clears the log and
    /// the list of skipped entries. A read during a reset could therefore return skipped records,
    /// or report a gap that does not exist.
    pub fn check_not_reset(&self) -> Result<(), FlowError> {
        if *self.group.applied.borrow() < self.applied {
            return Err(FlowError::Unavailable);
        }
        Ok(())
    }

    /// The first index after `from` at which the local log resumes after a gap. Returns `self.end`
    /// if there is no such index.
    pub fn resumes_after(&self, from: u64) -> u64 {
        self.log
            .runs()
            .into_iter()
            .map(|run| run.start)
            .filter(|start| *start > from)
            .fold(self.end, u64::min)
    }

    fn is_skipped(&self, index: u64) -> bool {
        match &self.legacy_skipped {
            Some(skipped) => skipped.binary_search(&index).is_ok(),
            None => self.group.is_skipped(index),
        }
    }
}
