//! What a log lacks because a snapshot took its place, and how it comes in
//! later, from a log that has it.
//!
//! Invariant: readers are shown an entry that was brought in only once it is durable, and
//! a gap is smaller on disk only if what filled it is there: a crash in between costs no
//! more than bringing it in again.

use std::ops::Range;

use bytes::Bytes;

use super::forget::awaited;
use super::{GroupLog, put_first};
use crate::group::LogState;
use crate::operation::Edit;
use crate::record::gap_key;
use crate::{GroupId, WriteError};

impl GroupLog {
    /// Indexes whose entries a snapshot took the place of here, in order, ends exclusive. Other
    /// logs may have them. What retention has passed is not among them.
    pub fn gaps(&self) -> Vec<Range<u64>> {
        let state = self.group.state();
        state.gaps.iter().map(|gap| gap.0..gap.1 + 1).collect()
    }

    /// The same, when all that was brought in until now is durable. Blocks:
    /// call it from a background thread.
    ///
    /// # Errors
    /// If the store takes no writes.
    pub fn durable_gaps(&self) -> Result<Vec<Range<u64>>, WriteError> {
        self.writable()?;
        let gaps = self.gaps();
        let (done, durable) = awaited();
        self.submit_change(Vec::new(), None, Some(done));
        self.wait(&durable)?;
        Ok(gaps)
    }

    /// Brings in committed entries that are lacking, `values` from `first_index` on. Does nothing
    /// where not all of them lie in one gap, as when retention has passed meanwhile. Blocks until
    /// they are durable and can be read: call it from a background thread.
    ///
    /// # Errors
    /// If the store takes no writes, or this write fails.
    pub fn fill(&self, first_index: u64, values: Vec<Bytes>) -> Result<(), WriteError> {
        self.writable()?;
        let filled = first_index..first_index + values.len() as u64;
        // The entries first: nobody looks for them in a gap. Then the gap closes over them, unless
        // the log was changed meanwhile.
        let Some(epoch) = self.put_into_gap(first_index, values)? else {
            return Ok(());
        };
        let (done, durable) = awaited();
        {
            let _order = self.group.ordered();
            let mut state = self.group.state();
            let gap = gap_around(&state, &filled).filter(|_| state.epoch == epoch);
            let Some(gap) = gap else {
                return Ok(());
            };
            let edits = close(&mut state, self.group.id, gap, &filled);
            drop(state);
            self.submit_change(edits, None, Some(done));
        }
        self.wait(&durable)
    }

    /// Has entries that lie in a gap written, and says in which epoch; `None` if they do not.
    fn put_into_gap(
        &self,
        first_index: u64,
        values: Vec<Bytes>,
    ) -> Result<Option<u64>, WriteError> {
        let (done, durable) = awaited();
        let epoch = {
            let _order = self.group.ordered();
            let state = self.group.state();
            let filled = first_index..first_index + values.len() as u64;
            if gap_around(&state, &filled).is_none() {
                return Ok(None);
            }
            let epoch = state.epoch;
            drop(state);
            let edits = vec![Edit::PutEntries {
                first: first_index,
                values,
            }];
            self.submit_change(edits, None, Some(done));
            epoch
        };
        self.wait(&durable)?;
        Ok(Some(epoch))
    }
}

/// Which of the gaps all of these indexes lie in, if there are any.
fn gap_around(state: &LogState, filled: &Range<u64>) -> Option<usize> {
    let is_around = |gap: &(u64, u64)| gap.0 <= filled.start && filled.end <= gap.1 + 1;
    let around = state.gaps.iter().position(is_around);
    around.filter(|_| !filled.is_empty())
}

/// Leaves of a gap what lies before and after `filled`, and says what that changes on disk.
fn close(state: &mut LogState, id: GroupId, gap: usize, filled: &Range<u64>) -> Vec<Edit> {
    let (first, last) = state.gaps[gap];
    let before = (first < filled.start).then(|| (first, filled.start - 1));
    let after = (filled.end <= last).then_some((filled.end, last));
    state
        .gaps
        .splice(gap..=gap, before.into_iter().chain(after));
    // Memory has none of these. What it has of before them is durable, for it
    // was appended before they were.
    state.tail.let_go_before(filled.end);
    let mut edits = Vec::new();
    if before.is_none() {
        edits.push(Edit::Delete {
            key: gap_key(id, first).to_vec(),
        });
    }
    edits.extend(before.into_iter().chain(after).map(|gap| put_gap(id, gap)));
    if state.first.is_none_or(|known| filled.start < known) {
        state.first = Some(filled.start);
        edits.push(put_first(id, filled.start));
    }
    edits
}

/// Says on disk which indexes, both inclusive, are lacking.
pub(super) fn put_gap(id: GroupId, (first, last): (u64, u64)) -> Edit {
    Edit::Put {
        key: gap_key(id, first).to_vec(),
        payload: last.to_be_bytes().to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Identity, Options, Store};

    /// What a log has and what it lacks, written out.
    fn parts(log: &GroupLog) -> String {
        format!("{:?} without {:?}", log.runs(), log.gaps())
    }

    fn open(dir: &std::path::Path) -> GroupLog {
        let options = Options {
            wal_warm_bytes: 0,
            ..Options::default()
        };
        let store = Store::open(dir, &Identity::new("sale", 1, 1), &options).unwrap();
        store.log(GroupId(1)).unwrap()
    }

    #[test]
    fn entries_whose_gap_was_not_closed_are_not_there() {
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
