//! Permanent removal of entries: by retention, and before installing a snapshot.
//!
//! Invariant: a removal is durable before its disk space is freed. A crash in between only wastes
//! space.

use bytes::Bytes;
use crossbeam::channel::{self, Receiver};

use super::fill::put_gap;
use super::{GroupLog, put_first, truncate};
use crate::database::encoding::gap_key;
use crate::log::state::LogState;
use crate::operation::{LogEdit, WriteCallback};
use crate::{GroupId, WriteError};

impl GroupLog {
    /// Deletes the entries below `index` for retention. They disappear for all readers at once.
    ///
    /// Only the new first index is written, because deleting each key would make RocksDB rewrite
    /// the group's log. Table files that contain only deleted entries are removed. A file that also
    /// has later entries is removed by a later call.
    ///
    /// This blocks until the change is durable, so call it from a background thread.
    ///
    /// # Errors
    /// The write fails, or an entry to delete is above the floor, where Raft may still need it.
    pub fn delete_below(&self, index: u64) -> Result<(), WriteError> {
        self.writable()?;

        let id = self.group.id;
        let (done, durable) = completion_channel();
        {
            let _order = self.group.ordered();
            let mut state = self.group.state();
            if index > state.raft_first() {
                return Err(self.across_floor("deleting below", index, &state));
            }
            if state.first.is_none_or(|first| first >= index) {
                return Ok(());
            }

            let edits = remove_below(&mut state, id, index);
            drop(state);
            self.submit_change(edits, None, Some(done));
        }

        self.wait(&durable)?;

        if let Err(error) = self.inner.core.database.drop_files_below(id, index) {
            // The entries are already invisible. The next call frees their space.
            tracing::warn!(group = id.0, %error, "cannot delete the table files of expired flows; the next retention run retries");
        }
        Ok(())
    }

    /// Prepares for installing a snapshot up to `through`. If the log ends before that index, this
    /// removes the entries that were never saved as committed. The leader may have committed
    /// different entries at those indexes.
    ///
    /// This blocks until the removal and all earlier truncations are durable, so call it from a
    /// background thread.
    ///
    /// # Errors
    /// The store does not accept writes, or this write fails.
    pub fn prepare_for_snapshot(&self, through: u64) -> Result<(), WriteError> {
        self.writable()?;

        let (done, durable) = completion_channel();
        {
            let _order = self.group.ordered();
            let mut state = self.group.state();
            if state.end.is_none_or(|end| end > through) {
                return Ok(());
            }

            let kept_end = state.committed_end.max(state.raft_first());
            // Write a deletion even if there is nothing to remove. An earlier truncation may still
            // be queued, and waiting for this write makes that truncation durable too.
            let edits = truncate(&mut state, self.group.id, kept_end).unwrap_or_else(|| {
                vec![LogEdit::DeleteEntries { from: kept_end, to: through + 1 }]
            });

            let end = (state.epoch, kept_end);
            drop(state);
            self.submit_change(edits, Some(end), Some(done));
        }

        self.wait(&durable)
    }

    /// Finishes installing a snapshot up to `through`. A log that ends before that index is moved
    /// forward to continue after the snapshot, as with [`GroupLog::purge`].
    ///
    /// This blocks until the change is durable, so call it from a background thread.
    ///
    /// # Errors
    /// The store does not accept writes, or this write fails.
    pub fn resume_after_snapshot(&self, through: u64, marker: Bytes) -> Result<(), WriteError> {
        let covers_snapshot = self.group.state().end.is_some_and(|end| end > through);
        if covers_snapshot {
            return Ok(());
        }

        self.purge(through, marker)?;
        let (done, durable) = completion_channel();
        self.submit_change(Vec::new(), None, Some(done));
        self.wait(&durable)
    }

    /// Waits for a callback. A simulation has no writer thread. In a simulation, this call writes
    /// and syncs all queued operations itself.
    pub(super) fn wait(
        &self,
        durable: &Receiver<Result<(), WriteError>>,
    ) -> Result<(), WriteError> {
        self.inner.run_simulation();
        durable.recv().map_err(|_| WriteError::Closed)?
    }
}

/// Creates a callback and a channel that receives its result.
pub(super) fn completion_channel() -> (WriteCallback, Receiver<Result<(), WriteError>>) {
    let (sender, receiver) = channel::bounded(1);
    let done = Box::new(move |result| {
        // Sending fails only if the caller's thread has ended.
        let _ = sender.send(result);
    });
    (done, receiver)
}

/// Removes the entries below `index` from the state and returns the edits to persist.
fn remove_below(state: &mut LogState, id: GroupId, index: u64) -> Vec<LogEdit> {
    let mut edits = Vec::new();
    let mut remaining_gap = None;
    for gap in state.gaps.extract_if(.., |gap| gap.0 < index) {
        edits.push(LogEdit::Delete { key: gap_key(id, gap.0).to_vec() });
        remaining_gap = (gap.1 >= index).then_some((index, gap.1));
    }
    if let Some(remaining_gap) = remaining_gap {
        state.gaps.insert(0, remaining_gap);
        edits.push(put_gap(id, remaining_gap));
    }

    // If the log now starts with a gap, the first entry is the one after that gap.
    let gap = state.gaps.first().filter(|gap| gap.0 == index);
    let first = gap.map_or(index, |gap| gap.1 + 1);
    state.first = Some(first).filter(|first| state.end.is_some_and(|end| *first < end));
    edits.push(put_first(id, first));
    edits
}
