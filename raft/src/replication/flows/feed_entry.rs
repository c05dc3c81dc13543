//! A committed log entry as the change feed reads it: with the records of all shards.
//!
//! A change event's cursor has the same form as a flow's cursor (see `cursor`). But its position
//! counts the change events in the entry, not the flows.
//!
//! Invariant: a cursor names the same event on every node.

use bytes::Bytes;
use qiang_engine::change::{AttributedEvent, attributed_events_in};
use qiang_engine::erasure::ErasedPins;
use qiang_engine::routing::LogLayout;
use qiang_engine::{ChangeSet, Flow};
use smallvec::SmallVec;

use super::cursor::{cursors_of, flows_of};
use super::error::FlowError;
use super::reader::redact;

/// The change sets at one log index. There are several only for a cluster that once had several
/// logs.
#[derive(Debug)]
pub struct FeedEntry {
    pub(crate) index: u64,
    pub(crate) log_layout: LogLayout,
    /// Each change set with the number of its log.
    pub(crate) change_sets: SmallVec<(u16, Bytes), 1>,
    /// The accounts to redact.
    pub(crate) erased_pins: ErasedPins,
}

impl FeedEntry {
    /// The entry's last cursor. All greater cursors belong to later entries.
    pub fn end(&self) -> u64 {
        *cursors_of(self.index).end()
    }

    /// The size in the long encoding, in bytes, which measures the work of reading the entry.
    pub fn bytes(&self) -> usize {
        let change_sets = self.change_sets.iter();
        change_sets.map(|(_, change_set)| ChangeSet::long_bytes(change_set) as usize).sum()
    }

    /// The entry's change events, each with its cursor. The last one has the cursor
    /// [`FeedEntry::end`]. An entry merged from several legacy logs may have more events than
    /// cursors. The extra events all get the cursor `end`.
    pub fn events(
        &self,
    ) -> Result<impl Iterator<Item = (u64, AttributedEvent)> + use<>, FlowError> {
        let mut events = Vec::new();
        for (_, change_set) in &self.change_sets {
            let mut new_events = attributed_events_in(change_set)
                .map_err(|error| FlowError::in_entry(self.index, error))?;
            events.append(&mut new_events);
        }

        for (event, _) in &mut events {
            self.erased_pins.redact_event(self.index, event);
        }

        let (first, end) = cursors_of(self.index).into_inner();
        let last = first + events.len().saturating_sub(1) as u64;
        let cursors = (first..last).map(move |cursor| cursor.min(end));
        Ok(cursors.chain([end]).zip(events))
    }

    /// The entry's flows, shard by shard.
    pub fn flows(&self) -> Result<Vec<Flow>, FlowError> {
        let mut flows = Vec::new();
        for (log, change_set) in &self.change_sets {
            let change_set = ChangeSet::decode(change_set)
                .map_err(|error| FlowError::in_entry(self.index, error))?;
            for part in change_set.sections {
                let shard = self.log_layout.shard_at(*log, part.shard_index);
                flows.extend(flows_of(shard, self.index, part.records));
            }
        }

        redact(&mut flows, &self.erased_pins);
        Ok(flows)
    }
}
