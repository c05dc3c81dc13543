//! Finds the log entries that are past retention.
//!
//! Invariant: one scan reads a bounded amount.

use std::io;

use bytes::Bytes;
use qiang_engine::{ChangeSet, FlowRecord, UnixMs};
use qiang_storage::GroupLog;

use crate::replication::clock::steady_time::EARLIEST;
use crate::replication::log::types::change_set_in;

/// The sizes in bytes of the first and the largest read in a scan for expired entries. Each read is
/// four times the size of the previous one. So one scan reads at most 4/3 of `SCAN_BYTES_MAX`.
const SCAN_BYTES_MIN: usize = 1 << 16;
const SCAN_BYTES_MAX: usize = 16 << 20;

/// The progress of the scan for entries that are past retention.
#[derive(Debug, Default)]
pub struct ExpiryScan {
    next: u64,
    /// The scan skips entries whose timestamps are in the future, and revisits them later. This
    /// holds the first index and the earliest timestamp of those entries. It is cleared when a
    /// later entry is found to be expired.
    ahead: Option<(u64, UnixMs)>,
}

impl ExpiryScan {
    /// Scans for the prefix of the log that was decided before `time`. Returns the prefix's new end
    /// if it has grown. One call reads a limited number of bytes, and only entries before the index
    /// `to`. The next call continues from there.
    ///
    /// Clocks may have been wrong for a while, so these rules apply:
    /// - An entry that follows an unexpired entry is not expired.
    /// - A timestamp after `now` is ignored until that time has come.
    /// - A timestamp before [`EARLIEST`] is ignored.
    /// - An unreadable entry is ignored. Otherwise it and all later entries would be kept for ever.
    pub fn scan(&mut self, log: &GroupLog, time: UnixMs, now: UnixMs, to: u64) -> Option<u64> {
        let mut end = None;
        if let Some((first, _)) = self.ahead.take_if(|(_, earliest)| *earliest <= now) {
            self.next = first;
        }

        // Start small: usually the first entry has not expired.
        let mut bytes_max = SCAN_BYTES_MIN;
        for run in log.runs().into_iter().take_while(|run| run.start < to) {
            self.next = self.next.max(run.start);
            while self.next < run.end.min(to) {
                if bytes_max > SCAN_BYTES_MAX {
                    return end;
                }

                let batch = log.read(self.next, run.end.min(to), bytes_max);
                bytes_max *= 4;

                // If the batch cannot be read, its first entry may still be readable.
                let values = match batch.or_else(|_| log.read(self.next, self.next + 1, 1)) {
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
                            end = Some(self.next + 1);
                            self.ahead = None;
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

/// The decision time of the change set in an entry. `None` if the entry holds no change set.
fn decided_at(index: u64, value: &Bytes) -> io::Result<Option<UnixMs>> {
    let Some(bytes) = change_set_in(index, value)? else {
        return Ok(None);
    };
    let change_set = ChangeSet::decode(&bytes)
        .map_err(|error| io::Error::other(format!("log entry {index}: {error}")))?;

    let mut records = change_set.sections.iter().flat_map(|section| &section.records);
    Ok(records.next().map(FlowRecord::at))
}
