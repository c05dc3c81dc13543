//! Reads the log for the change feed.
//!
//! Invariant: no entry with flows is skipped silently. If no reachable node has such an entry, the
//! read fails. The exception is a read from cursor 0, which skips the entry.

use std::sync::Arc;

use openraft::async_runtime::watch::WatchSender;
use qiang_engine::ShardId;
use qiang_engine::routing::{LogLayout, SHARDS};
use qiang_storage::GroupId;
use smallvec::SmallVec;
use tokio::time::{Instant, timeout_at};

use super::entries::ReadFailure;
use crate::operation::across_nodes::entries::read_entries;
use crate::operation::across_nodes::erasure::wait_for_replay;
use crate::replication::flows::committed::CommittedLog;
use crate::replication::flows::cursor::{before, next_entry};
use crate::replication::flows::error::FlowError;
use crate::replication::flows::feed_entry::FeedEntry;
use crate::replication::flows::reader::FlowReader;
use crate::replication::group::groups::Groups;
use crate::replication::legacy::old_logs::log_layout_of;

/// Bytes of entries read at once: a few thousand events.
const READ_BYTES: usize = 256 << 10;

/// Consecutive entries of the change feed.
#[derive(Debug)]
pub struct FeedChunk {
    /// The entries that have change sets, in log order.
    pub entries: Vec<FeedEntry>,
    /// The cursor up to which the log was read.
    pub next: u64,
}

/// Reads the entries of the sales log for the change feed, wherever they are stored.
pub struct ChangeFeed {
    pub(crate) groups: Arc<Groups>,
    /// A reader of any shard. All shards share one log.
    pub(crate) reader: FlowReader,
}

impl ChangeFeed {
    /// The sales log, as far as this node has applied it now.
    pub(crate) fn committed_log(&self) -> CommittedLog {
        self.reader.committed()
    }

    /// The cursor at the end of the change feed, as far as this node has applied the log.
    pub fn end(&self) -> Result<u64, FlowError> {
        let groups = &self.groups;
        if !groups.is_log_readable() || !groups.shards.is_alive() {
            return Err(FlowError::Unavailable);
        }

        match *groups.shards.applied.borrow() {
            // The node has not loaded its state yet, so it does not know where the feed starts.
            0 => Err(FlowError::Unavailable),
            applied => Ok(before(applied + 1)),
        }
    }

    /// Waits until the feed goes beyond `cursor`, or until the deadline.
    pub async fn wait(&self, cursor: u64, deadline: Instant) {
        let mut applied = self.groups.shards.applied.subscribe();
        let wait =
            async { while *applied.borrow() < next_entry(cursor) && applied.next().await {} };
        let _ = timeout_at(deadline, wait).await;
    }

    /// Reads the next entries for a reader at the cursor `after`. If the reader has read only part
    /// of an entry, the chunk starts with that entry. Cursor 0 starts at the oldest entry that any
    /// reachable node has.
    pub async fn chunk(&self, after: u64) -> Result<FeedChunk, FlowError> {
        self.end()?;
        let current = self.committed_log();
        wait_for_replay(&self.groups).await?;

        let mut from = next_entry(after);
        let mut has_lost_entries = false;
        let mut chunk = loop {
            if from >= current.end {
                break FeedChunk { entries: Vec::new(), next: before(current.end) };
            }

            let (log_layout, logs) = self.logs_at(from, &current)?;
            if let Some(next) = self.skip_deleted_without_flows(&logs[0], from) {
                from = next;
                continue;
            }

            let missing = match self.read_chunk(log_layout, &logs, from).await {
                Ok(chunk) => break chunk,
                Err(ReadFailure::Failed(error)) => return Err(error),
                Err(ReadFailure::Missing(missing)) => missing,
            };

            // Retention may have deleted the entries since the check above.
            if self.skip_deleted_without_flows(&logs[0], from).is_some() {
                continue;
            }
            if let Some(node) = missing.unreachable
                && after > 0
            {
                return Err(FlowError::NodeUnreachable { node, oldest: None });
            }

            from = missing.resumes_at;
            has_lost_entries = true;
        };

        current.check_not_reset()?;
        if has_lost_entries && after > 0 {
            let oldest = before(from);
            return Err(FlowError::Forgotten { oldest });
        }

        // The reader may have got its cursor from a node that is ahead of this one.
        chunk.next = chunk.next.max(after);
        Ok(chunk)
    }

    /// Reads some entries of each log in `logs`, starting at the index `from`. Entries with the
    /// same index are merged into one feed entry.
    async fn read_chunk(
        &self,
        log_layout: LogLayout,
        logs: &[CommittedLog],
        from: u64,
    ) -> Result<FeedChunk, ReadFailure> {
        // Each log is read no further than the one before it, so all of them have the entries up to
        // `end`.
        let mut entries_by_log = Vec::new();
        let mut end = u64::MAX;
        for mut log in logs.iter().cloned() {
            log.end = log.end.min(end);
            let entries = read_entries(&self.groups, &log, from, READ_BYTES).await?;
            end = from + entries.len() as u64;
            entries_by_log.push((log.log.group().0, entries.into_iter()));
        }

        let mut entries = Vec::new();
        let erased_pins = self.groups.shards.erased_pins();
        for index in from..end {
            let change_sets: SmallVec<_, 1> = entries_by_log
                .iter_mut()
                .filter_map(|(log, entries)| Some((*log, entries.next()?.change_set?)))
                .collect();

            if !change_sets.is_empty() {
                entries.push(FeedEntry {
                    index,
                    log_layout,
                    change_sets,
                    erased_pins: erased_pins.clone(),
                });
            }
        }

        let next = before(end);
        Ok(FeedChunk { entries, next })
    }

    /// Returns how the shards were spread over logs at `index`, and the logs that have an entry at
    /// that index. There is always at least one such log.
    fn logs_at(
        &self,
        index: u64,
        current: &CommittedLog,
    ) -> Result<(LogLayout, Vec<CommittedLog>), FlowError> {
        let layout_of = |logs| log_layout_of(logs).map_err(|why| FlowError::in_entry(index, why));
        let old = self.groups.store.identity().old_logs;
        let Some(old) = old.filter(|old| index <= old.last_index()) else {
            return Ok((layout_of(1)?, vec![current.clone()]));
        };

        let mut logs = Vec::new();
        for (number, end) in (0..).zip(&old.logs) {
            if index <= end.last_index {
                let log = self
                    .groups
                    .store
                    .log(GroupId(number))
                    .map_err(|error| FlowError::in_entry(index, error))?;
                logs.push(current.legacy(log, end.last_index, &end.skipped_entries));
            }
        }

        Ok((layout_of(old.logs.len())?, logs))
    }

    /// If retention has deleted the entries that start at `from`, and they had no flows, returns
    /// the index after them.
    fn skip_deleted_without_flows(&self, log: &CommittedLog, from: u64) -> Option<u64> {
        if log.is_legacy() {
            return None;
        }
        let next = log.resumes_after(from);
        let deleted = self.groups.shards.deleted();
        let had_no_flows = |shard| deleted.had_no_flows(ShardId(shard), from, next);
        (0..SHARDS).all(had_no_flows).then_some(next)
    }
}
