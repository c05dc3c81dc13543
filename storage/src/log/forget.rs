//! What leaves a log for good: flows too old to be kept, and what a snapshot takes the place of.
//!
//! Invariant: that something is gone is durable before its space is given back, and a
//! crash in between costs only space.

use bytes::Bytes;
use crossbeam::channel::{self, Receiver};

use super::fill::put_gap;
use super::{GroupLog, put_first, truncate};
use crate::group::LogState;
use crate::operation::{Done, Edit};
use crate::record::gap_key;
use crate::{GroupId, WriteError};

impl GroupLog {
    /// Retention: forgets the flows below `index`. They are gone for every reader at once;
    /// table files that hold nothing else are deleted, and what lies in a file with later
    /// flows goes with that file. Nothing is written but the new first index: a deletion of
    /// every entry would have RocksDB rewrite the group's log. Blocks until it is durable:
    /// call it from a background thread.
    ///
    /// # Errors
    /// If `index` is above the floor (Raft may still need what is there), or the write fails.
    pub fn forget_below(&self, index: u64) -> Result<(), WriteError> {
        self.writable()?;
        let id = self.group.id;
        let (done, durable) = awaited();
        {
            let _order = self.group.ordered();
            let mut state = self.group.state();
            if index > state.raft_first() {
                return Err(self.across_floor("forgetting below", index, &state));
            }
            if state.first.is_none_or(|first| first >= index) {
                return Ok(());
            }
            let edits = forget(&mut state, id, index);
            drop(state);
            self.submit_change(edits, None, Some(done));
        }
        self.wait(&durable)?;
        if let Err(error) = self.inner.core.database.drop_files_below(id, index) {
            // They are forgotten already; their space comes back with the next call.
            tracing::warn!(group = id.0, %error, "table files of forgotten flows could not be dropped at once");
        }
        Ok(())
    }

    /// A snapshot that reaches up to `through` is about to be kept: if the log does not reach as
    /// far, removes the entries that were never saved as committed, for others may have been
    /// committed in their places. Blocks until that is durable, and every truncation before it:
    /// call it from a background thread.
    ///
    /// # Errors
    /// If the store takes no writes, or this write fails.
    pub fn make_way(&self, through: u64) -> Result<(), WriteError> {
        self.writable()?;
        let (done, durable) = awaited();
        {
            let _order = self.group.ordered();
            let mut state = self.group.state();
            if state.end.is_none_or(|end| end > through) {
                return Ok(());
            }
            let kept_end = state.vouched_end.max(state.raft_first());
            // Also where a truncation has left nothing: its own write may still be on its way.
            let edits = truncate(&mut state, self.group.id, kept_end).unwrap_or_else(|| {
                vec![Edit::DeleteEntries {
                    from: kept_end,
                    to: through + 1,
                }]
            });
            let end = (state.epoch, kept_end);
            drop(state);
            self.submit_change(edits, Some(end), Some(done));
        }
        self.wait(&durable)
    }

    /// A snapshot that reaches up to `through` is kept now: if the log does not reach as far,
    /// has it go on from there, as [`GroupLog::purge`] does. Blocks until that is durable:
    /// call it from a background thread.
    ///
    /// # Errors
    /// If the store takes no writes, or this write fails.
    pub fn go_on_after(&self, through: u64, marker: Bytes) -> Result<(), WriteError> {
        let reaches = self.group.state().end.is_some_and(|end| end > through);
        if reaches {
            return Ok(());
        }
        self.purge(through, marker)?;
        let (done, durable) = awaited();
        self.submit_change(Vec::new(), None, Some(done));
        self.wait(&durable)
    }

    /// Waits for a callback. A simulation, which has no writer's thread, writes
    /// and syncs everything that waits.
    pub(super) fn wait(
        &self,
        durable: &Receiver<Result<(), WriteError>>,
    ) -> Result<(), WriteError> {
        self.inner.run_simulation();
        durable.recv().map_err(|_| WriteError::Closed)?
    }
}

/// A callback, and where its result arrives.
pub(super) fn awaited() -> (Done, Receiver<Result<(), WriteError>>) {
    let (sender, receiver) = channel::bounded(1);
    let done = Box::new(move |result| {
        // Nobody listens any more only if the caller's thread is gone.
        let _ = sender.send(result);
    });
    (done, receiver)
}

/// Removes the flows below `index` from the state and says what that changes on disk.
fn forget(state: &mut LogState, id: GroupId, index: u64) -> Vec<Edit> {
    let mut edits = Vec::new();
    let mut rest = None;
    for gap in state.gaps.extract_if(.., |gap| gap.0 < index) {
        edits.push(Edit::Delete {
            key: gap_key(id, gap.0).to_vec(),
        });
        rest = (gap.1 >= index).then_some((index, gap.1));
    }
    if let Some(rest) = rest {
        state.gaps.insert(0, rest);
        edits.push(put_gap(id, rest));
    }
    // What follows a gap is the first flow, when nothing before the gap is left.
    let gap = state.gaps.first().filter(|gap| gap.0 == index);
    let first = gap.map_or(index, |gap| gap.1 + 1);
    state.first = Some(first).filter(|first| state.end.is_some_and(|end| *first < end));
    edits.push(put_first(id, first));
    edits
}
