//! Reads the next [`Segment`] on a running node, for a continuous archive.
//!
//! Invariants:
//! - A segment holds only committed entries of one history, and starts exactly after the requested
//!   position.
//! - If a segment has a `current_at` time, it includes every entry that the sales leader and the
//!   meta leader had in their logs at that time.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::segment::{LogPosition, Segment, SegmentEntry};
use crate::operation::across_nodes::entries::{ReadFailure, read_entries};
use crate::operation::node::Node;
use crate::operation::status::survey::fetch_report;
use crate::replication::flows::committed::CommittedLog;
use crate::replication::flows::cursor::before;
use crate::replication::flows::error::FlowError;
use crate::replication::log::group_id::{GROUPS, META_GROUP};
use crate::replication::log::types::decode_log_id;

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
    /// Fails if `history` is not the current history, if no reachable node has the next entry, or
    /// if this node has no usable replica of the log.
    pub async fn read_segment(
        &self,
        history: &str,
        after: LogPosition,
    ) -> Result<Segment, FlowError> {
        if !self.groups().is_log_readable() || !self.groups().shards.is_alive() {
            return Err(FlowError::Unavailable);
        }

        // The leader's clock dates the next change, and may be in the earlier group of clocks.
        let now = self.status().earliest_now();
        let is_current = self.reach_leaders().await;

        let own_history = self.history();
        if own_history != history {
            // If this node has not caught up with the leaders, its own history id may be the
            // outdated one.
            return Err(if is_current {
                FlowError::OtherHistory { history: own_history }
            } else {
                FlowError::Unavailable
            });
        }

        let log = self.feed().committed_log();
        let applied = log.end - 1;
        let mut entries = Vec::new();
        if after.index < applied {
            entries = self.segment_entries(&log, after.index + 1).await?;
        }

        // A recovery may have replaced the entries.
        if self.history() != own_history {
            return Err(FlowError::Unavailable);
        }

        let meta = self.groups().meta_state.borrow().clone();
        let mut configs = meta.versions.to_vec();
        configs.retain(|config| config.version > after.config_version);
        let mut segment = Segment {
            history: own_history,
            after,
            protocol: self.protocol_version().max(meta.protocol),
            current_at: None,
            configs,
            entries,
        };

        let end = LogPosition { index: applied, config_version: meta.config_version() };
        // An empty segment from a node that is behind would wrongly suggest that nothing has
        // happened. The error makes the archiver try another node.
        if !is_current && segment.end() == after {
            return Err(FlowError::Unavailable);
        }
        segment.current_at = (is_current && segment.end() == end).then_some(now);
        Ok(segment)
    }

    async fn segment_entries(
        &self,
        log: &CommittedLog,
        from: u64,
    ) -> Result<Vec<SegmentEntry>, FlowError> {
        let to_error = |failure| match failure {
            ReadFailure::Failed(error) => error,
            ReadFailure::Missing(missing) => match missing.unreachable {
                // The entry may still exist. `Forgotten` would make the archiver end its series of
                // segments.
                Some(node) => FlowError::NodeUnreachable { node, oldest: None },
                None => FlowError::Forgotten { oldest: before(missing.resumes_at) },
            },
        };
        let entries =
            read_entries(self.groups(), log, from, SEGMENT_BYTES).await.map_err(to_error)?;

        entries
            .into_iter()
            .map(|entry| {
                let log_id = decode_log_id(entry.index, &entry.stored)
                    .map_err(|error| FlowError::in_entry(entry.index, error))?;
                Ok(SegmentEntry {
                    term: log_id.leader_id.term,
                    leader: log_id.leader_id.node_id,
                    change_set: entry.change_set,
                })
            })
            .collect()
    }

    /// Fetches the last log index of each group's leader, including uncommitted entries. Waits
    /// until this node has applied those entries, and returns whether it succeeded.
    async fn reach_leaders(&self) -> bool {
        let statuses = self.status().group_statuses();
        for group in GROUPS {
            // A report has one status for each shard, then one for the meta group. Every shard's
            // status describes the sales log.
            let position = if group == META_GROUP { statuses.len() - 1 } else { 0 };
            let report = match statuses[position].leader {
                Some(leader) if leader == self.node_id() => Some(self.status().report()),
                Some(leader) => fetch_report(&self.groups().peers, leader).await,
                None => None,
            };

            let leader_status = report
                .as_ref()
                .and_then(|report| report.groups.get(position))
                .filter(|status| status.leads && status.has_quorum && status.deciding);
            let Some(leader_status) = leader_status else {
                return false;
            };

            let deadline = Instant::now() + CATCH_UP_WAIT;
            while self.status().group_statuses()[position].applied_index < leader_status.last_index
            {
                if Instant::now() >= deadline {
                    return false;
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        true
    }
}
