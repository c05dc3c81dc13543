//! Reads flows: the committed records of one shard, in log order.
//!
//! A node that was offline for long has a gap in its log, where a snapshot replaced the entries.
//! Other nodes have those entries, but may have gaps of their own. So a read follows one log as far
//! as it goes, and then continues on another node.
//!
//! Invariant: one blocking read scans a bounded part of the log, however few flows match.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use qiang_engine::erasure::ErasedPins;
use qiang_engine::{ChangeSet, Flow, FlowRecord, OrderId, PromotionId, ShardId, ShardIndex};
use qiang_storage::GroupLog;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::committed::CommittedLog;
use super::cursor::{before, flows_of, is_read, next_entry};
use super::error::FlowError;
use crate::base::peer::FRAME_BYTES_MAX;
use crate::base::runtime::{blocking, capacity};
use crate::replication::group::shard_group::ShardGroup;
use crate::replication::legacy::old_logs::LegacyShardLog;

/// Bytes of entries read at once.
const READ_BYTES: usize = 1 << 20;

/// Minimum interval between two reads of a waiting reader, however often its shard gets new flows.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A scan ends after this many bytes of entries. Scanning them takes less than a second.
const SCAN_BYTES_MAX: usize = 64 << 20;

/// A page ends after this many long bytes of entries, even if it has fewer flows than requested.
/// The limit is needed because a page is held in memory and sent between nodes as one message.
/// Pages use the same connection as heartbeats. The heartbeats keep that connection from looking
/// dead during a long poll.
const PAGE_BYTES: usize = 1 << 20;

const _: () = assert!(PAGE_BYTES < FRAME_BYTES_MAX / 4);

/// Which flows to read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowQuery {
    pub shard: ShardId,
    /// Read after this cursor. 0 starts at the oldest flow.
    pub after: u64,
    /// Maximum number of flows.
    pub limit: usize,
    /// How long to wait for the first flow.
    pub wait: Duration,
    /// Only flows that concern this promotion.
    pub promotion_id: Option<PromotionId>,
    /// Only flows that concern this order.
    pub order_id: Option<OrderId>,
}

impl FlowQuery {
    fn matches(&self, record: &FlowRecord) -> bool {
        self.promotion_id.as_ref().is_none_or(|id| record.concerns_promotion(id))
            && self.order_id.as_ref().is_none_or(|id| record.concerns_order(id))
    }
}

/// What a read does when it reaches the scan limit before its page is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScanLimit {
    /// It returns the page with a cursor from which the reader continues.
    Stop,
    /// It keeps scanning. This is for readers that treat an empty page as the end of the feed.
    Continue,
}

/// The result of reading one log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Page {
    /// The flows, up to the query's limit, the page size, the end of the log or a gap.
    pub flows: Vec<Flow>,
    /// If the flows end at a gap: the first missing entry.
    pub gap: Option<u64>,
    /// If the scan limit has ended the page: the cursor up to which the log was read.
    pub scanned_to: Option<u64>,
    /// The size of the entries that the flows come from.
    bytes: usize,
}

impl Page {
    /// The page that another node has returned.
    pub(crate) fn remote(flows: Vec<Flow>, scanned_to: Option<u64>) -> Self {
        Page { flows, scanned_to, ..Page::default() }
    }
}

/// Reads the flows of one shard from one log.
#[derive(Clone)]
pub struct FlowReader {
    pub(crate) group: Arc<ShardGroup>,
    pub(crate) shard: ShardId,
    pub(crate) log: GroupLog,
    /// The shard's legacy log, if the cluster once had several logs.
    pub(crate) old: Option<LegacyShardLog>,
}

impl FlowReader {
    /// The sales log, as far as it is applied now.
    pub(crate) fn committed(&self) -> CommittedLog {
        CommittedLog::new(self.group.clone(), self.log.clone())
    }

    /// Scans the flows after the cursor `after`, and adds those that match `wanted` to `page`.
    /// Stops when the page has `limit` flows, or at the scan limit. Blocks on the disk.
    fn scan(
        &self,
        mut page: Page,
        after: u64,
        limit: usize,
        wanted: impl Fn(&FlowRecord) -> bool,
    ) -> Result<Page, FlowError> {
        let current = self.committed();
        let mut next = self.start(after)?;
        let read_bytes = capacity(READ_BYTES);
        let page_bytes = capacity(PAGE_BYTES);
        let is_full = |page: &Page| page.flows.len() >= limit || page.bytes >= page_bytes;
        let mut unscanned_bytes = capacity(SCAN_BYTES_MAX);

        while next < current.end && !is_full(&page) {
            if unscanned_bytes == 0 {
                page.scanned_to = Some(before(next));
                break;
            }

            let (log, shard_index) = self.log_at(next, &current);
            let entries = log.read(next, read_bytes)?;
            if entries.is_empty() {
                page.gap = Some(next);
                break;
            }

            for entry in entries {
                if is_full(&page) {
                    break;
                }

                next = self.next_of(entry.index + 1);
                let long_bytes =
                    entry.change_set.as_deref().map_or(0, ChangeSet::long_bytes) as usize;
                unscanned_bytes =
                    unscanned_bytes.saturating_sub(entry.stored.len().max(long_bytes));
                let Some(change_set) = entry.change_set else {
                    continue;
                };

                let records = ChangeSet::records_of(shard_index, &change_set)
                    .map_err(|error| FlowError::in_entry(entry.index, error))?;
                let new_flows = flows_of(self.shard, entry.index, records)
                    .zip(0_u64..)
                    .skip_while(|(flow, position)| is_read(flow, *position, after))
                    .map(|(flow, _)| flow)
                    .filter(|flow| wanted(&flow.record));

                let count_before = page.flows.len();
                page.flows.extend(new_flows);
                if page.flows.len() > count_before {
                    page.bytes += long_bytes;
                }
            }
        }

        current.check_not_reset()?;
        page.flows.truncate(limit);
        Ok(page)
    }

    /// The log that has the entry at `index`, and the shard's position in that log.
    fn log_at(&self, index: u64, current: &CommittedLog) -> (CommittedLog, ShardIndex) {
        match self.old.as_ref().filter(|old| index < old.next_index) {
            Some(old) => {
                let log = current.legacy(old.log.clone(), old.last_index, &old.skipped_entries);
                (log, old.shard_index)
            }
            None => (current.clone(), self.shard.shard_index()),
        }
    }

    /// The entry at which a read after the cursor `after` starts.
    pub(crate) fn start(&self, after: u64) -> Result<u64, FlowError> {
        let applied = *self.group.applied.borrow();
        let next = self.next_of(next_entry(after));

        // Retention trims the legacy log and the current log separately.
        let boundary = self.old.as_ref().map(|old| old.next_index);
        let begins_at = boundary.filter(|boundary| next >= *boundary).unwrap_or(0);
        let first = self
            .runs()
            .into_iter()
            .find(|run| run.start >= begins_at)
            .map_or(applied + 1, |run| run.start);

        if next < first && !self.group.deleted().had_no_flows(self.shard, next, first) {
            return Err(FlowError::Forgotten { oldest: before(first) });
        }
        Ok(next.max(first))
    }

    /// The first index at or after `index` that may hold flows of the shard. This skips the unused
    /// indexes between the end of the shard's legacy log and the start of the current log.
    fn next_of(&self, index: u64) -> u64 {
        match &self.old {
            Some(old) if index > old.last_index => index.max(old.next_index),
            _ => index,
        }
    }

    /// The index ranges that this node has, in the legacy log and the current log.
    fn runs(&self) -> Vec<Range<u64>> {
        let runs = self.log.runs();
        let Some(old) = &self.old else { return runs };

        let current_runs = runs.into_iter().map(|run| run.start.max(old.next_index)..run.end);
        let legacy_runs =
            old.log.runs().into_iter().map(|run| run.start..run.end.min(old.last_index + 1));
        legacy_runs.chain(current_runs).filter(|run| run.start < run.end).collect()
    }

    /// Whether this node can serve a read after the cursor `after`. It cannot if the next entry is
    /// missing or not applied yet. If all entries were deleted, the node can still serve a cursor
    /// at the end of the log, because it knows that no flows follow.
    pub fn has_entry_after(&self, after: u64) -> Result<bool, FlowError> {
        let next = self.start(after)?;
        let applied = *self.group.applied.borrow();
        let runs = self.runs();
        let is_here = |run: &Range<u64>| run.contains(&next);
        Ok(next <= applied && runs.iter().any(is_here) || runs.is_empty() && next == applied + 1)
    }

    /// Whether this log has the next entry after the cursor `after`, applied or not.
    pub fn may_have_after(&self, after: u64) -> bool {
        let next = self.next_of(next_entry(after));
        self.runs().iter().any(|run| run.contains(&next))
    }

    /// Runs the query. If there is no flow yet, waits for one, unless `stop` returns true.
    pub async fn query(
        &self,
        query: &FlowQuery,
        scan_limit: ScanLimit,
        stop: impl Fn() -> bool,
    ) -> Result<Page, FlowError> {
        let until = Instant::now() + query.wait;
        let query = Arc::new(query.clone());
        let mut after = query.after;

        loop {
            let read_at = Instant::now();
            // Subscribe before reading, so that no flow is missed.
            let mut notifier = self.group.notifier.next(self.shard);
            let applied = *self.group.applied.borrow();
            let page = self.read_available(after, &query, scan_limit).await?;

            let must_wait = page == Page::default() && !stop();
            if !must_wait || !matches!(timeout_at(until, notifier.next()).await, Ok(true)) {
                return Ok(page);
            }

            // Advance past the entries that were just scanned, and past those that concern only
            // other shards. Then sleep, so that a reader with a filter does not scan after every
            // commit.
            let first = *notifier.borrow();
            after = after.max(before(first.max(applied + 1)));
            sleep_until(until.min(read_at + POLL_INTERVAL)).await;
        }
    }

    /// Reads the flows that exist now. Uses a blocking thread only if the shard has entries after
    /// the cursor. Each blocking task runs only one scan, so dropping the future ends the work.
    async fn read_available(
        &self,
        mut after: u64,
        query: &Arc<FlowQuery>,
        scan_limit: ScanLimit,
    ) -> Result<Page, FlowError> {
        let mut page = Page::default();
        while self.start(after)? <= self.group.notifier.last(self.shard) {
            let reader = self.clone();
            let query = query.clone();
            let scan =
                move || reader.scan(page, after, query.limit, |record| query.matches(record));
            page =
                blocking(scan).await.map_err(|error| FlowError::Storage(error.to_string()))??;

            if scan_limit == ScanLimit::Stop {
                break;
            }
            let Some(cursor) = page.scanned_to.take() else {
                break;
            };
            after = cursor;
        }
        Ok(page)
    }
}

/// Removes the erased accounts from flows.
pub(crate) fn redact(flows: &mut [Flow], erased_pins: &ErasedPins) {
    for flow in flows {
        erased_pins.redact_flow(flow.index, &mut flow.record);
    }
}

#[cfg(test)]
mod tests;
