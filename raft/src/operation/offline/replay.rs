//! Replays the flows of the shards that share a log, and compares the result with the newest
//! snapshot.
//!
//! The log is read once for all these shards. At the snapshot's index, the replayed state must
//! equal the snapshot. If it does, the final states are equal too. If a shard differs at that
//! index, both versions of the shard are replayed to the end, so that the final difference can be
//! reported.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use qiang_engine::executor::SingleThread;
use qiang_engine::replica::{Applied, Head};
use qiang_engine::routing::SHARDS;
use qiang_engine::{ChangeSet, FlowRecord, Replica, Shard, ShardId, ShardIndex};
use qiang_storage::{GroupId, SnapshotReader};

use super::entries::{EntryReader, Missing};
use super::{Offline, OfflineError, replay_error};
use crate::base::runtime::random_u64;
use crate::replication::legacy::old_logs::LegacyShardLog;
use crate::replication::log::group_id::SALES_GROUP;
use crate::replication::log::types::change_set_in;
use crate::replication::snapshot::in_file;

/// Above this snapshot size, only [`FEW_SHARDS`] shards are replayed at a time. Verifying a large
/// data set should need little more memory than the node that serves it.
const LARGE_SNAPSHOT_BYTES: u64 = 1 << 30;
const FEW_SHARDS: usize = 4;

/// Each shard lists its changed promotions for the read view. A replay does not need these lists,
/// and clears them at this interval of entries.
const ENTRIES_PER_CLEANUP: u64 = 1024;

/// The input from which a state is computed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplaySource {
    /// Replay all flows, and compare the newest snapshot with the result.
    Flows,
    /// Replay all flows, and ignore snapshots.
    FlowsWithoutSnapshots,
    /// Like [`ReplaySource::Flows`] if all flows exist. Otherwise start from the newest snapshot.
    BestAvailable,
    /// Start from the newest snapshot, even if older flows exist.
    Snapshot,
}

/// Shards that are replayed in one pass: the log's number, and their indexes in that log.
pub type ShardRange = (u16, Range<usize>);

/// The result of replaying a [`ShardRange`].
#[derive(Debug)]
pub struct Replayed {
    pub shards: Vec<Rebuilt>,
    /// Whether the replay started at the very first flow.
    pub is_whole: bool,
    /// Log indexes of skipped change sets, ascending.
    pub skipped_entries: Vec<u64>,
    /// The first replayed log index.
    pub first_index: u64,
    /// The last replayed log index.
    pub last_index: u64,
    /// The number of replayed entries.
    pub entries: u64,
    /// The index of the snapshot that was used. A full replay is compared with the snapshot, and a
    /// partial replay starts from it.
    pub snapshot_index: Option<u64>,
    /// The missing ranges. The replay stopped at the first one.
    pub missing: Vec<Missing>,
    /// The number of entries that exist after the first missing range.
    pub left_out: u64,
}

impl Replayed {
    /// Whether the newest snapshot was compared with the replayed flows.
    pub fn is_compared(&self) -> bool {
        self.is_whole && self.snapshot_index.is_some()
    }

    /// The index of the snapshot from which the replay started, if it started from one.
    pub fn starting_snapshot(&self) -> Option<u64> {
        if self.is_whole { None } else { self.snapshot_index }
    }
}

/// The replayed state of one shard.
#[derive(Debug)]
pub struct Rebuilt {
    pub id: ShardId,
    /// The state computed from its flows.
    pub state: Shard,
    /// The state computed from the newest snapshot, if it differs.
    pub counted: Option<Shard>,
}

impl Offline {
    /// All shards, divided into sets that are replayed together.
    pub fn parts(&self) -> Result<Vec<ShardRange>, OfflineError> {
        if self.store.identity().old_logs.is_some() {
            // Replay each shard separately, because each has its own position in a legacy log.
            let alone = |shard_index| (SALES_GROUP.0, shard_index..shard_index + 1);
            return Ok((0..usize::from(SHARDS)).map(alone).collect());
        }

        let mut parts = Vec::new();
        for log in 0..self.log_layout.logs() {
            let newest = self
                .store
                .snapshots(GroupId(log))
                .list()
                .map_err(|error| replay_error(log, error))?
                .pop();
            let is_large = newest.is_some_and(|newest| newest.bytes > LARGE_SNAPSHOT_BYTES);
            let shard_count = self.log_layout.shards_per_log();
            let at_once = if is_large { FEW_SHARDS } else { shard_count };

            let part = |first: usize| (log, first..shard_count.min(first + at_once));
            parts.extend((0..shard_count).step_by(at_once).map(part));
        }
        Ok(parts)
    }

    /// The first shard in `shard_indexes` and its legacy log, if it has one. In a directory with
    /// legacy logs, every range holds only one shard.
    pub(super) fn legacy_log_of(
        &self,
        log: u16,
        shard_indexes: &Range<usize>,
    ) -> Result<Option<(ShardId, LegacyShardLog)>, OfflineError> {
        let shard = self.log_layout.shard_at(log, ShardIndex::from_index(shard_indexes.start));
        Ok(self.legacy_log(shard)?.map(|old| (shard, old)))
    }

    /// Replays the flows of a set of shards, and calls `each` for every available flow, in commit
    /// order.
    pub fn replay(
        &self,
        (log, shard_indexes): ShardRange,
        from: ReplaySource,
        mut each: impl FnMut(ShardId, &FlowRecord),
    ) -> Result<Replayed, OfflineError> {
        let newest = match from {
            ReplaySource::FlowsWithoutSnapshots => None,
            _ => self.newest_snapshot(log)?,
        };
        let snapshot_index = newest.as_ref().map(SnapshotReader::index);
        let first_index = self.first_index(log)?;
        let range = (log, shard_indexes.clone());
        let is_whole = self.is_whole(&range)?;

        let (mut replay, mut comparison) = match newest {
            newest if is_whole && from != ReplaySource::Snapshot => {
                let replay = self.replay_from_start(&range, first_index, &mut each)?;
                let is_thorough = from == ReplaySource::Flows;
                let compare = |snapshot| Comparison::new(snapshot, &shard_indexes, is_thorough);
                (replay, newest.map(compare))
            }

            Some(mut newest)
                if matches!(from, ReplaySource::BestAvailable | ReplaySource::Snapshot) =>
            {
                let replica = load(&mut newest, shard_indexes.clone())
                    .map_err(|error| replay_error(log, error))?;
                (Replay::new(replica, newest.index() + 1), None)
            }

            _ => {
                let old = self.legacy_log_of(log, &shard_indexes)?.map(|(_, old)| old);
                let shard = |shard_index| {
                    self.log_layout.shard_at(log, ShardIndex::from_index(shard_index))
                };
                return Err(OfflineError::Forgotten {
                    shards: shard_indexes.clone().map(shard).collect(),
                    first_index: self.whole_from(log, old.as_ref())?,
                });
            }
        };

        let mut entries = self.entries(log, snapshot_index)?;
        if from == ReplaySource::Snapshot {
            entries = entries.after(replay.last_index);
        }
        let left_out =
            self.replay_entries(log, &mut entries, &mut replay, comparison.as_mut(), &mut each)?;

        let is_compared = comparison.as_ref().is_none_or(Comparison::is_done);
        let mut counted = comparison.map_or_default(|comparison| comparison.differing);
        let rebuilt = |(shard_index, state): (usize, Shard)| Rebuilt {
            id: self.log_layout.shard_at(log, ShardIndex::from_index(shard_index)),
            state,
            counted: counted.remove(&shard_index).and_then(|replica| replica.into_shards().next()),
        };
        Ok(Replayed {
            skipped_entries: std::mem::take(&mut replay.replica.skipped_entries),
            shards: shard_indexes.zip(replay.replica.into_shards()).map(rebuilt).collect(),
            is_whole: is_whole && from != ReplaySource::Snapshot,
            first_index: replay.first_index,
            last_index: replay.last_index,
            entries: replay.entries,
            snapshot_index: if is_compared { snapshot_index } else { None },
            missing: entries.missing(),
            left_out,
        })
    }

    /// Starts a replay from empty shards, and replays their legacy log if they have one. Otherwise
    /// the replay begins at `first_index`.
    fn replay_from_start(
        &self,
        (log, shard_indexes): &ShardRange,
        first_index: u64,
        each: impl FnMut(ShardId, &FlowRecord),
    ) -> Result<Replay, OfflineError> {
        let empty_replica = Replica::new(self.log_layout.shards_per_log(), random_u64())
            .shard_range(shard_indexes.clone());
        match self.legacy_log_of(*log, shard_indexes)? {
            Some((shard, old)) => replay_legacy(&old, shard, empty_replica, each),
            None => Ok(Replay::new(empty_replica, first_index)),
        }
    }

    /// Applies `entries` up to the first missing one, and compares the snapshot on reaching its
    /// index. Returns the number of entries that exist after the first missing one.
    fn replay_entries(
        &self,
        log: u16,
        entries: &mut EntryReader,
        replay: &mut Replay,
        mut comparison: Option<&mut Comparison>,
        mut each: impl FnMut(ShardId, &FlowRecord),
    ) -> Result<u64, OfflineError> {
        let to_error = |error: io::Error| replay_error(log, error);
        let mut left_out = 0;
        while let Some((index, value)) = entries.next()? {
            if entries.has_missing() {
                left_out += 1;
                continue;
            }

            if let Some(comparison) = &mut comparison {
                comparison.compare_at(replay.last_index, &mut replay.replica).map_err(to_error)?;
            }

            let change_set = change_set_in(index, &value).and_then(|bytes| {
                let decode = |bytes: bytes::Bytes| replay.replica.decode(&bytes);
                bytes.map(decode).transpose().map_err(io::Error::other)
            });
            let change_set = match change_set {
                Ok(change_set) => change_set,
                Err(error) => {
                    entries.record_undecodable(index, &error.to_string())?;
                    continue;
                }
            };

            let is_effective = replay.entry(index, change_set.as_ref()).map_err(to_error)?;
            let Some(change_set) = change_set else {
                continue;
            };

            if let Some(comparison) = &mut comparison {
                comparison.advance(index, &change_set).map_err(to_error)?;
            }
            if is_effective {
                change_set.records().for_each(|(shard_index, record)| {
                    each(self.log_layout.shard_at(log, shard_index), record);
                });
            }
        }

        // The snapshot may be at the last entry.
        if let Some(comparison) = comparison {
            comparison.compare_at(replay.last_index, &mut replay.replica).map_err(to_error)?;
        }
        Ok(left_out)
    }
}

/// Replays a shard's legacy log, and moves the resulting state into `next`, a replica of only that
/// shard. The returned `Replay` is ready to continue in the current log.
fn replay_legacy(
    old: &LegacyShardLog,
    shard: ShardId,
    mut next: Replica,
    mut each: impl FnMut(ShardId, &FlowRecord),
) -> Result<Replay, OfflineError> {
    let to_error = |error: io::Error| replay_error(old.log.group().0, error);

    let shard_index = old.shard_index.index();
    let empty_replica = Replica::new(old.shards, random_u64());
    let mut replay = Replay::new(empty_replica.shard_range(shard_index..shard_index + 1), 0);
    let mut entries = EntryReader::new(old.log.clone(), vec![shard], Some(old.last_index), true);

    while let Some((index, value)) = entries.next()? {
        if entries.has_missing() {
            break;
        }

        let change_set = change_set_in(index, &value)
            .map_err(to_error)?
            .map(|bytes| replay.replica.decode(&bytes))
            .transpose()
            .map_err(|error| to_error(io::Error::other(error)))?;

        let is_effective = replay.entry(index, change_set.as_ref()).map_err(to_error)?;
        if let Some(change_set) = change_set
            && is_effective
        {
            change_set.records().for_each(|(_, record)| each(shard, record));
        }
    }

    // The current log continues from the end of this one, so nothing may be missing.
    if let Some(missing) = entries.missing().into_iter().next() {
        return Err(OfflineError::Missing(missing));
    }

    for (into, shard) in next.shards_mut().zip(replay.replica.into_shards()) {
        *into = shard;
    }
    Ok(Replay { entries: replay.entries, ..Replay::new(next, old.next_index) })
}

/// A state and the progress of its replay.
struct Replay {
    replica: Replica,
    first_index: u64,
    last_index: u64,
    entries: u64,
}

impl Replay {
    fn new(replica: Replica, first_index: u64) -> Self {
        Replay { replica, first_index, last_index: first_index.saturating_sub(1), entries: 0 }
    }

    /// Applies the next entry, unless the state already includes it. Returns whether its change set
    /// took effect.
    fn entry(&mut self, index: u64, change_set: Option<&ChangeSet>) -> io::Result<bool> {
        if index < self.first_index {
            return Ok(self.replica.skipped_entries.binary_search(&index).is_err());
        }

        let applied = change_set
            .map(|change_set| self.replica.apply_change_set(index, change_set))
            .transpose()
            .map_err(|error| io::Error::other(format!("log entry {index}: {error}")))?;

        self.last_index = index;
        self.entries += 1;
        if self.entries.is_multiple_of(ENTRIES_PER_CLEANUP) {
            self.replica.clear_dirty();
        }
        Ok(applied != Some(Applied::Skipped))
    }
}

/// Compares the newest snapshot with a replay of all flows.
struct Comparison {
    /// `None` once it has been compared.
    snapshot: Option<SnapshotReader>,
    shard_indexes: Range<usize>,
    /// Whether to compare the full state, and not only counters and digests.
    is_thorough: bool,
    /// The snapshot's version of each shard that differs from the replay, by shard index.
    differing: BTreeMap<usize, Replica>,
}

impl Comparison {
    fn new(snapshot: SnapshotReader, shard_indexes: &Range<usize>, is_thorough: bool) -> Self {
        Comparison {
            snapshot: Some(snapshot),
            shard_indexes: shard_indexes.clone(),
            is_thorough,
            differing: BTreeMap::new(),
        }
    }

    fn is_done(&self) -> bool {
        self.snapshot.is_none()
    }

    /// If the snapshot is at `index`, compares it with `state`.
    fn compare_at(&mut self, index: u64, state: &mut Replica) -> io::Result<()> {
        let Some(mut snapshot) = self.snapshot.take_if(|snapshot| snapshot.index() == index) else {
            return Ok(());
        };

        state.clear_dirty();
        let head = head_before(&mut snapshot, self.shard_indexes.start)?;
        for (shard_index, shard) in self.shard_indexes.clone().zip(state.shards()) {
            let saved = load_shard_range(&head, shard_index..shard_index + 1, &mut snapshot)?;
            let other = saved.shard(ShardIndex::from_index(shard_index));
            let is_same = other.digest() == shard.digest()
                && other.has_same_promotions(shard)
                && (!self.is_thorough || other.matches_replay(shard));
            if !is_same {
                self.differing.insert(shard_index, saved);
            }
        }

        Ok(())
    }

    fn advance(&mut self, index: u64, change_set: &ChangeSet) -> io::Result<()> {
        for replica in self.differing.values_mut() {
            replica.apply_change_set(index, change_set).map_err(|error| {
                io::Error::other(format!("log entry {index}, after the newest snapshot: {error}"))
            })?;
        }
        Ok(())
    }
}

/// Loads the state of the shards with these indexes.
fn load(snapshot: &mut SnapshotReader, shard_indexes: Range<usize>) -> io::Result<Replica> {
    let head = head_before(snapshot, shard_indexes.start)?;
    load_shard_range(&head, shard_indexes, snapshot)
}

/// Reads the head of a snapshot and skips the shards before the given index.
fn head_before(snapshot: &mut SnapshotReader, shard_index: usize) -> io::Result<Head> {
    let head = Head::read(snapshot).map_err(|error| in_file(snapshot, &error))?;
    for before in 0..shard_index {
        load_shard_range(&head, before..before + 1, snapshot)?;
    }
    Ok(head)
}

fn load_shard_range(
    head: &Head,
    shard_indexes: Range<usize>,
    snapshot: &mut SnapshotReader,
) -> io::Result<Replica> {
    Replica::load_shard_range(head, shard_indexes, snapshot, random_u64(), &SingleThread)
        .map_err(|error| in_file(snapshot, &error))
}
