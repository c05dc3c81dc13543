//! Installing a snapshot leaves a gap in the log. This module backfills it from other nodes.
//!
//! Invariant: backfilled entries are made durable first. Only then does the gap shrink, in memory
//! and on disk, which makes them visible. After a crash between these steps, the entries are just
//! fetched again.

use std::ops::Range;

use bytes::Bytes;

use super::retention::completion_channel;
use super::{GroupLog, put_first};
use crate::database::encoding::gap_key;
use crate::log::state::LogState;
use crate::operation::LogEdit;
use crate::{GroupId, WriteError};

impl GroupLog {
    /// The ranges of entries that the node never received, because it installed a snapshot instead.
    /// Other nodes may have these entries. The ranges are sorted, and exclude entries that
    /// retention has expired.
    pub fn gaps(&self) -> Vec<Range<u64>> {
        let state = self.group.state();
        state.gaps.iter().map(|gap| gap.0..gap.1 + 1).collect()
    }

    /// Like [`GroupLog::gaps`], but waits until all backfills so far are durable. This blocks, so
    /// call it from a background thread.
    ///
    /// # Errors
    /// The store does not accept writes.
    pub fn durable_gaps(&self) -> Result<Vec<Range<u64>>, WriteError> {
        self.writable()?;
        let gaps = self.gaps();
        let (done, durable) = completion_channel();
        self.submit_change(Vec::new(), None, Some(done));
        self.wait(&durable)?;
        Ok(gaps)
    }

    /// Backfills the committed entries `values`, starting at `first_index`. Does nothing unless
    /// they all lie in one gap. For example, retention may have removed the gap meanwhile. This
    /// blocks until the entries are durable and readable, so call it from a background thread.
    ///
    /// # Errors
    /// The store does not accept writes, or this write fails.
    pub fn fill(&self, first_index: u64, values: Vec<Bytes>) -> Result<(), WriteError> {
        self.writable()?;
        let filled = first_index..first_index + values.len() as u64;

        // Write the entries first. They stay invisible, because readers do not look inside a gap.
        // Then shrink the gap, unless the log has changed meanwhile.
        let Some(epoch) = self.put_into_gap(first_index, values)? else {
            return Ok(());
        };

        let (done, durable) = completion_channel();
        {
            let _order = self.group.ordered();
            let mut state = self.group.state();
            if state.epoch != epoch {
                return Ok(());
            }
            let Some(gap) = gap_around(&state, &filled) else {
                return Ok(());
            };

            let edits = close(&mut state, self.group.id, gap, &filled);
            drop(state);
            self.submit_change(edits, None, Some(done));
        }

        self.wait(&durable)
    }

    /// Durably writes entries into a gap. Returns the log's `epoch`, by which the caller can detect
    /// a concurrent truncation or reset. Returns `None` if the entries do not lie in one gap.
    fn put_into_gap(
        &self,
        first_index: u64,
        values: Vec<Bytes>,
    ) -> Result<Option<u64>, WriteError> {
        let (done, durable) = completion_channel();
        let epoch = {
            let _order = self.group.ordered();
            let state = self.group.state();
            let filled = first_index..first_index + values.len() as u64;
            if gap_around(&state, &filled).is_none() {
                return Ok(None);
            }

            let epoch = state.epoch;
            drop(state);

            let edits = vec![LogEdit::PutEntries { first: first_index, values }];
            self.submit_change(edits, None, Some(done));
            epoch
        };

        self.wait(&durable)?;
        Ok(Some(epoch))
    }
}

/// The position of the gap that contains all of `filled`. `None` if `filled` is empty.
fn gap_around(state: &LogState, filled: &Range<u64>) -> Option<usize> {
    if filled.is_empty() {
        return None;
    }
    state.gaps.iter().position(|gap| gap.0 <= filled.start && filled.end <= gap.1 + 1)
}

/// Removes `filled` from a gap and returns the edits to persist.
fn close(state: &mut LogState, id: GroupId, gap: usize, filled: &Range<u64>) -> Vec<LogEdit> {
    let (first, last) = state.gaps[gap];
    let before = (first < filled.start).then(|| (first, filled.start - 1));
    let after = (filled.end <= last).then_some((filled.end, last));
    state.gaps.splice(gap..=gap, before.into_iter().chain(after));

    // The tail cache lacks the filled entries, so move its start past them to make readers use the
    // disk. The evicted entries are durable, because they were submitted earlier.
    state.tail.evict_before(filled.end);

    let mut edits = Vec::new();
    if before.is_none() {
        edits.push(LogEdit::Delete { key: gap_key(id, first).to_vec() });
    }
    edits.extend(before.into_iter().chain(after).map(|gap| put_gap(id, gap)));

    if state.first.is_none_or(|first_index| filled.start < first_index) {
        state.first = Some(filled.start);
        edits.push(put_first(id, filled.start));
    }

    edits
}

/// The edit that persists a gap. Both bounds are inclusive.
pub(super) fn put_gap(id: GroupId, (first, last): (u64, u64)) -> LogEdit {
    LogEdit::Put { key: gap_key(id, first).to_vec(), payload: last.to_be_bytes().to_vec() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Identity, Options, Store};

    /// Formats a log's stored ranges and gaps.
    fn parts(log: &GroupLog) -> String {
        format!("{:?} without {:?}", log.runs(), log.gaps())
    }

    fn open(dir: &std::path::Path) -> GroupLog {
        let options = Options { wal_warm_bytes: 0, ..Options::default() };
        let store = Store::open(dir, &Identity::new("sale", 1, 1), &options).unwrap();
        store.log(GroupId(1)).unwrap()
    }

    #[test]
    fn entries_stay_invisible_until_their_gap_is_closed() {
        let dir = tempfile::tempdir().unwrap();
        let values = |text: &'static str| vec![Bytes::from(text); 10];
        let log = open(dir.path());
        log.purge(99, Bytes::from("snapshot")).unwrap();
        assert!(log.put_into_gap(20, values("old")).unwrap().is_some());
        drop(log);
        let log = open(dir.path());
        assert_eq!(parts(&log), "[] without [0..100]");
        log.fill(25, values("new")).unwrap();
        assert_eq!(parts(&log), "[25..35] without [0..25, 35..100]");
        assert_eq!(log.read(25, 100, usize::MAX).unwrap(), values("new"));
    }
}
