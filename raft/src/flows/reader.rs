//! Reading flows: what is committed of a shard in its log, record by record, void batches left out.
//!
//! A cursor is `index << 16 | position`: unique and growing in commit order, so a reader that
//! keeps the last one misses none and sees none twice. The last record of an entry has the
//! greatest position there is: so who has read all of an entry is told from who has read a part of
//! it, also when the entry is gone.
//!
//! A node that was away for long has a gap in its log, where a snapshot took the place
//! of entries. Others have those, each with gaps of its own, so one log is read as far
//! as it goes, and then another's.

use std::io;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use qiang_engine::{Batch, OrderId, PromotionId, Record, ShardId, UnixMs};
use qiang_storage::{GroupLog, node_number};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::clock::steady_time::EARLIEST;
use crate::group::shard_group::ShardGroup;
use crate::legacy::old_logs::LegacyShardLog;
use crate::log::types::batch_in;
use crate::peer::FRAME_BYTES_MAX;
use crate::runtime::{blocking, capacity};

/// Bytes of entries read at once.
const READ_BYTES: usize = 1 << 20;

/// How often a reader that waits looks at most, however often its shard has new flows.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Bytes that are read first to find what is old, and last: in all a third more.
const SCAN_BYTES_MIN: usize = 1 << 16;
const SCAN_BYTES_MAX: usize = 16 << 20;

/// Bytes of entries after which their flows are given out, though they are fewer than asked for:
/// they are in memory at once, and go from node to node in one message, on the lane of the
/// heartbeats, where a reader may wait without its connection falling silent.
const PAGE_BYTES: usize = 1 << 20;

const _: () = assert!(PAGE_BYTES < FRAME_BYTES_MAX / 4);

/// Bits of a cursor that number a record within its entry.
const POSITION_BITS: u32 = 16;

/// The position of the last record of an entry.
const LAST: u64 = (1 << POSITION_BITS) - 1;

// A record may be told as two.
const _: () = assert!(2 * qiang_engine::limits::ENTRY_RECORDS_MAX as u64 <= LAST);

/// Which flows to read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowQuery {
    /// Of which shard.
    pub shard: ShardId,
    /// After which cursor; 0 from the oldest.
    pub after: u64,
    /// How many at most.
    pub limit: usize,
    /// How long to wait for the first.
    pub wait: Duration,
    /// Only those that concern this promotion.
    pub promotion_id: Option<PromotionId>,
    /// Only those that concern this order.
    pub order_id: Option<OrderId>,
}

impl FlowQuery {
    fn matches(&self, record: &Record) -> bool {
        let promotion = self.promotion_id.as_ref();
        let order = self.order_id.as_ref();
        promotion.is_none_or(|id| record.concerns_promotion(id))
            && order.is_none_or(|id| record.concerns_order(id))
    }
}

/// One committed change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flow {
    /// Its place in the shard's flows.
    pub cursor: u64,
    /// The shard.
    pub shard: ShardId,
    /// Index of its log entry.
    pub index: u64,
    /// What changed.
    pub record: Record,
}

/// The cursor of the end of what lies before entry `index`, which is not the first of all.
pub(crate) fn before(index: u64) -> u64 {
    (index << POSITION_BITS) - 1
}

/// The cursors that flows in entry `index` have.
pub(crate) fn cursors_of(index: u64) -> RangeInclusive<u64> {
    index << POSITION_BITS..=index << POSITION_BITS | LAST
}

/// The first entry that may hold flows: the one before it says who is in the group.
pub(crate) const FIRST_ENTRY: u64 = 1;

/// The entry with which a reader at `cursor` goes on: the one after, if it has all of its own.
pub(crate) fn next_entry(cursor: u64) -> u64 {
    (cursor.saturating_add(1) >> POSITION_BITS).max(FIRST_ENTRY)
}

/// How many records of entry `index` a reader at `cursor`, who is to go on with it, has read.
fn records_read(index: u64, cursor: u64) -> usize {
    if index == cursor >> POSITION_BITS {
        usize::try_from((cursor & LAST) + 1).expect("few bits")
    } else {
        0
    }
}

/// What one log says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    /// As many flows as were asked for, or as may be given out at once, or
    /// all up to the end or to a gap.
    pub flows: Vec<Flow>,
    /// The first entry that is lacking here, if the flows end at a gap.
    pub gap: Option<u64>,
}

/// Why flows could not be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum FlowError {
    /// What follows the cursor is on no node any more: retention has deleted
    /// it, or it went with lost nodes.
    #[error(
        "the flows after this cursor no longer exist on any node; the remaining flows follow the cursor {oldest}"
    )]
    Forgotten {
        /// The cursor that all that is left follows.
        oldest: u64,
    },
    /// The group is not running.
    #[error("the shard is not running")]
    Unavailable,
    /// The log could not be read.
    #[error("{0}")]
    Storage(String),
    /// What follows the cursor may be left on a node that cannot be asked.
    #[error("the flows after this cursor may exist on node {}, which is currently unreachable", node_number(*.node))]
    NodeUnreachable {
        /// The node.
        node: u64,
        /// The cursor that all that is left elsewhere follows, if that is known.
        oldest: Option<u64>,
    },
    /// The cursor is of another history, in which it names another flow.
    #[error(
        "this cursor belongs to another history of the cluster: after a restore or a forced recovery, cursors refer to the flows of history {history}"
    )]
    OtherHistory {
        /// The present one.
        history: String,
    },
}

impl FlowError {
    /// What is to be told where neither of two logs had what was asked for. That it was deleted is
    /// told only where nobody else may have it, and then from where on either has flows.
    pub(crate) fn or(self, other: FlowError) -> FlowError {
        match (self, other) {
            (Self::Unavailable, known) | (known, Self::Unavailable) => known,
            (Self::Forgotten { oldest: one }, Self::Forgotten { oldest: other }) => {
                let oldest = one.min(other);
                Self::Forgotten { oldest }
            }
            (
                Self::Forgotten { oldest },
                Self::NodeUnreachable {
                    node,
                    oldest: known,
                },
            )
            | (
                Self::NodeUnreachable {
                    node,
                    oldest: known,
                },
                Self::Forgotten { oldest },
            ) => {
                let oldest = known.map_or(oldest, |known| known.min(oldest));
                let oldest = Some(oldest);
                Self::NodeUnreachable { node, oldest }
            }
            (Self::Forgotten { .. }, unknown) => unknown,
            (one, _) => one,
        }
    }
}

/// Reads the flows of one shard from one log.
#[derive(Clone)]
pub struct FlowReader {
    pub(crate) group: Arc<ShardGroup>,
    pub(crate) shard: ShardId,
    pub(crate) log: GroupLog,
    /// What the shard has in the log that it wrote to before.
    pub(crate) old: Option<LegacyShardLog>,
}

impl FlowReader {
    /// Up to `limit` flows after the cursor `after` that `wanted` lets through. Blocks on the disk.
    pub fn read(
        &self,
        after: u64,
        limit: usize,
        wanted: impl Fn(&Record) -> bool,
    ) -> Result<Page, FlowError> {
        let applied = *self.group.applied.borrow();
        let mut next = self.start(after)?;
        let mut flows = Vec::new();
        let mut gap = None;
        let (read_bytes, page_bytes) = (capacity(READ_BYTES), capacity(PAGE_BYTES));
        let mut bytes = 0;
        while next <= applied && flows.len() < limit && bytes < page_bytes {
            let old = self.old.as_ref().filter(|old| next < old.next_index);
            if old.is_some_and(|old| next > old.last_index) {
                next = self.next_of(next);
                continue;
            }
            let (log, end) = match old {
                Some(old) => (&old.log, applied.min(old.last_index) + 1),
                None => (&self.log, applied + 1),
            };
            let values = log.read(next, end, read_bytes);
            let values = values.map_err(|error| FlowError::Storage(error.to_string()))?;
            if values.is_empty() {
                gap = Some(next);
                break;
            }
            for value in &values {
                let storage =
                    |error: String| FlowError::Storage(format!("log entry {next}: {error}"));
                let batch = batch_in(next, value).map_err(|error| storage(error.to_string()))?;
                let (place, is_void) = match old {
                    Some(old) => (old.place, old.is_void(next)),
                    None => (self.shard.place(), self.group.is_void(next)),
                };
                if let Some(batch) = batch.filter(|_| !is_void) {
                    let records = Batch::records_of(place, &batch)
                        .map_err(|error| storage(error.to_string()))?;
                    let known = flows.len();
                    let later = flows_of(self.shard, next, records).skip(records_read(next, after));
                    flows.extend(later.filter(|flow| wanted(&flow.record)));
                    bytes += if flows.len() > known { batch.len() } else { 0 };
                }
                next += 1;
                if flows.len() >= limit || bytes >= page_bytes {
                    break;
                }
            }
        }
        // A group that has begun anew meanwhile no longer knew which entries are void.
        if *self.group.applied.borrow() < applied {
            return Err(FlowError::Unavailable);
        }
        flows.truncate(limit);
        Ok(Page { flows, gap })
    }

    /// The entry with which reading after the cursor `after` begins.
    pub(crate) fn start(&self, after: u64) -> Result<u64, FlowError> {
        let applied = *self.group.applied.borrow();
        let next = self.next_of(next_entry(after));
        // Each of two logs is forgotten from its own beginning on.
        let boundary = self.old.as_ref().map(|old| old.next_index);
        let begins_at = boundary.filter(|boundary| next >= *boundary).unwrap_or(0);
        let mut runs = self.runs().into_iter();
        let first = runs.find(|run| run.start >= begins_at);
        let first = first.map_or(applied + 1, |run| run.start);
        if next < first && !self.group.deleted().had_no_flows(self.shard, next, first) {
            return Err(FlowError::Forgotten {
                oldest: before(first),
            });
        }
        Ok(next.max(first))
    }

    /// The first index from `index` on that may hold flows of the shard: between the end of the log
    /// that it wrote to before and the beginning of this one there is nothing.
    fn next_of(&self, index: u64) -> u64 {
        match &self.old {
            Some(old) if index > old.last_index => index.max(old.next_index),
            _ => index,
        }
    }

    /// The runs of entries that are here, of both logs.
    fn runs(&self) -> Vec<Range<u64>> {
        let runs = self.log.runs();
        let Some(old) = &self.old else { return runs };
        let later = runs
            .into_iter()
            .map(|run| run.start.max(old.next_index)..run.end);
        let earlier = old.log.runs().into_iter();
        let earlier = earlier.map(|run| run.start..run.end.min(old.last_index + 1));
        let all = earlier.chain(later);
        all.filter(|run| run.start < run.end).collect()
    }

    /// Whether this log has the entry with which reading after the cursor `after` begins. A
    /// log that does not go so far yet has not; one of which all is forgotten has nothing,
    /// and knows that there is nothing.
    pub fn has_entry_after(&self, after: u64) -> Result<bool, FlowError> {
        let next = self.start(after)?;
        let applied = *self.group.applied.borrow();
        let runs = self.runs();
        let is_here = |run: &Range<u64>| run.contains(&next);
        Ok(next <= applied && runs.iter().any(is_here) || runs.is_empty() && next == applied + 1)
    }

    /// Whether this log has the entry with which reading after the cursor
    /// `after` goes on, applied or not.
    pub fn may_have_after(&self, after: u64) -> bool {
        let next = self.next_of(next_entry(after));
        self.runs().iter().any(|run| run.contains(&next))
    }

    /// Flows as asked for; waits for the first while there is none, unless `stop` says so.
    pub async fn query(
        &self,
        query: &FlowQuery,
        stop: impl Fn() -> bool,
    ) -> Result<Page, FlowError> {
        let until = Instant::now() + query.wait;
        let query = Arc::new(query.clone());
        let mut after = query.after;
        loop {
            let read_at = Instant::now();
            // Subscribed before the look, so that no flow is missed.
            let mut notifier = self.group.notifier.next(self.shard);
            let applied = *self.group.applied.borrow();
            let page = self.read_available(after, &query).await?;
            let waiting = page.flows.is_empty() && page.gap.is_none() && !stop();
            if !waiting || !matches!(timeout_at(until, notifier.next()).await, Ok(true)) {
                return Ok(page);
            }
            // What was looked at in vain is not looked at again, nor what other shards had since;
            // nor does a reader look with every commit where only flows come that it does not want.
            let first = *notifier.borrow();
            after = after.max(before(first.max(applied + 1)));
            sleep_until(until.min(read_at + POLL_INTERVAL)).await;
        }
    }

    /// What is there now. It takes a thread only if the shard has anything after the cursor.
    async fn read_available(&self, after: u64, query: &Arc<FlowQuery>) -> Result<Page, FlowError> {
        if self.start(after)? > self.group.notifier.last(self.shard) {
            let (flows, gap) = (Vec::new(), None);
            return Ok(Page { flows, gap });
        }
        let (reader, asked) = (self.clone(), query.clone());
        let read = move || reader.read(after, asked.limit, |record| asked.matches(record));
        let page = blocking(read).await;
        page.map_err(|error| FlowError::Storage(error.to_string()))?
    }
}

/// How far a log was looked through for what is too old to be kept.
#[derive(Debug, Default)]
pub struct ExpiryScan {
    next: u64,
    /// Of the entries since the last old one that were passed over because their time had not come:
    /// the first index, and the earliest time.
    ahead: Option<(u64, UnixMs)>,
}

impl ExpiryScan {
    /// The end of what a log begins with that was decided before `time`, if more of it is found:
    /// below `to`, and as far as one look goes; the next goes on from there. Clocks may have been
    /// wrong for a while. So nothing is old that anything young comes before, and what is later
    /// than `now` says nothing until then, and what is earlier than any data, nothing. Nor does
    /// what cannot be read: it would be kept for ever, and all that follows it.
    pub fn scan(&mut self, log: &GroupLog, time: UnixMs, now: UnixMs, to: u64) -> Option<u64> {
        let mut end = None;
        if let Some((first, _)) = self.ahead.take_if(|(_, earliest)| *earliest <= now) {
            self.next = first;
        }
        // Most often the first entry is young.
        let mut bytes_max = SCAN_BYTES_MIN;
        for run in log.runs().into_iter().take_while(|run| run.start < to) {
            self.next = self.next.max(run.start);
            while self.next < run.end.min(to) {
                if bytes_max > SCAN_BYTES_MAX {
                    return end;
                }
                let many = log.read(self.next, run.end.min(to), bytes_max);
                bytes_max *= 4;
                let values = match many.or_else(|_| log.read(self.next, self.next + 1, 1)) {
                    Ok(values) => values,
                    Err(error) => {
                        tracing::warn!(index = self.next, %error, "cannot read a log entry; the retention scan skips it");
                        self.next += 1;
                        return end;
                    }
                };
                for value in values {
                    match decided_at(self.next, &value) {
                        Ok(Some(at)) if at < EARLIEST => {}
                        Ok(Some(at)) if at < time => {
                            (end, self.ahead) = (Some(self.next + 1), None);
                        }
                        Ok(Some(at)) if at <= now => return end,
                        Ok(Some(at)) => {
                            let (_, earliest) = self.ahead.get_or_insert((self.next, at));
                            *earliest = at.min(*earliest);
                        }
                        _ => {}
                    }
                    self.next += 1;
                }
            }
        }
        end
    }
}

/// When the batch in an entry was decided, if it holds one.
fn decided_at(index: u64, value: &Bytes) -> io::Result<Option<UnixMs>> {
    let Some(bytes) = batch_in(index, value)? else {
        return Ok(None);
    };
    let batch = Batch::decode(&bytes);
    let batch = batch.map_err(|error| io::Error::other(format!("log entry {index}: {error}")))?;
    let mut records = batch.parts.iter().flat_map(|part| &part.records);
    Ok(records.next().map(Record::at))
}

/// What one batch holds of a shard, as flows.
pub fn flows_of(shard: ShardId, index: u64, records: Vec<Record>) -> impl Iterator<Item = Flow> {
    let records: Vec<Record> = records.into_iter().flat_map(Record::told).collect();
    let last = records.len().saturating_sub(1) as u64;
    records.into_iter().zip(0..).map(move |(record, position)| {
        let position = if position == last { LAST } else { position };
        Flow {
            cursor: index << POSITION_BITS | position,
            shard,
            index,
            record,
        }
    })
}

#[cfg(test)]
#[path = "reader_tests.rs"]
mod tests;
