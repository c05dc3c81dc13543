//! Reads the log for the change feed: from the local log, and from other nodes where that has a
//! gap. Other nodes send their entries as they do for backfill, so they may run an older version.
//!
//! Invariant: no entry with flows is skipped silently. Only a read from the start skips entries
//! that no reachable node has.

use std::ops::Range;

use bytes::Bytes;
use openraft::async_runtime::watch::WatchSender;
use qiang_engine::ShardId;
use qiang_engine::routing::{LogLayout, SHARDS};
use qiang_storage::{GroupId, GroupLog};
use tokio::time::{Instant, timeout_at};

use crate::flows::feed_entry::FeedEntry;
use crate::flows::reader::{FlowError, before, next_entry};
use crate::legacy::old_logs::log_layout_of;
use crate::log::group_id::SALES_GROUP;
use crate::log::types::change_set_in;
use crate::node::Node;
use crate::runtime::blocking;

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

/// One log that holds a part of the entries at an index.
struct FeedLog {
    group: GroupId,
    /// The index after its last readable entry.
    end: u64,
    /// The skipped entries of a legacy log. `None` for the current log.
    skipped_entries: Option<Vec<u64>>,
}

/// An entry that no node has sent.
pub(crate) struct MissingEntry {
    /// The next entry that a reachable node may have.
    pub(crate) resumes_at: u64,
    /// A node that may have the entry but did not send it.
    pub(crate) unreachable: Option<u64>,
}

/// Why entries could not be read.
enum ReadFailure {
    Missing(MissingEntry),
    /// The entries before this index were deleted, and had no flows.
    NoFlowsBefore(u64),
    Failed(FlowError),
}

fn storage(error: impl std::fmt::Display) -> ReadFailure {
    ReadFailure::Failed(FlowError::Storage(error.to_string()))
}

impl Node {
    /// The cursor at the end of the change feed, as far as this node has applied the log.
    pub fn feed_end(&self) -> Result<u64, FlowError> {
        let groups = self.groups();
        if !self.is_log_readable() || !groups.shards.is_alive() {
            return Err(FlowError::Unavailable);
        }
        match *groups.shards.applied.borrow() {
            // The node has not loaded its state yet, so it does not know where the feed starts.
            0 => Err(FlowError::Unavailable),
            applied => Ok(before(applied + 1)),
        }
    }

    /// Waits until the feed goes beyond `cursor`, or until the deadline.
    pub async fn wait_for_feed(&self, cursor: u64, deadline: Instant) {
        let mut applied = self.groups().shards.applied.subscribe();
        let wait =
            async { while *applied.borrow() < next_entry(cursor) && applied.next().await {} };
        let _ = timeout_at(deadline, wait).await;
    }

    /// Reads some entries, starting with the one in which a reader at the cursor `after` continues.
    /// Cursor 0 starts at the oldest entry that any reachable node has.
    pub async fn feed_chunk(&self, after: u64) -> Result<FeedChunk, FlowError> {
        let end = self.feed_end()?;
        self.wait_for_replay().await?;
        let (mut from, mut has_lost_entries) = (next_entry(after), false);
        let mut chunk = loop {
            if from >= next_entry(end) {
                let entries = Vec::new();
                break FeedChunk { entries, next: end };
            }
            from = match self.read_chunk(from, next_entry(end)).await {
                Ok(chunk) => break chunk,
                Err(ReadFailure::Failed(error)) => return Err(error),
                Err(ReadFailure::NoFlowsBefore(index)) => index,
                Err(ReadFailure::Missing(MissingEntry {
                    unreachable: Some(node),
                    ..
                })) if after > 0 => return Err(FlowError::NodeUnreachable { node, oldest: None }),
                Err(ReadFailure::Missing(MissingEntry { resumes_at, .. })) => {
                    has_lost_entries = true;
                    resumes_at
                }
            };
        };
        // A reset of the group during the read clears its list of skipped change sets, so the
        // result could include skipped records.
        if self.feed_end()? < end {
            return Err(FlowError::Unavailable);
        }
        if has_lost_entries && after > 0 {
            let oldest = before(from);
            return Err(FlowError::Forgotten { oldest });
        }
        // The reader may come from a node that is ahead of this one.
        chunk.next = chunk.next.max(after);
        Ok(chunk)
    }

    /// Reads some entries in `from..end`, from all logs that have entries at `from`.
    async fn read_chunk(&self, from: u64, mut end: u64) -> Result<FeedChunk, ReadFailure> {
        let (log_layout, logs) = self.logs_at(from, end)?;
        let mut read = Vec::new();
        for log in &logs {
            let values = self.read_feed_log(log, from, end.min(log.end)).await?;
            end = from + values.len() as u64;
            read.push(values);
        }
        let (mut entries, erased_pins) = (Vec::new(), self.groups().shards.erased_pins());
        for (position, index) in (from..end).enumerate() {
            let mut change_sets = smallvec::SmallVec::new();
            for (log, values) in logs.iter().zip(&read) {
                let is_skipped = match &log.skipped_entries {
                    Some(skipped) => skipped.binary_search(&index).is_ok(),
                    None => self.groups().shards.is_skipped(index),
                };
                let change_set = change_set_in(index, &values[position]).map_err(storage)?;
                change_sets.extend(
                    change_set
                        .filter(|_| !is_skipped)
                        .map(|at| (log.group.0, at)),
                );
            }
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

    /// The logs that have an entry at `index`, and how the shards are spread over logs there.
    fn logs_at(&self, index: u64, end: u64) -> Result<(LogLayout, Vec<FeedLog>), ReadFailure> {
        let old = self.store().identity().old_logs;
        let Some(old) = old.filter(|old| index <= old.last_index()) else {
            let current = FeedLog {
                group: SALES_GROUP,
                end,
                skipped_entries: None,
            };
            return Ok((log_layout_of(1).map_err(storage)?, vec![current]));
        };
        let log_layout = log_layout_of(old.logs.len()).map_err(storage)?;
        let logs = (0..).zip(old.logs).map(|(number, log)| FeedLog {
            group: GroupId(number),
            end: log.last_index + 1,
            skipped_entries: Some(log.skipped_entries),
        });
        Ok((log_layout, logs.filter(|log| index < log.end).collect()))
    }

    /// Reads at least one entry of a log in `from..end`, starting at `from`.
    async fn read_feed_log(
        &self,
        log: &FeedLog,
        from: u64,
        end: u64,
    ) -> Result<Vec<Bytes>, ReadFailure> {
        let local = self.store().log(log.group).map_err(storage)?;
        let reader = local.clone();
        let values = blocking(move || reader.read(from, end, READ_BYTES)).await;
        let values = values.map_err(storage)?.map_err(storage)?;
        if !values.is_empty() {
            return Ok(values);
        }
        let resumes_at = next_run(&local, from).map_or(log.end, |start| start.min(log.end));
        let had_no_flows = |shard| {
            let deleted = self.groups().shards.deleted();
            deleted.had_no_flows(ShardId(shard), from, resumes_at)
        };
        if log.skipped_entries.is_none() && (0..SHARDS).all(had_no_flows) {
            return Err(ReadFailure::NoFlowsBefore(resumes_at));
        }
        match self.find_entries(log.group, from..end).await {
            Some(found) if found.first_index == from => Ok(found.values),
            _ => Err(ReadFailure::Missing(
                self.missing(log.group, from, resumes_at).await,
            )),
        }
    }

    /// Finds out why no other node sent the entry `from`, and where their logs continue.
    pub(crate) async fn missing(
        &self,
        group: GroupId,
        from: u64,
        mut resumes_at: u64,
    ) -> MissingEntry {
        let mut unreachable = None;
        for node in self.candidate_nodes() {
            let ranges = self.fetch_log_ranges(node, group).await;
            let runs = ranges.map(|ranges| ranges.runs);
            // A node that has just started does not send entries that it has not applied yet.
            let lacks_it = |runs: &Vec<_>| !runs.iter().any(|run: &Range<u64>| run.contains(&from));
            match runs.filter(lacks_it) {
                Some(runs) => {
                    let later = runs.iter().map(|run| run.start).filter(|at| *at > from);
                    resumes_at = later.fold(resumes_at, u64::min);
                }
                None => unreachable = Some(node),
            }
        }
        MissingEntry {
            resumes_at,
            unreachable,
        }
    }
}

/// The first index after `from` at which a run of entries starts.
pub(crate) fn next_run(log: &GroupLog, from: u64) -> Option<u64> {
    let mut starts = log.runs().into_iter().map(|run| run.start);
    starts.find(|start| *start > from)
}
