//! Notes which log entries concern each pass of a [`ShardReplay`](super::ShardReplay). The first
//! pass reads and checks all entries. Each later one then reads only the spans with its shards.
//!
//! Invariant: a span starts with a change set that took effect. So a replay that starts there skips
//! the same change sets as a replay of the whole log.

use bytes::Bytes;
use qiang_engine::routing::SHARDS;
use qiang_engine::{ChangeSet, ChangeSetId, Replica};

use crate::base::memory::SHARDS_AT_ONCE;

/// The number of passes.
pub(super) const PASSES: usize = (SHARDS as usize).div_ceil(SHARDS_AT_ONCE);

/// A span continues across this many bytes of other shards' entries. Reading them costs less than
/// a seek, and the limit keeps the lists of spans short.
const GAP_BYTES_MAX: usize = if cfg!(test) { 256 } else { 32 << 10 };

/// Consecutive log entries.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    pub(super) from: u64,
    /// The index of the last entry.
    pub(super) to: u64,
    /// The last change set that took effect before the span.
    pub(super) previous: ChangeSetId,
}

/// The spans of each pass, in log order.
#[derive(Debug, Default)]
pub(super) struct PassSpans {
    spans: [Vec<Span>; PASSES],
    /// The bytes of change sets after the last span of each pass.
    gap_bytes: [usize; PASSES],
}

impl PassSpans {
    /// Notes the next change sets of the log, which `replica` has just applied or skipped.
    pub(super) fn note(&mut self, replica: &Replica, change_sets: &[(u64, Bytes)]) {
        for (index, bytes) in change_sets {
            let mut is_needed = [false; PASSES];
            if replica.skipped_entries.binary_search(index).is_err() {
                for shard in ChangeSet::shard_indexes_in(bytes) {
                    if let Some(is_needed) = is_needed.get_mut(shard.index() / SHARDS_AT_ONCE) {
                        *is_needed = true;
                    }
                }
            }

            for (pass, is_needed) in is_needed.into_iter().enumerate() {
                if is_needed {
                    self.add(pass, *index, bytes);
                } else {
                    self.gap_bytes[pass] += bytes.len();
                }
            }
        }
    }

    pub(super) fn of(&self, pass: usize) -> &[Span] {
        &self.spans[pass]
    }

    fn add(&mut self, pass: usize, index: u64, change_set: &[u8]) {
        let gap_bytes = std::mem::take(&mut self.gap_bytes[pass]);
        match self.spans[pass].last_mut() {
            Some(last) if gap_bytes <= GAP_BYTES_MAX => last.to = index,
            _ => {
                let (_, previous) = ChangeSet::peek(change_set).expect("it was applied");
                self.spans[pass].push(Span { from: index, to: index, previous });
            }
        }
    }
}
