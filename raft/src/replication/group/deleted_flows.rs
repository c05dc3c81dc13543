//! Summarizes the log entries that retention has deleted. For each shard, the summary records the
//! last deleted entry that had flows of that shard.
//!
//! All shards share one log. So the reader of an idle shard keeps an old cursor while the log
//! grows, and the entries after that cursor are eventually deleted. This summary shows whether the
//! reader has missed any flow of its shard.
//!
//! Invariant: an entry with unknown contents is assumed to hold flows of every shard. So if the
//! summary's file is lost, damaged or outdated, a reader may be rejected, but never misses a flow.

use std::fs;
use std::io;

use qiang_engine::routing::SHARDS;
use qiang_engine::{ChangeSet, ShardId};
use qiang_storage::{GroupLog, Store};

use crate::replication::clock::steady_time::replace_file;
use crate::replication::log::types::change_set_in;

/// The file in the data directory. It has one line of space-separated fields: the format, the
/// history id, `end`, `last`, and a checksum of the preceding text.
const FILE: &str = "deleted-flows";
const FORMAT: &str = "1";

/// Bytes of entries read at once.
const READ_BYTES: usize = 1 << 20;

/// A summary of the deleted prefix of the sales log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeletedFlows {
    /// The id of the change feed (its history id) that the summary belongs to.
    history: String,
    /// The summary covers the entries before this index.
    end: u64,
    /// For each shard, the last covered entry that may have held flows of that shard.
    last: [u64; SHARDS as usize],
}

impl DeletedFlows {
    /// Loads the stored summary. Returns an empty summary if the stored one has a different history
    /// id.
    pub fn load(store: &Store) -> Self {
        let text = fs::read_to_string(store.dir().join(FILE)).unwrap_or_default();
        let mut summary = Self::parse(&text).unwrap_or_default();
        summary.reset_unless_history(store.identity().history());
        summary
    }

    /// Writes the summary to its file.
    pub fn save(&self, store: &Store) -> io::Result<()> {
        replace_file(store.dir(), FILE, self.text())
    }

    /// Clears the summary unless it belongs to `history`.
    pub fn reset_unless_history(&mut self, history: &str) {
        if self.history != history {
            *self = DeletedFlows { history: history.to_owned(), ..Self::default() };
        }
    }

    /// All entries before this index are deleted, or about to be.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Whether the shard is known to have had no flows in the entries `from..to`.
    pub fn had_no_flows(&self, shard: ShardId, from: u64, to: u64) -> bool {
        self.last[usize::from(shard.0)] < from && to <= self.end
    }

    /// Adds the entries before `end`, which are about to be deleted. Blocks on the disk.
    pub fn scan(&mut self, log: &GroupLog, end: u64, is_skipped: impl Fn(u64) -> bool) {
        // The shards once used several logs, which were then merged. Do not read entries from
        // before the merge, because those entries number their shards differently.
        let joined = log.joined_up_to().map_or(0, |joined| joined + 1);
        self.skip_unread(log.first_index().unwrap_or(end).max(joined).min(end));

        while self.end < end {
            let values = log.read(self.end, end, READ_BYTES).unwrap_or_default();
            if values.is_empty() {
                return self.skip_unread(end);
            }

            for value in values {
                let Ok(change_set) = change_set_in(self.end, &value) else {
                    return self.skip_unread(end);
                };

                if let Some(change_set) = change_set
                    && !is_skipped(self.end)
                {
                    for shard_index in ChangeSet::shard_indexes_in(&change_set) {
                        if let Some(last) = self.last.get_mut(shard_index.index()) {
                            *last = self.end;
                        }
                    }
                }

                self.end += 1;
            }
        }
    }

    fn skip_unread(&mut self, end: u64) {
        if end > self.end {
            self.last.fill(end - 1);
            self.end = end;
        }
    }

    fn text(&self) -> String {
        let last = self.last.map(|last| last.to_string()).join(" ");
        let words = format!("{FORMAT} {} {} {last}", self.history, self.end);
        format!("{words} {:08x}\n", crc32c::crc32c(words.as_bytes()))
    }

    fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ').skip(1);
        let mut summary = DeletedFlows {
            history: words.next()?.to_owned(),
            end: words.next()?.parse().ok()?,
            ..Self::default()
        };
        for last in &mut summary.last {
            *last = words.next()?.parse().ok()?;
        }

        // Encoding it again verifies the format and the checksum.
        (summary.text() == text).then_some(summary)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = include_str!("deleted_flows_v1.golden");

    #[test]
    fn the_file_round_trips_and_a_damaged_one_is_rejected() {
        let mut known = DeletedFlows::default();
        known.reset_unless_history("93f7");
        known.end = 900;
        known.last[3] = 417;
        assert_eq!(DeletedFlows::parse(GOLDEN), Some(known.clone()));
        assert_eq!(known.text(), GOLDEN);
        assert_eq!(DeletedFlows::parse(&GOLDEN.replace("417", "416")), None);
        assert_eq!(DeletedFlows::parse(&GOLDEN[..20]), None);
        assert!(known.had_no_flows(ShardId(3), 418, 900));
        known.reset_unless_history("another");
        assert!(!known.had_no_flows(ShardId(3), 418, 900));
    }
}
