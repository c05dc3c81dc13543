//! Read-only access to a stopped node's data directory, for `qiang flows verify`, `export` and
//! `rebuild`.
//!
//! Invariant: missing data causes an error, and the error names what is missing. The exception is a
//! directory opened with [`open_damaged`]: reading continues past the damage, and the missing
//! ranges are reported.

mod entries;
mod replay;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use qiang_engine::erasure::{ERASED_PINS_SHARD, ErasedPins};
use qiang_engine::replica::Head;
use qiang_engine::routing::{LogLayout, SHARDS};
use qiang_engine::{ChangeSet, ChangeSetId, Flow, FlowRecord, ShardId};
use qiang_storage::{GroupId, OpenError, ReadError, SnapshotReader, Store};

use self::entries::{EntryReader, list};
pub use self::entries::{Missing, MissingReason};
pub use self::replay::{Rebuilt, ReplaySource, Replayed, ShardRange};
use crate::base::cluster::desired_state::Cluster;
use crate::base::cluster::state::MetaState;
use crate::replication::flows::cursor::{flows_of, next_entry};
use crate::replication::legacy::old_logs::{LegacyShardLog, log_layout_of};
use crate::replication::log::group_id::{META_GROUP, SALES_GROUP};
use crate::replication::log::types::change_set_in;
use crate::replication::snapshot::in_file;

/// Why a data directory could not be read.
#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    /// It cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error("the logs of {} are only partly merged: start the node to finish the merge", .dir.display())]
    Joining { dir: PathBuf },
    /// A group's log cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The entries or snapshots of a log cannot be replayed.
    #[error("log {log}: {source}")]
    Replay { log: u16, source: io::Error },
    #[error("group meta: {0}")]
    Cluster(io::Error),
    #[error(
        "shards {}: the flows before log index {first_index} have been deleted, so the counters cannot be rebuilt from flows alone: \
         the replay needs an intact snapshot, and no --ignore-snapshots",
        list(.shards)
    )]
    Forgotten {
        shards: Vec<ShardId>,
        /// The first index that is left.
        first_index: u64,
    },
    /// Entries are missing.
    #[error("{0}")]
    Missing(Missing),
}

impl OfflineError {
    /// Whether the error is damage, so that the remaining data may be salvaged.
    pub fn is_damage(&self) -> bool {
        match self {
            OfflineError::Open(OpenError::Corrupt { .. } | OpenError::NoDatabase { .. })
            | OfflineError::Read(_)
            | OfflineError::Replay { .. }
            | OfflineError::Cluster(_) => true,
            OfflineError::Missing(missing) => matches!(missing.why, MissingReason::Damaged(_)),
            _ => false,
        }
    }
}

fn replay_error(
    log: u16,
    error: impl Into<Box<dyn std::error::Error + Send + Sync>>,
) -> OfflineError {
    let source = io::Error::other(error);
    OfflineError::Replay { log, source }
}

/// A data directory opened for reading.
pub struct Offline {
    store: Store,
    log_layout: LogLayout,
    /// The desired state. `None` if it is damaged.
    cluster: Option<Arc<Cluster>>,
    /// Whether the directory was opened with [`open_damaged`].
    is_damaged: bool,
    /// Whether the logs end before the last synced entry.
    is_end_lost: bool,
}

/// Opens a stopped node's data directory. It takes the same lock as a running node.
pub fn open(dir: &Path) -> Result<Offline, OfflineError> {
    let store = Store::open_offline(dir)?;
    let log_layout = log_layout_in(&store)?;
    let cluster = cluster_in(&store).map_err(OfflineError::Cluster)?;
    Ok(Offline { store, log_layout, cluster: Some(cluster), is_damaged: false, is_end_lost: false })
}

/// Opens a possibly damaged directory to salvage its intact data. Also returns the damage found so
/// far.
pub fn open_damaged(dir: &Path) -> Result<(Offline, Vec<String>), OfflineError> {
    let (store, damage) = Store::open_damaged(dir)?;
    let log_layout = log_layout_in(&store)?;

    let cluster = cluster_in(&store);
    let meta_damage = cluster.as_ref().err().map(|error| {
        format!("the meta group's state is damaged ({error}): flows that the node did not know to be committed are left out")
    });

    let is_end_lost = damage.as_ref().is_some_and(|damage| damage.is_end_lost);
    let damage = damage.map(|damage| damage.finding);

    let offline =
        Offline { store, log_layout, cluster: cluster.ok(), is_damaged: true, is_end_lost };
    Ok((offline, damage.into_iter().chain(meta_damage).collect()))
}

/// How the shards are distributed over logs. An old directory may still have several logs.
fn log_layout_in(store: &Store) -> Result<LogLayout, OfflineError> {
    let identity = store.identity();
    if identity.old_logs.is_some_and(|old| !old.is_joined) {
        return Err(OfflineError::Joining { dir: store.dir().to_owned() });
    }
    log_layout_of(usize::from(identity.logs)).map_err(|error| replay_error(SALES_GROUP.0, error))
}

fn cluster_in(store: &Store) -> io::Result<Arc<Cluster>> {
    let log = store.log(META_GROUP).map_err(io::Error::other)?;
    Ok(MetaState::on_disk(&log, &store.snapshots(META_GROUP))?.cluster)
}

/// The result of reading a shard's flows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Read {
    /// Whether flows at the start of the requested range have been deleted.
    pub begins_late: bool,
    /// The missing ranges.
    pub missing: Vec<Missing>,
}

impl Offline {
    /// Calls `take` with every committed flow of a shard after the cursor `after`, in commit order.
    pub fn flows(
        &self,
        shard: ShardId,
        after: u64,
        mut take: impl FnMut(Flow) -> io::Result<()>,
    ) -> Result<Read, OfflineError> {
        let log = self.log_layout.log_of(shard);
        let shard_index = self.log_layout.shard_index_of(shard);
        let to_error = |error: io::Error| replay_error(log, error);

        let old = self.legacy_log(shard)?;
        let mut first_index = self.first_index(log)?;
        let mut missing = Vec::new();
        let mut next = first_index;
        if let Some(old) = &old {
            first_index = self.whole_from(log, Some(old))?;
            next = next.max(old.next_index);
            missing = self.old_flows(old, shard, after, &mut take)?;
        }

        let snapshot = self.newest_snapshot(log)?;
        let snapshot_index = snapshot.as_ref().map(SnapshotReader::index);
        let mut chain = ChangeSetChain::new(next, snapshot).map_err(to_error)?;
        let mut entries = self.entries(log, snapshot_index)?;

        while let Some((index, value)) = entries.next()? {
            chain.advance_to(index);
            let records = change_set_in(index, &value).and_then(|bytes| {
                let Some(bytes) = bytes else {
                    return Ok(Vec::new());
                };
                let (change_set_id, prev_id) = ChangeSet::peek(&bytes).map_err(io::Error::other)?;
                if chain.is_skipped(index, change_set_id, prev_id) || next_entry(after) > index {
                    return Ok(Vec::new());
                }
                ChangeSet::records_of(shard_index, &bytes).map_err(io::Error::other)
            });

            match records {
                Ok(records) => flows_of(shard, index, records)
                    .filter(|flow| flow.cursor > after)
                    .try_for_each(&mut take)
                    .map_err(to_error)?,
                Err(error) => {
                    chain.mark_missing(index);
                    entries.record_undecodable(index, &error.to_string())?;
                }
            }
        }

        missing.extend(entries.missing());
        Ok(Read { begins_late: next_entry(after) < first_index, missing })
    }

    /// The accounts to redact in the flows of this directory. An erasure comes later in the log
    /// than the flows that it applies to. So retention never deletes the erasure before those
    /// flows.
    pub fn erased_pins(&self) -> Result<ErasedPins, OfflineError> {
        let mut erased_pins = ErasedPins::default();
        self.flows(ShardId(ERASED_PINS_SHARD.0.into()), 0, |flow| {
            if let FlowRecord::PinErased(erased) = flow.record {
                erased_pins.set(erased.hash, Some(erased.through));
            }
            Ok(())
        })?;
        Ok(erased_pins)
    }

    /// Like [`Offline::flows`], for the shard's legacy log. Returns the missing ranges.
    fn old_flows(
        &self,
        old: &LegacyShardLog,
        shard: ShardId,
        after: u64,
        mut take: impl FnMut(Flow) -> io::Result<()>,
    ) -> Result<Vec<Missing>, OfflineError> {
        let to_error = |error: io::Error| replay_error(old.log.group().0, error);
        let last = Some(old.last_index);
        let mut entries = EntryReader::new(old.log.clone(), vec![shard], last, self.is_damaged);

        while let Some((index, value)) = entries.next()? {
            if old.is_skipped(index) || next_entry(after) > index {
                continue;
            }

            let records = change_set_in(index, &value).and_then(|bytes| {
                bytes
                    .map(|bytes| ChangeSet::records_of(old.shard_index, &bytes))
                    .transpose()
                    .map_err(io::Error::other)
            });

            match records {
                Ok(records) => flows_of(shard, index, records.unwrap_or_default())
                    .filter(|flow| flow.cursor > after)
                    .try_for_each(&mut take)
                    .map_err(to_error)?,
                Err(error) => entries.record_undecodable(index, &error.to_string())?,
            }
        }

        Ok(entries.missing())
    }

    /// The shard's legacy log, if it has one.
    fn legacy_log(&self, shard: ShardId) -> Result<Option<LegacyShardLog>, OfflineError> {
        LegacyShardLog::of(&self.store, shard).map_err(|error| replay_error(SALES_GROUP.0, error))
    }

    /// All shards.
    pub fn shards(&self) -> impl Iterator<Item = ShardId> {
        (0..SHARDS).map(ShardId)
    }

    /// Whether these shards still have all flows from the very first.
    pub fn is_whole(&self, (log, shard_indexes): &ShardRange) -> Result<bool, OfflineError> {
        let old = self.legacy_log_of(*log, shard_indexes)?;
        Ok(self.whole_from(*log, old.as_ref().map(|(_, old)| old))? <= 1)
    }

    /// The index from which a shard's flows are contiguous. Usually this is the first entry of the
    /// current log. If the shard has a legacy log, and the current log still continues it without a
    /// gap, the index is the first entry of the legacy log.
    fn whole_from(&self, log: u16, old: Option<&LegacyShardLog>) -> Result<u64, OfflineError> {
        let first_index = self.first_index(log)?;
        match old {
            Some(old) if first_index <= old.next_index => self.first_index(old.log.group().0),
            _ => Ok(first_index),
        }
    }

    /// The first entry of a log that retention has not deleted.
    fn first_index(&self, log: u16) -> Result<u64, OfflineError> {
        let entries = self.store.log(GroupId(log))?;
        let floor = entries.floor().map(|(floor, _)| floor + 1);
        match entries.first_index().or(floor) {
            Some(first) => Ok(first),
            // The whole log is lost, including the entries that its snapshot covers.
            None if self.is_end_lost => {
                Ok(self.snapshot_index(log)?.map_or(0, |reached| reached + 1))
            }
            None => Ok(0),
        }
    }

    /// The last index of a log's newest intact snapshot.
    pub fn snapshot_index(&self, log: u16) -> Result<Option<u64>, OfflineError> {
        let newest = self.newest_snapshot(log)?;
        Ok(newest.as_ref().map(SnapshotReader::index))
    }

    /// Whether any intact snapshot of the shards is left.
    pub fn has_snapshot(&self) -> Result<bool, OfflineError> {
        for log in 0..self.log_layout.logs() {
            if self.snapshot_index(log)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether any log entry of the shards is left.
    pub fn has_flows(&self) -> Result<bool, OfflineError> {
        for log in 0..self.log_layout.logs() {
            if self.store.log(GroupId(log))?.first_index().is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// How many entries at the ends of the logs are not known to be committed, and are not read.
    pub fn uncertain_entries(&self) -> Result<u64, OfflineError> {
        let mut count = 0;
        for log in 0..self.log_layout.logs() {
            let last = self.store.log(GroupId(log))?.last_index();
            // Opening a snapshot takes long, and is rarely needed.
            if last > self.last_committed(log, None)? {
                let committed = self.last_committed(log, self.snapshot_index(log)?)?;
                count += last.unwrap_or(0).saturating_sub(committed.unwrap_or(0));
            }
        }
        Ok(count)
    }

    /// The last entry of a log that is known to be committed. Entries that a snapshot covers are
    /// always committed. With a single voter, all entries are committed.
    fn last_committed(&self, log: u16, snapshot: Option<u64>) -> Result<Option<u64>, OfflineError> {
        let entries = self.store.log(GroupId(log))?;
        let mut committed = entries.committed().map(|(index, _)| index).max(snapshot);
        if self.is_end_lost {
            // The snapshot may cover entries that the log has lost.
            committed = committed.min(entries.last_index());
        }

        let voters = self.cluster.as_ref().map(|cluster| cluster.voters().len());
        Ok(match voters {
            Some(0 | 1) => entries.last_index().max(committed),
            _ => committed,
        })
    }

    /// The entries of a log that are known to be committed. Later entries are left out, because the
    /// other nodes may have overwritten them.
    fn entries(&self, log: u16, snapshot: Option<u64>) -> Result<EntryReader, OfflineError> {
        let entries = self.store.log(GroupId(log))?;
        let last = self.last_committed(log, snapshot)?;
        let shards = self.log_layout.shards_of(log).collect();

        let mut entries = EntryReader::new(entries, shards, last, self.is_damaged);
        if self.is_end_lost {
            entries = entries.without_end();
        }

        // Earlier entries belong to the legacy logs.
        let old = self.store.identity().old_logs;
        Ok(entries.after(old.map_or(0, |old| old.last_index())))
    }

    fn newest_snapshot(&self, log: u16) -> Result<Option<SnapshotReader>, OfflineError> {
        self.store.snapshots(GroupId(log)).newest().map_err(|error| replay_error(log, error))
    }
}

/// Identifies skipped change sets from their change set ids, without replaying them.
#[derive(Debug)]
struct ChangeSetChain {
    /// The snapshot lists the skipped change sets up to this index.
    known_through: Option<u64>,
    skipped_entries: Vec<u64>,
    /// The id of the last applied change set. After a missing entry the id is unknown (`None`), and
    /// the next change set is assumed to have been applied.
    last_change_set: Option<ChangeSetId>,
    next: u64,
}

impl ChangeSetChain {
    fn new(first_index: u64, snapshot: Option<SnapshotReader>) -> io::Result<Self> {
        let Some(mut snapshot) = snapshot else {
            return Ok(ChangeSetChain {
                known_through: None,
                skipped_entries: Vec::new(),
                last_change_set: (first_index <= 1).then(ChangeSetId::default),
                next: first_index,
            });
        };

        let head = Head::read(&mut snapshot).map_err(|error| in_file(&snapshot, &error))?;
        Ok(ChangeSetChain {
            known_through: Some(snapshot.index()),
            skipped_entries: head.skipped_entries,
            last_change_set: Some(head.last_change_set),
            next: first_index,
        })
    }

    /// Advances to the entry at `index`. If entries before it are missing, the last applied change
    /// set becomes unknown.
    fn advance_to(&mut self, index: u64) {
        if index > self.next {
            self.mark_missing(index - 1);
        }
        self.next = index + 1;
    }

    /// Records that the change set at `index` is missing.
    fn mark_missing(&mut self, index: u64) {
        if Some(index) > self.known_through {
            self.last_change_set = None;
        }
    }

    fn is_skipped(&mut self, index: u64, change_set_id: ChangeSetId, prev_id: ChangeSetId) -> bool {
        if Some(index) <= self.known_through {
            return self.skipped_entries.binary_search(&index).is_ok();
        }

        let is_skipped = self.last_change_set.is_some_and(|last| last != prev_id);
        if !is_skipped {
            self.last_change_set = Some(change_set_id);
        }
        is_skipped
    }
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftEntry;
    use qiang_storage::{OldLog, OldLogs};

    use super::*;
    use crate::replication::log::log_store::encode_log_id;
    use crate::replication::log::types::{Entry, encode_entry};
    use crate::testing::{empty_store, log_id};

    /// How many shards have all their flows, after two logs that ended at index 2 were merged and
    /// the entries before `forgotten_below` were deleted.
    fn whole_shards(forgotten_below: u64) -> usize {
        let (dir, store) = empty_store();
        let end = OldLog { last_index: 2, skipped_entries: Vec::new() };
        let old_logs = OldLogs { logs: vec![end; 2], is_joined: true };
        store.set_old_logs(old_logs).unwrap();
        for (group, last) in [(SALES_GROUP, 7), (GroupId(1), 2)] {
            let log = store.log(group).unwrap();
            let blanks = (0..=last).map(|index| encode_entry(&Entry::new_blank(log_id(index))));
            log.append(0, blanks.collect(), Box::new(|_| ()));
            log.purge(last, encode_log_id(&log_id(last))).unwrap();
        }
        let log = store.log(SALES_GROUP).unwrap();
        log.delete_below(forgotten_below).unwrap();
        drop((log, store));
        let offline = open(dir.path()).unwrap();
        let parts = offline.parts().unwrap();
        let whole = parts.iter().filter(|part| offline.is_whole(part).unwrap());
        whole.count()
    }

    #[test]
    fn flows_are_complete_only_if_both_the_legacy_and_the_current_log_are() {
        assert_eq!(whole_shards(0), 16);
        assert_eq!(whole_shards(3), 8, "the other log is complete");
        assert_eq!(whole_shards(4), 0);
    }
}
