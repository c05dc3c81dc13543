//! Reads the committed entries of a stopped node's log once, in order, and reports missing ones.

use std::fmt;
use std::ops::RangeInclusive;
use std::vec;

use bytes::Bytes;
use qiang_engine::ShardId;
use qiang_storage::{GroupLog, ReadError};

use super::OfflineError;
use crate::replication::flows::cursor::{FIRST_ENTRY, cursors_of};

/// Bytes of entries read at once.
const READ_BYTES: usize = 4 << 20;

/// How many entries are read one by one after a bulk read has hit damage.
const SINGLE_READS: u64 = 256;

/// A range of missing log entries, and therefore of missing flows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Missing {
    /// The shards that share the log.
    pub shards: Vec<ShardId>,
    /// The first missing index.
    pub first: u64,
    /// The last missing index. `None` if the end of the log is lost, so that the number is unknown.
    pub last: Option<u64>,
    pub why: MissingReason,
}

/// Why entries are missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MissingReason {
    /// They are damaged on disk. Holds the error of the first one.
    Damaged(String),
    /// A snapshot replaced them after this node had been offline.
    ReplacedBySnapshot,
    /// The end of the log is lost.
    EndLost,
}

impl Missing {
    /// The first and, if known, the last cursor of the missing entries.
    pub fn cursors(&self) -> (u64, Option<u64>) {
        let last = self.last.map(|last| *cursors_of(last).end());
        (*cursors_of(self.first).start(), last)
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shards = list(&self.shards);
        let first = self.first;
        match (self.last, self.cursors()) {
            (Some(last), (first_cursor, Some(last_cursor))) => write!(
                f,
                "shards {shards}: {} log entries are missing, {first} to {last}, and with them all flows with cursors from {first_cursor} to {last_cursor}: ",
                last - first + 1
            ),
            (_, (first_cursor, _)) => write!(
                f,
                "shards {shards}: all log entries from {first} on are missing, and with them all flows with cursors from {first_cursor} on: "
            ),
        }?;

        match &self.why {
            MissingReason::Damaged(detail) => write!(f, "damaged: {detail}"),
            MissingReason::ReplacedBySnapshot => {
                f.write_str("a snapshot replaced them after this node had been offline: read them from another node")
            }
            MissingReason::EndLost => f.write_str("the end of the log is lost"),
        }
    }
}

/// Formats shard numbers for a message.
pub(super) fn list(shards: &[ShardId]) -> String {
    let shards: Vec<String> = shards.iter().map(ToString::to_string).collect();
    shards.join(", ")
}

/// Reads a log's entries from the first to the last that is committed.
pub(super) struct EntryReader {
    log: GroupLog,
    shards: Vec<ShardId>,
    next: u64,
    /// The end index, exclusive.
    end: u64,
    read: vec::IntoIter<Bytes>,
    /// Entries before this index are read one by one.
    single_reads_until: u64,
    /// The missing ranges so far. `None` if a missing entry is an error.
    missing: Option<Vec<Missing>>,
    /// Whether the log has lost entries after its last one.
    is_end_lost: bool,
}

impl EntryReader {
    /// Reads the log of these shards up to `last`, inclusive. A missing entry is an error, unless
    /// `is_passed_over` is set.
    pub fn new(
        log: GroupLog,
        shards: Vec<ShardId>,
        last: Option<u64>,
        is_passed_over: bool,
    ) -> Self {
        EntryReader {
            next: log.first_index().unwrap_or(0),
            end: match last {
                Some(last) if log.first_index().is_some() => last + 1,
                _ => 0,
            },
            log,
            shards,
            read: Vec::new().into_iter(),
            single_reads_until: 0,
            missing: is_passed_over.then(Vec::new),
            is_end_lost: false,
        }
    }

    /// Marks the end of the log as lost.
    pub fn without_end(mut self) -> Self {
        self.is_end_lost = true;
        self
    }

    /// Skips the entries up to and including `index`.
    pub fn after(mut self, index: u64) -> Self {
        self.next = self.next.max(index + 1);
        self
    }

    /// The next entry and its index.
    pub fn next(&mut self) -> Result<Option<(u64, Bytes)>, OfflineError> {
        loop {
            let index = self.next;
            if let Some(value) = self.read.next() {
                self.next += 1;
                return Ok(Some((index, value)));
            }

            if index >= self.end {
                return Ok(None);
            }

            if index < self.single_reads_until {
                self.next += 1;
                match self.log.read_one(index) {
                    Ok(value) => return Ok(Some((index, value))),
                    Err(error) => self.record_missing(index..=index, Err(error))?,
                }
                continue;
            }

            match self.log.read(index, self.end, READ_BYTES) {
                Ok(values) if values.is_empty() => {
                    let next_run = self.log.runs().into_iter().find(|run| run.start > index);
                    self.next = next_run.map_or(self.end, |run| run.start.min(self.end));
                    self.record_missing(index..=self.next - 1, Ok(()))?;
                }
                Ok(values) => self.read = values.into_iter(),
                Err(error) if self.missing.is_none() => return Err(error.into()),

                // The error does not show which entries are readable, so read them one by one.
                Err(_) => {
                    let run = self.log.runs().into_iter().find(|run| run.contains(&index));
                    let run_end = run.map_or(index + 1, |run| run.end);
                    self.single_reads_until = run_end.min(index + SINGLE_READS).min(self.end);
                }
            }
        }
    }

    /// Records that an entry could be read but not decoded.
    pub fn record_undecodable(&mut self, index: u64, error: &str) -> Result<(), OfflineError> {
        let detail = error.to_owned();
        self.record(index..=index, MissingReason::Damaged(detail))
    }

    /// Whether any entry was missing so far.
    pub fn has_missing(&self) -> bool {
        self.missing.as_ref().is_some_and(|missing| !missing.is_empty())
    }

    /// All missing ranges. Call it after reading to the end.
    pub fn missing(self) -> Vec<Missing> {
        let mut missing = self.missing.unwrap_or_default();
        if self.is_end_lost {
            missing.push(Missing {
                shards: self.shards,
                first: self.next.max(FIRST_ENTRY),
                last: None,
                why: MissingReason::EndLost,
            });
        }
        missing
    }

    fn record_missing(
        &mut self,
        entries: RangeInclusive<u64>,
        read: Result<(), ReadError>,
    ) -> Result<(), OfflineError> {
        let why = match read {
            Ok(()) => MissingReason::ReplacedBySnapshot,
            Err(ReadError::Corrupt { detail, .. }) => MissingReason::Damaged(detail),
            Err(error) => return Err(error.into()),
        };
        self.record(entries, why)
    }

    fn record(
        &mut self,
        entries: RangeInclusive<u64>,
        why: MissingReason,
    ) -> Result<(), OfflineError> {
        let shards = self.shards.clone();
        let missing = Missing { shards, first: *entries.start(), last: Some(*entries.end()), why };

        let Some(ranges) = &mut self.missing else {
            return Err(OfflineError::Missing(missing));
        };

        // Adjacent damaged entries are reported as one range.
        match ranges.last_mut() {
            Some(last)
                if last.last.map(|last| last + 1) == Some(missing.first)
                    && matches!(
                        (&last.why, &missing.why),
                        (MissingReason::Damaged(_), MissingReason::Damaged(_))
                    ) =>
            {
                last.last = missing.last;
            }
            _ => ranges.push(missing),
        }
        Ok(())
    }
}
