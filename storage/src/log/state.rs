//! The in-memory state of one group's log: its bounds, its floor, its vote and its newest entries.
//!
//! Invariant: [`LogState`] describes the log as it *will* be once all submitted operations are
//! written. An operation holds `GroupState::order` while it changes the state and enters the
//! writer's queue. So the writer sees operations in the order in which they changed the state.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use crate::GroupId;
use crate::log::tail::TailCache;

/// The state of one group, shared by callers and the writer.
pub(crate) struct GroupState {
    pub(crate) id: GroupId,
    /// Held while an operation changes the state and enters the queue. The writer never takes this
    /// lock, so a caller can safely hold it while blocked on a full queue.
    pub(crate) order: Mutex<()>,
    /// Held only briefly, by callers and by the writer.
    state: Mutex<LogState>,
    /// The writer has put all entries below `written_end` into batches. `written_epoch` is the
    /// `LogState::epoch` of the last of these entries. Only the writer changes the two fields.
    written_end: AtomicU64,
    written_epoch: AtomicU64,
}

/// The state of one log. Ends are exclusive.
pub(crate) struct LogState {
    /// The index of the first stored entry.
    pub(crate) first: Option<u64>,
    /// The floor: the last index that Raft has purged, with its marker.
    pub(crate) floor: Option<(u64, Bytes)>,
    /// The index of the next append. `None` if the log was never written, and may start anywhere.
    pub(crate) end: Option<u64>,
    /// The gaps that installed snapshots have left in the log, as sorted inclusive ranges. Each gap
    /// is within `first..end` or directly before `first`.
    pub(crate) gaps: Vec<(u64, u64)>,
    pub(crate) vote: Option<Bytes>,
    /// The group's last position. Older versions saved it when the group left this node.
    pub(crate) tombstone: Option<Bytes>,
    pub(crate) committed: Option<(u64, Bytes)>,
    /// Entries below this index are final: they were in the log when the commit index was saved.
    pub(crate) committed_end: u64,
    /// All entries below this index are durable.
    pub(crate) durable_end: u64,
    /// Incremented by each truncation and reset. This keeps a late durability notification from
    /// being applied to a newer entry at the same index.
    pub(crate) epoch: u64,
    pub(crate) tail: TailCache,
}

impl GroupState {
    pub(crate) fn new(id: GroupId, state: LogState) -> Self {
        let written_end = AtomicU64::new(state.end.unwrap_or(0));
        let written_epoch = AtomicU64::new(state.epoch);
        Self { id, order: Mutex::new(()), state: Mutex::new(state), written_end, written_epoch }
    }

    /// Records that the writer has put all entries below `end` into batches. `epoch` is the value
    /// of `LogState::epoch` when those entries were submitted.
    pub(crate) fn on_written(&self, epoch: u64, end: u64) {
        self.written_end.store(end, Ordering::Relaxed);
        self.written_epoch.store(epoch, Ordering::Relaxed);
    }

    /// The committed index and its opaque marker. `None` until the writer has put that entry into a
    /// batch, and while a truncation is queued.
    pub(crate) fn written_committed(&self) -> Option<(u64, Bytes)> {
        let state = self.state();
        let is_written = |(index, _): &&(u64, Bytes)| {
            *index < self.written_end.load(Ordering::Relaxed)
                && state.epoch == self.written_epoch.load(Ordering::Relaxed)
        };
        state.committed.as_ref().filter(is_written).cloned()
    }

    /// Locks the state. Poisoning is ignored: every change is a few assignments, so a panic cannot
    /// leave it half done.
    pub(crate) fn state(&self) -> MutexGuard<'_, LogState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn ordered(&self) -> MutexGuard<'_, ()> {
        self.order.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LogState {
    /// The first index above the floor, where Raft's view of the log begins.
    pub(crate) fn raft_first(&self) -> u64 {
        self.floor.as_ref().map_or(0, |(floor, _)| floor + 1)
    }

    /// The index of the last entry above the floor.
    pub(crate) fn last(&self) -> Option<u64> {
        let end = self.end?;
        (end > self.raft_first() && self.first.is_some()).then(|| end - 1)
    }

    /// The contiguous range of stored entries from `from` to the next gap or the end of the log.
    pub(crate) fn run_from(&self, from: u64) -> Option<Range<u64>> {
        let (first, end) = (self.first?, self.end?);
        if from < first
            || from >= end
            || self.gaps.iter().any(|gap| (gap.0..=gap.1).contains(&from))
        {
            return None;
        }

        let end = self.gaps.iter().map(|gap| gap.0).find(|gap| *gap > from).unwrap_or(end);
        Some(from..end)
    }

    /// All contiguous ranges of stored entries, in order.
    pub(crate) fn runs(&self) -> Vec<Range<u64>> {
        let (Some(first), Some(end)) = (self.first, self.end) else {
            return Vec::new();
        };

        let mut runs = Vec::new();
        let mut from = first;
        for &(gap_first, gap_last) in &self.gaps {
            runs.push(from..gap_first);
            from = gap_last + 1;
        }
        runs.push(from..end);

        runs.retain(|run| !run.is_empty());
        runs
    }

    /// Records that all entries below `end` are durable. `epoch` is the value of `LogState::epoch`
    /// when those entries were submitted.
    pub(crate) fn on_durable(&mut self, epoch: u64, end: u64) {
        if epoch == self.epoch && end > self.durable_end {
            self.durable_end = end;
        }
    }
}
