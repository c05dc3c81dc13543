//! Reads the next [`Segment`] on a running node, for a continuous archive.
//!
//! Invariant: a segment holds only committed entries of one history, and starts exactly after the
//! requested position.

use std::io;

use bytes::Bytes;
use qiang_engine::ShardId;

use super::segment::{LogPosition, Segment, SegmentEntry};
use crate::flows::reader::{FlowError, before};
use crate::log::types::{change_set_in, decode_log_id};
use crate::node::Node;
use crate::runtime::blocking;

/// A segment ends after this many bytes of entries, because it is built in memory.
const SEGMENT_BYTES: usize = 4 << 20;

impl Node {
    /// Reads what was committed after `after`. The segment is empty if this node has nothing newer.
    ///
    /// # Errors
    /// `history` is not the current history, no reachable node has the next entry, or this node has
    /// no usable replica of the log.
    pub async fn read_segment(
        &self,
        history: &str,
        after: LogPosition,
    ) -> Result<Segment, FlowError> {
        let shards = &self.groups().shards;
        let is_excluded = self.groups().peers.credentials().exclusion().is_some();
        if is_excluded || !shards.is_alive() {
            return Err(FlowError::Unavailable);
        }
        let is_following = |status: &crate::GroupStatus| {
            status.has_quorum && status.stopped.is_none() && (status.deciding || !status.leads)
        };
        let is_following = self.group_statuses().iter().all(is_following);
        let own = self.history();
        if own != history {
            // Without a quorum, this node may be the one whose history is outdated.
            return Err(if is_following {
                FlowError::OtherHistory { history: own }
            } else {
                FlowError::Unavailable
            });
        }
        let (now, applied) = (self.now(), *shards.applied.borrow());
        let mut entries = Vec::new();
        if after.index < applied {
            let first = after.index + 1;
            for (index, value) in (first..).zip(self.stored_entries(first, applied).await?) {
                let entry = entry_of(index, &value, shards.is_skipped(index));
                entries.push(entry.map_err(|error| storage(index, &error))?);
            }
        }
        // A reset of the group clears its skipped change sets, and a recovery may replace its
        // entries.
        if *shards.applied.borrow() < applied || self.history() != own {
            return Err(FlowError::Unavailable);
        }
        let meta = self.groups().meta_state.borrow().clone();
        let mut configs = meta.versions.to_vec();
        configs.retain(|config| config.version > after.config_version);
        let mut segment = Segment {
            history: own,
            after,
            protocol: self.protocol_version().max(meta.protocol),
            current_at: None,
            configs,
            entries,
        };
        let end = LogPosition {
            index: applied,
            config_version: meta.config_version(),
        };
        // Without a quorum, an empty segment would wrongly suggest that nothing has happened.
        if !is_following && segment.end() == after {
            return Err(FlowError::Unavailable);
        }
        segment.current_at = (is_following && segment.end() == end).then_some(now);
        Ok(segment)
    }

    /// Reads at least one entry of `first..=last`, from the local log or else from another node.
    async fn stored_entries(&self, first: u64, last: u64) -> Result<Vec<Bytes>, FlowError> {
        let log = self.flow_reader(ShardId(0))?.log.clone();
        let (group, runs) = (log.group(), log.runs());
        let values = blocking(move || log.read(first, last + 1, SEGMENT_BYTES)).await;
        let values = values.map_err(|error| storage(first, &error))?;
        let values = values.map_err(|error| storage(first, &error))?;
        if !values.is_empty() {
            return Ok(values);
        }
        match self.find_entries(group, first..last + 1).await {
            Some(page) if page.first_index == first => Ok(page.values),
            elsewhere => {
                let starts = runs.iter().map(|run| run.start);
                let starts = starts.chain(elsewhere.map(|page| page.first_index));
                let next = starts.filter(|start| *start > first).min();
                let oldest = before(next.unwrap_or(last + 1));
                Err(FlowError::Forgotten { oldest })
            }
        }
    }
}

fn entry_of(index: u64, value: &Bytes, is_skipped: bool) -> io::Result<SegmentEntry> {
    let leader = decode_log_id(index, value)?.leader_id;
    Ok(SegmentEntry {
        term: leader.term,
        leader: leader.node_id,
        change_set: change_set_in(index, value)?.filter(|_| !is_skipped),
    })
}

fn storage(index: u64, error: &dyn std::fmt::Display) -> FlowError {
    FlowError::Storage(format!("log entry {index}: {error}"))
}
