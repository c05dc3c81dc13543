//! The API of one group's log.
//!
//! The *floor* is the last index that Raft has purged. Entries at or below it stay readable as
//! flows until retention deletes them.
//!
//! Invariant: a change is visible to readers when its call returns, and changes reach the disk in
//! call order. Only one task should modify a group's log. Any number may read it.

mod fill;
pub(crate) mod reader;
mod retention;
pub(crate) mod state;
pub(crate) mod tail;

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

use bytes::Bytes;

use crate::database::encoding::{MetaKind, index_and_marker, meta_key};
use crate::log::reader::RunError;
use crate::log::state::{GroupState, LogState};
use crate::operation::{LogEdit, WriteCallback, WriteOperation};
use crate::store::StoreHandle;
use crate::{GroupId, ReadError, WriteError};

/// The log of one group. Clones share the log and keep the store open.
#[derive(Clone)]
pub struct GroupLog {
    pub(crate) inner: Arc<StoreHandle>,
    pub(crate) group: Arc<GroupState>,
}

impl GroupLog {
    pub(crate) fn new(inner: Arc<StoreHandle>, group: Arc<GroupState>) -> Self {
        Self { inner, group }
    }

    pub fn group(&self) -> GroupId {
        self.group.id
    }

    /// Appends `values` starting at `first_index`, which must directly follow the last entry or the
    /// floor. A log that was never written may start at any index.
    ///
    /// The entries are readable when this returns. `done` is called when they are durable or the
    /// write has failed. After a failure, the next open may or may not find them. This blocks while
    /// the writer's queue is full.
    pub fn append(&self, first_index: u64, values: Vec<Bytes>, done: WriteCallback) {
        if let Err(error) = self.writable() {
            return self.refuse(done, error);
        }
        if values.is_empty() {
            return self.submit_change(Vec::new(), None, Some(done));
        }

        let values = Arc::new(values);
        let order = self.group.ordered();
        let mut state = self.group.state();
        let expected = state.end.unwrap_or(first_index);
        if first_index != expected {
            drop(state);
            drop(order);
            let error =
                WriteError::NotConsecutive { group: self.group.id, expected, given: first_index };
            return self.refuse(done, error);
        }

        let begins = state.first.is_none();
        state.first.get_or_insert(first_index);
        state.end = Some(first_index + values.len() as u64);
        let durable_end = state.durable_end;
        state.tail.push(first_index, values.clone(), durable_end);
        let epoch = state.epoch;
        drop(state);

        self.submit(WriteOperation::Append {
            group: self.group.clone(),
            first: first_index,
            values,
            begins,
            epoch,
            done,
        });
    }

    /// Removes the entries after `last_kept`, or all entries above the floor if it is `None`.
    ///
    /// Readers see the change at once. Operations are written in order, so the truncation is
    /// durable before any later operation is. This blocks while the writer's queue is full.
    ///
    /// # Errors
    /// `last_kept` is below the floor, or the store does not accept writes.
    pub fn truncate_after(&self, last_kept: impl Into<Option<u64>>) -> Result<(), WriteError> {
        let last_kept = last_kept.into();
        self.writable()?;

        let _order = self.group.ordered();
        let mut state = self.group.state();
        let kept_end = last_kept.map_or(state.raft_first(), |kept| kept + 1);
        if kept_end < state.raft_first() {
            return Err(self.across_floor("truncating after", last_kept.unwrap_or(0), &state));
        }

        let Some(edits) = truncate(&mut state, self.group.id, kept_end) else {
            return Ok(());
        };
        let end = (state.epoch, kept_end);

        drop(state);
        self.submit_change(edits, Some(end), None);
        Ok(())
    }

    /// Raises the floor (the last purged index) to `through`, and stores the opaque `marker` with
    /// it. The entries below the floor stay readable as flows. Does nothing if the floor is already
    /// as high.
    ///
    /// A floor beyond the last entry means that a snapshot was installed. Raft's log is then empty
    /// and continues at `through + 1`. Entries that were never saved as committed are removed,
    /// because they may differ from the leader's committed entries.
    ///
    /// The change becomes durable as with [`GroupLog::truncate_after`].
    ///
    /// # Errors
    /// The store does not accept writes.
    pub fn purge(&self, through: u64, marker: Bytes) -> Result<(), WriteError> {
        self.writable()?;
        let _order = self.group.ordered();
        let mut state = self.group.state();
        if state.floor.as_ref().is_some_and(|(floor, _)| *floor >= through) {
            return Ok(());
        }

        let id = self.group.id;
        let mut edits = vec![LogEdit::Put {
            key: meta_key(id, MetaKind::Floor).to_vec(),
            payload: index_and_marker(through, &marker),
        }];

        let mut end = None;
        if state.end.is_none_or(|end| end <= through) {
            skip_to(&mut state, id, through + 1, &mut edits);
            end = Some((state.epoch, through + 1));
        }

        state.floor = Some((through, marker));
        let has_committed_index = state.committed.is_some();

        drop(state);
        self.submit_change(edits, end, None);
        if has_committed_index {
            self.mark_committed_dirty();
        }
        Ok(())
    }

    /// The floor: the last purged index, with its marker.
    pub fn floor(&self) -> Option<(u64, Bytes)> {
        self.group.state().floor.clone()
    }

    /// Whether the log has no entry, no floor and no committed index. It may still have a vote or a
    /// tombstone.
    pub fn is_empty(&self) -> bool {
        let state = self.group.state();
        state.end.is_none() && state.committed.is_none()
    }

    /// The index of the first stored entry. Retention advances it.
    pub fn first_index(&self) -> Option<u64> {
        self.group.state().first
    }

    /// The index of the last entry above the floor.
    pub fn last_index(&self) -> Option<u64> {
        self.group.state().last()
    }

    /// The index of the first entry that is not durable yet, if there is one.
    pub fn first_unsynced_index(&self) -> Option<u64> {
        let state = self.group.state();
        (state.last()? >= state.durable_end).then_some(state.durable_end)
    }

    /// The contiguous ranges of stored entries. There is more than one if installing a snapshot
    /// left a gap.
    pub fn runs(&self) -> Vec<Range<u64>> {
        self.group.state().runs()
    }

    /// Reads consecutive entries in `from..to_exclusive`, up to about `bytes_max` bytes. Returns at
    /// least one entry if `from` exists. A short result does not mean that the log ends there.
    ///
    /// Recent entries come from memory. Older ones are read from disk, and their checksums are
    /// verified.
    ///
    /// # Errors
    /// An entry is damaged or unexpectedly missing. The error names it, and it is never skipped.
    pub fn read(
        &self,
        from: u64,
        to_exclusive: u64,
        bytes_max: usize,
    ) -> Result<Vec<Bytes>, ReadError> {
        loop {
            let state = self.group.state();
            let Some(run) = state.run_from(from) else {
                return Ok(Vec::new());
            };
            let end = run.end.min(to_exclusive);
            if end <= from {
                return Ok(Vec::new());
            }

            let tail_start = state.tail.start();
            if from >= tail_start {
                return Ok(state.tail.read(from, end, bytes_max));
            }

            let epoch = state.epoch;
            drop(state);

            let database = &self.inner.core.database;
            match reader::read_run(database, self.group.id, from..end.min(tail_start), bytes_max) {
                Ok(entries) => return Ok(entries),
                Err(RunError::Read(error)) => return Err(error),
                Err(RunError::Missing(index)) => {
                    let state = self.group.state();
                    // Retention or a truncation may have removed the entry meanwhile. If so, retry.
                    if state.epoch == epoch && state.run_from(from).is_some() {
                        return Err(reader::corrupt(
                            database,
                            self.group.id,
                            index,
                            "the entry is missing",
                        ));
                    }
                }
            }
        }
    }

    /// Reads a single entry from disk. Use it when [`GroupLog::read`] reports damage: this entry
    /// may be intact, and only its neighbour damaged.
    ///
    /// # Errors
    /// The entry is damaged or missing.
    pub fn read_one(&self, index: u64) -> Result<Bytes, ReadError> {
        reader::read_one(&self.inner.core.database, self.group.id, index)
    }

    /// Stores Raft's vote, in order with appends. `done` is called when it is durable.
    pub fn save_vote(&self, vote: Bytes, done: WriteCallback) {
        if let Err(error) = self.writable() {
            return self.refuse(done, error);
        }

        let _order = self.group.ordered();
        let edit = LogEdit::Put {
            key: meta_key(self.group.id, MetaKind::Vote).to_vec(),
            payload: vote.to_vec(),
        };

        self.group.state().vote = Some(vote);
        self.submit_change(vec![edit], None, Some(done));
    }

    /// The last saved vote.
    pub fn vote(&self) -> Option<Bytes> {
        self.group.state().vote.clone()
    }

    /// Saves the committed index. This is cheap: the index is added to a later batch, or written
    /// without a sync within about 50 ms. The entries are always written first. If the log has no
    /// entry at that index yet, the index is kept only in memory.
    pub fn save_committed(&self, index: u64, marker: Bytes) {
        let mut state = self.group.state();
        state.committed = Some((index, marker));

        let has_entry = state.end.is_some_and(|end| index < end);
        if has_entry {
            state.committed_end = state.committed_end.max(index + 1);
        }

        drop(state);
        if has_entry && !self.inner.read_only {
            self.mark_committed_dirty();
        }
    }

    /// The last saved committed index.
    pub fn committed(&self) -> Option<(u64, Bytes)> {
        self.group.state().committed.clone()
    }

    fn across_floor(&self, action: &'static str, index: u64, state: &LogState) -> WriteError {
        let floor =
            state.floor.as_ref().map_or_else(|| "none".to_owned(), |(floor, _)| floor.to_string());
        WriteError::AcrossFloor { group: self.group.id, action, index, floor }
    }

    /// Fails if the store rejects writes after an earlier failure.
    pub fn check_fault(&self) -> Result<(), WriteError> {
        self.inner.core.check_fault()
    }

    fn writable(&self) -> Result<(), WriteError> {
        self.check_fault()?;
        if self.inner.read_only {
            return Err(WriteError::ReadOnly);
        }
        Ok(())
    }

    /// Whether the store was opened for writing and has been closed since.
    pub fn is_closed(&self) -> bool {
        let queue = self.inner.queue.read().unwrap_or_else(PoisonError::into_inner);
        !self.inner.read_only && queue.is_none()
    }

    /// Whether the writer's queue is at most half full, so that the next few calls will not block.
    pub fn has_queue_capacity(&self) -> bool {
        let queue = self.inner.queue.read().unwrap_or_else(PoisonError::into_inner);
        queue.as_ref().is_none_or(|queue| {
            let capacity = queue.capacity().unwrap_or(usize::MAX);
            queue.len() <= capacity / 2
        })
    }

    /// Fails an operation immediately.
    fn refuse(&self, done: WriteCallback, error: WriteError) {
        if self.inner.has_ended() {
            return;
        }
        done(Err(error));
    }

    pub(crate) fn submit_change(
        &self,
        edits: Vec<LogEdit>,
        end: Option<(u64, u64)>,
        done: Option<WriteCallback>,
    ) {
        self.submit(WriteOperation::Change { group: self.group.clone(), edits, end, done });
    }

    /// Queues an operation for the writer, or fails it if the queue is closed.
    fn submit(&self, operation: WriteOperation) {
        if self.inner.has_ended() {
            return;
        }

        let queue = self.inner.queue.read().unwrap_or_else(PoisonError::into_inner);
        let refused = match queue.as_ref() {
            Some(queue) => queue.send(operation).err().map(|refused| refused.0),
            None => Some(operation),
        };
        drop(queue);

        if let Some(operation) = refused {
            operation.finish(Err(self.writable().err().unwrap_or(WriteError::Closed)));
        }
        self.inner.on_queued();
    }

    /// Flags this group's committed index for writing. Wakes the writer only if it is sleeping
    /// without a timeout.
    fn mark_committed_dirty(&self) {
        let core = &self.inner.core;
        core.dirty_committed.fetch_or(1 << self.group.id.0, Ordering::SeqCst);

        if core.asleep.load(Ordering::SeqCst)
            && let Some(queue) =
                self.inner.queue.read().unwrap_or_else(PoisonError::into_inner).as_ref()
        {
            // If the queue is full, the writer has work and wakes up anyway.
            let _ = queue.try_send(WriteOperation::Wake);
        }

        self.inner.on_queued();
    }
}

/// Truncates the state at `kept_end` and returns the edits to persist. Returns `None` if there is
/// nothing to remove.
fn truncate(state: &mut LogState, id: GroupId, kept_end: u64) -> Option<Vec<LogEdit>> {
    let end = state.end.filter(|end| *end > kept_end)?;
    let mut edits = vec![LogEdit::DeleteEntries { from: kept_end, to: end }];
    cut(state, kept_end);

    if state.first.is_some_and(|first| first >= kept_end) {
        state.first = None;
        edits.push(match state.floor {
            Some(_) => put_first(id, kept_end),
            None => LogEdit::Delete { key: meta_key(id, MetaKind::First).to_vec() },
        });
    }

    if state.first.is_none() && state.floor.is_none() {
        state.end = None;
    }

    Some(edits)
}

/// Moves the end of the log back to `end`. Increments `epoch`, so that late notifications about the
/// removed entries are ignored.
fn cut(state: &mut LogState, end: u64) {
    state.end = Some(end);
    state.tail.truncate(end);
    state.durable_end = state.durable_end.min(end);
    state.committed_end = state.committed_end.min(end);
    state.epoch += 1;
}

/// Moves the end of the log forward to `end`, leaving a gap. Removes the entries that are not known
/// to be committed.
fn skip_to(state: &mut LogState, id: GroupId, end: u64, edits: &mut Vec<LogEdit>) {
    let kept_end = state.committed_end.max(state.raft_first());
    if let Some(old_end) = state.end.filter(|old_end| *old_end > kept_end) {
        edits.push(LogEdit::DeleteEntries { from: kept_end, to: old_end });
    }

    if state.first.is_none_or(|first| first >= kept_end) {
        state.first = None;
        edits.push(put_first(id, end));
    }

    let gap_first = state.end.map_or(kept_end, |old_end| old_end.min(kept_end));
    // If an existing gap is adjacent, extend it.
    let gap_first = state.gaps.pop_if(|gap| gap.1 + 1 == gap_first).map_or(gap_first, |gap| gap.0);
    let gap = (gap_first, end - 1);
    state.gaps.push(gap);
    edits.push(fill::put_gap(id, gap));

    state.end = Some(end);
    // The kept entries may not be durable yet. They stay in the tail cache until the writer reports
    // them durable.
    state.tail.truncate(kept_end);
    state.tail.skip_to(end);
    state.committed_end = end;
    state.epoch += 1;
}

/// The edit that persists the first index. Entries below it count as deleted, even if a table file
/// still contains them. The first index never exceeds the index of the next append. Its key is
/// never deleted once Raft has purged an entry.
fn put_first(id: GroupId, first: u64) -> LogEdit {
    LogEdit::Put {
        key: meta_key(id, MetaKind::First).to_vec(),
        payload: first.to_be_bytes().to_vec(),
    }
}
