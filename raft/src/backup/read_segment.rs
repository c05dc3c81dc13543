//! Reads the next [`Segment`] on a running node, for a continuous archive.
//!
//! Invariants:
//! - A segment holds only committed entries of one history, and starts exactly after the requested
//!   position.
//! - A segment has a `current_at` only if it reaches the end that the leaders' logs had at that
//!   time.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use qiang_engine::ShardId;
use tokio::time::{Instant, sleep};

use super::segment::{LogPosition, Segment, SegmentEntry};
use crate::across_nodes::feed::next_run;
use crate::flows::reader::{FlowError, before};
use crate::log::group_id::{GROUPS, META_GROUP};
use crate::log::types::{change_set_in, decode_log_id};
use crate::node::Node;
use crate::runtime::blocking;

/// A segment ends after this many bytes of entries, because it is built in memory.
const SEGMENT_BYTES: usize = 4 << 20;

/// How long a request waits for this node to reach the end of a leader's log.
const CATCH_UP_WAIT: Duration = Duration::from_millis(500);

/// Poll interval while waiting to catch up.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Node {
    /// Reads what was committed after `after`. The segment is empty if there is nothing newer.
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
        if !self.is_log_readable() || !shards.is_alive() {
            return Err(FlowError::Unavailable);
        }
        let now = self.now();
        let is_current = self.reach_leaders().await;
        let own = self.history();
        if own != history {
            // Without a quorum, this node may be the one whose history is outdated.
            return Err(if is_current {
                FlowError::OtherHistory { history: own }
            } else {
                FlowError::Unavailable
            });
        }
        let applied = *shards.applied.borrow();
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
        // An empty segment from a node that is behind would wrongly suggest that nothing has
        // happened. The error makes the archiver try another node.
        if !is_current && segment.end() == after {
            return Err(FlowError::Unavailable);
        }
        segment.current_at = (is_current && segment.end() == end).then_some(now);
        Ok(segment)
    }

    /// Reads at least one entry of `first..=last`, from the local log or else from another node.
    async fn stored_entries(&self, first: u64, last: u64) -> Result<Vec<Bytes>, FlowError> {
        let log = self.flow_reader(ShardId(0))?.log.clone();
        let reader = log.clone();
        let values = blocking(move || reader.read(first, last + 1, SEGMENT_BYTES)).await;
        let values = values.map_err(|error| storage(first, &error))?;
        let values = values.map_err(|error| storage(first, &error))?;
        if !values.is_empty() {
            return Ok(values);
        }
        if let Some(page) = self.find_entries(log.group(), first..last + 1).await
            && page.first_index == first
        {
            return Ok(page.values);
        }
        let resumes_at = next_run(&log, first).unwrap_or(last + 1);
        let missing = self.missing(log.group(), first, resumes_at).await;
        Err(match missing.unreachable {
            // `Forgotten` would make the archiver end its series.
            Some(node) => FlowError::NodeUnreachable { node, oldest: None },
            None => FlowError::Forgotten {
                oldest: before(missing.resumes_at),
            },
        })
    }

    /// Waits until this node has applied every entry that the leaders have in their logs now, also
    /// the uncommitted ones. Returns whether it has.
    async fn reach_leaders(&self) -> bool {
        let statuses = self.group_statuses();
        for group in GROUPS {
            // Every shard reports the status of the sales log, and the meta group comes last.
            let position = if group == META_GROUP {
                statuses.len() - 1
            } else {
                0
            };
            let report = match statuses[position].leader {
                Some(leader) if leader == self.node_id() => Some(self.report()),
                Some(leader) => self.fetch_report(leader).await,
                None => None,
            };
            let led = report
                .as_ref()
                .and_then(|report| report.groups.get(position));
            let Some(led) = led.filter(|led| led.leads && led.has_quorum && led.deciding) else {
                return false;
            };
            let deadline = Instant::now() + CATCH_UP_WAIT;
            while self.group_statuses()[position].applied_index < led.last_index {
                if Instant::now() >= deadline {
                    return false;
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        true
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
