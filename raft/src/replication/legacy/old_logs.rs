//! Migration from data formats in which the shards were spread over several logs. The cluster must
//! have a single node, which merges the logs when it starts. The node replays each log to its end
//! and writes one snapshot of all shards. The first log then continues from that snapshot. The old
//! entries stay in place for flow readers.
//!
//! Invariant: every step can be interrupted and repeated. Nothing changes until the identity file
//! lists the old logs. From then on, every start continues the merge until the identity file marks
//! it as complete.

use std::io;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use qiang_engine::executor::SingleThread;
use qiang_engine::replica::Head;
use qiang_engine::routing::{LogLayout, SHARDS};
use qiang_engine::{Replica, Shard, ShardId, ShardIndex, codec};
use qiang_storage::{
    GroupId, GroupLog, Identity, OldLog, OldLogs, ReadError, SnapshotReader, Store,
};

use crate::base::cluster::state::MetaState;
use crate::base::options::StartError;
use crate::replication::log::group_id::{META_GROUP, SALES_GROUP};
use crate::replication::log::log_store::{LogStore, encode_log_id};
use crate::replication::log::types::{LogId, StoredMembership};
use crate::replication::snapshot::{self, ReplayState, replay_start};

const NOT_ALONE: &str = "the shards of this cluster are spread over several logs, and it has other nodes: \
    use the previous binary to remove all nodes but one; then start that node with \
    this binary, and add the others again (docs/reference/older-releases.md)";

const NOT_BEGUN: &str = "the shards of this cluster were spread over several logs, and some of them are \
    empty on this node: if nothing was sold on this node yet, start it with an empty data directory; \
    otherwise restore a backup";

/// If a directory has several logs, checks that they can be merged. The check changes nothing, so
/// the older binary can still use the directory if the check fails. Blocks on the disk.
pub fn check(dir: &Path) -> Result<(), StartError> {
    let store = Store::open_offline(dir)?;
    let identity = store.identity();
    if identity.logs == 1 || identity.old_logs.is_some() {
        return Ok(());
    }

    replay_if_alone(&store, &identity).map_err(|error| StartError::Logs(error.to_string()))?;
    Ok(())
}

/// Merges the logs of a single-node cluster, if there are several. Blocks.
pub fn join(store: &Store) -> io::Result<()> {
    let identity = store.identity();
    match identity.old_logs {
        Some(old_logs) if old_logs.is_joined => Ok(()),

        // An earlier merge was interrupted, so resume it.
        Some(old_logs) => {
            let logs = u16::try_from(old_logs.logs.len()).map_err(io::Error::other)?;
            let replayed = if has_all_shards(store)? {
                None
            } else {
                Some(replay_all(store, logs, identity.node_id)?)
            };
            continue_first_log(store, replayed, old_logs)
        }

        None if identity.logs == 1 => Ok(()),
        None => {
            tracing::info!(logs = identity.logs, "merging the logs of the shards into one");
            let replayed = replay_if_alone(store, &identity)?;
            let old_logs = ends_of(&replayed);
            store.set_old_logs(old_logs.clone()).map_err(io::Error::other)?;
            continue_first_log(store, Some(replayed), old_logs)
        }
    }
}

/// For each log that is to be merged: its last index and its skipped entries.
fn ends_of(replayed: &[ReplayedLog]) -> OldLogs {
    let end = |log: &ReplayedLog| OldLog {
        last_index: log.last.map_or(0, |last| last.index),
        skipped_entries: log.replica.skipped_entries.clone(),
    };
    OldLogs { logs: replayed.iter().map(end).collect(), is_joined: false }
}

/// Makes the first log the log of all shards. `replayed` is `None` if the merged snapshot already
/// exists.
fn continue_first_log(
    store: &Store,
    replayed: Option<Vec<ReplayedLog>>,
    old_logs: OldLogs,
) -> io::Result<()> {
    let log = store.log(SALES_GROUP).map_err(io::Error::other)?;
    let end = LogStore::new(log.clone()).last()?.ok_or_else(|| io::Error::other(NOT_BEGUN))?;
    let last = LogId { index: old_logs.last_index(), ..end };

    if let Some(replayed) = replayed {
        write_snapshot(store, replayed, last)?;
        // Verify the new snapshot, because the older snapshots are deleted next.
        if !has_all_shards(store)? {
            let message = "the snapshot of all shards cannot be read back from the disk";
            return Err(io::Error::other(message));
        }
    }

    // The whole log is committed, because this node is the only voter.
    log.save_committed(end.index, encode_log_id(&end));
    log.purge(last.index, encode_log_id(&last)).map_err(io::Error::other)?;
    // This call waits until all earlier writes are durable.
    log.durable_gaps().map_err(io::Error::other)?;

    // Older snapshots contain only some of the shards.
    store.snapshots(SALES_GROUP).keep_newest(1).map_err(io::Error::other)?;

    for (number, end) in (0..).zip(&old_logs.logs).skip(1) {
        let group = GroupId(number);
        store.snapshots(group).clear().map_err(io::Error::other)?;

        // Only flow readers still need this log.
        let log = store.log(group).map_err(io::Error::other)?;
        log.save_committed(end.last_index, Bytes::new());
        log.purge(end.last_index, Bytes::new()).map_err(io::Error::other)?;
        log.durable_gaps().map_err(io::Error::other)?;
    }

    let joined = OldLogs { is_joined: true, ..old_logs };
    store.set_old_logs(joined).map_err(io::Error::other)
}

/// Whether the newest snapshot of the first log contains all shards.
fn has_all_shards(store: &Store) -> io::Result<bool> {
    let newest = store.snapshots(SALES_GROUP).newest_good().map_err(io::Error::other)?;
    let Some(mut newest) = newest else {
        return Ok(false);
    };

    let head = Head::read(&mut newest).map_err(io::Error::other)?;
    Ok(head.shards == usize::from(SHARDS))
}

fn write_snapshot(store: &Store, replayed: Vec<ReplayedLog>, last: LogId) -> io::Result<()> {
    let meta = codec::encode(&(Some(last), &replayed[0].membership));
    let mut replica = joined(replayed.into_iter().map(|replayed| replayed.replica).collect())?;

    let mut writer =
        store.snapshots(SALES_GROUP).create(last.index, &meta).map_err(io::Error::other)?;
    replica.save(&mut writer, &SingleThread)?;
    writer.finish().map_err(io::Error::other)?;
    Ok(())
}

/// Merges the states of all logs into one replica with all shards.
pub fn joined(logs: Vec<Replica>) -> io::Result<Replica> {
    let log_layout = log_layout_of(logs.len())?;
    let mut shards: Vec<(ShardId, Shard)> = Vec::new();
    for (log, replica) in (0..).zip(logs) {
        shards.extend(log_layout.shards_of(log).zip(replica.into_shards()));
    }

    shards.sort_by_key(|(number, _)| *number);
    Ok(Replica::from_shards(shards.into_iter().map(|(_, shard)| shard)))
}

/// A log that was replayed to its end.
struct ReplayedLog {
    replica: Replica,
    membership: StoredMembership,
    last: Option<LogId>,
}

fn replay_if_alone(store: &Store, identity: &Identity) -> io::Result<Vec<ReplayedLog>> {
    let log = store.log(META_GROUP).map_err(io::Error::other)?;
    let state = MetaState::on_disk(&log, &store.snapshots(META_GROUP))?;
    if !state.cluster.nodes.keys().all(|id| *id == identity.node_id) {
        return Err(io::Error::other(NOT_ALONE));
    }

    let replayed = replay_all(store, identity.logs, identity.node_id)?;
    // A node that never finished joining a cluster also looks like a single node, but has no data.
    if replayed.iter().any(|log| log.last.is_none()) {
        return Err(io::Error::other(NOT_BEGUN));
    }
    Ok(replayed)
}

fn replay_all(store: &Store, logs: u16, node_id: u64) -> io::Result<Vec<ReplayedLog>> {
    (0..logs)
        .map(|log| {
            let replayed = replay(store, logs, GroupId(log))?;
            if replayed.membership.voter_ids().all(|id| id == node_id) {
                Ok(replayed)
            } else {
                Err(io::Error::other(NOT_ALONE))
            }
        })
        .collect()
}

/// Replays one of `logs` logs to its end. With a single voter, all entries are committed.
fn replay(store: &Store, logs: u16, group: GroupId) -> io::Result<ReplayedLog> {
    let log = store.log(group).map_err(io::Error::other)?;
    let last = LogStore::new(log.clone()).last()?;
    let newest = store.snapshots(group).newest_good().map_err(io::Error::other)?;
    let from = replay_start(&log, newest.as_ref().map(SnapshotReader::index))?;

    let mut state = ReplayState::new(usize::from(SHARDS / logs));
    if let Some(mut reader) = newest {
        state.membership = snapshot::read_meta(&reader)?.last_membership;
        state.replica = snapshot::load(&mut reader, &SingleThread)?;
    }

    if let Some(last) = last {
        snapshot::replay(&mut state, &log, from, last.index, &SingleThread)?;
    }
    Ok(ReplayedLog { replica: state.replica, membership: state.membership, last })
}

/// How the shards were distributed over this number of logs.
pub fn log_layout_of(logs: usize) -> io::Result<LogLayout> {
    u16::try_from(logs)
        .ok()
        .and_then(LogLayout::over)
        .ok_or_else(|| io::Error::other("the number of shard logs is invalid"))
}

/// The log that a shard used before the merge, and the shard's position in it.
#[derive(Clone)]
pub struct LegacyShardLog {
    pub log: GroupLog,
    /// How many shards shared that log.
    pub shards: usize,
    pub shard_index: ShardIndex,
    pub last_index: u64,
    /// The first index after all legacy logs.
    pub next_index: u64,
    /// Which entries are skipped, ascending.
    pub skipped_entries: Vec<u64>,
}

impl LegacyShardLog {
    /// The shard's legacy log, if its cluster once had several logs.
    pub fn of(store: &Store, shard: ShardId) -> io::Result<Option<Self>> {
        let Some(old_logs) = store.identity().old_logs else {
            return Ok(None);
        };

        let log_layout = log_layout_of(old_logs.logs.len())?;
        let number = log_layout.log_of(shard);
        let log = store.log(GroupId(number)).map_err(io::Error::other)?;
        let end = &old_logs.logs[usize::from(number)];
        Ok(Some(LegacyShardLog {
            log,
            shards: log_layout.shards_per_log(),
            shard_index: log_layout.shard_index_of(shard),
            last_index: end.last_index,
            next_index: old_logs.last_index() + 1,
            skipped_entries: end.skipped_entries.clone(),
        }))
    }

    /// Whether the entry at `index` is skipped.
    pub fn is_skipped(&self, index: u64) -> bool {
        self.skipped_entries.binary_search(&index).is_ok()
    }
}

/// The groups whose logs hold flows: the sales group and any legacy logs.
pub fn flow_groups(store: &Store) -> impl Iterator<Item = GroupId> + use<> {
    let log_count = store.identity().old_logs.map_or(1, |old_logs| old_logs.logs.len());
    (0..).take(log_count).map(GroupId)
}

/// Marks the entries of the cluster's legacy logs as gaps, so that backfill fetches them. This has
/// an effect only on a node that has joined after the merge.
pub fn expect_old_flows(store: &Store) -> Result<(), ReadError> {
    let Some(old_logs) = store.identity().old_logs else {
        return Ok(());
    };

    for (number, end) in (0..).zip(&old_logs.logs).skip(1) {
        let log = store.log(GroupId(number))?;
        if log.is_empty()
            && let Err(error) = log.purge(end.last_index, Bytes::new())
        {
            tracing::warn!(%error, "cannot prepare the backfill of older flows; they will not be fetched");
        }
    }
    Ok(())
}

/// The gaps of a log that other nodes may be able to fill. The indexes between the end of the first
/// legacy log and the start of the merged log are left out, because no node has entries there.
pub fn gaps_of(store: &Store, log: &GroupLog) -> Vec<Range<u64>> {
    let gaps = log.gaps();
    let Some(old_logs) = store.identity().old_logs else { return gaps };
    if log.group() != SALES_GROUP {
        return gaps;
    }

    let hole = old_logs.logs[0].last_index + 1..old_logs.last_index() + 1;
    let split = |gap: Range<u64>| {
        let before = gap.start..gap.end.min(hole.start);
        let after = gap.start.max(hole.end)..gap.end;
        [before, after]
    };
    gaps.into_iter().flat_map(split).filter(|part| part.start < part.end).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use qiang_storage::Options;

    use super::*;

    fn options() -> Options {
        Options { wal_warm_bytes: 0, ..Options::default() }
    }

    /// Copies the files of a data directory in which the shards have four logs.
    fn copy_four_logs(to: &Path) {
        let from = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/data/four_logs");
        for folder in ["db", "snapshots/0", "snapshots/1", "snapshots/3"] {
            fs::create_dir_all(to.join(folder)).unwrap();
            for entry in fs::read_dir(from.join(folder)).unwrap() {
                let entry = entry.unwrap();
                fs::copy(entry.path(), to.join(folder).join(entry.file_name())).unwrap();
            }
        }
        fs::copy(from.join("identity.json"), to.join("identity.json")).unwrap();
    }

    /// The point at which the merge is interrupted.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    enum CrashPoint {
        AtOnce,
        EndsNamed,
        SnapshotWritten,
        BeforeMarkedJoined,
    }

    /// The state of each shard after the merge was interrupted and restarted.
    fn joined_after(cut: CrashPoint) -> Vec<Shard> {
        let dir = tempfile::tempdir().unwrap();
        copy_four_logs(dir.path());
        let identity = Identity::read(dir.path()).unwrap().unwrap();
        let open = || Store::open(dir.path(), &identity, &options()).unwrap();
        let store = open();
        let replayed = replay_if_alone(&store, &identity).unwrap();
        let old = ends_of(&replayed);
        if cut >= CrashPoint::EndsNamed {
            store.set_old_logs(old.clone()).unwrap();
        }
        if cut == CrashPoint::SnapshotWritten {
            let last = LogId { index: old.last_index(), ..replayed[0].last.unwrap() };
            write_snapshot(&store, replayed, last).unwrap();
        } else if cut == CrashPoint::BeforeMarkedJoined {
            continue_first_log(&store, Some(replayed), old.clone()).unwrap();
            store.set_old_logs(old).unwrap();
        }
        drop(store);
        let store = open();
        join(&store).unwrap();
        let log = store.log(SALES_GROUP).unwrap();
        assert!(log.joined_up_to().is_some(), "{cut:?}");
        assert_eq!(log.floor().map(|(floor, _)| floor), log.joined_up_to());
        let newest = store.snapshots(SALES_GROUP).newest_good().unwrap();
        snapshot::load(&mut newest.expect("it is written"), &SingleThread)
            .unwrap()
            .into_shards()
            .collect()
    }

    #[test]
    fn an_interrupted_merge_of_logs_gives_the_same_result() {
        let all = joined_after(CrashPoint::AtOnce);
        assert_eq!(all.len(), usize::from(SHARDS));
        for cut in
            [CrashPoint::EndsNamed, CrashPoint::SnapshotWritten, CrashPoint::BeforeMarkedJoined]
        {
            assert!(joined_after(cut) == all, "{cut:?}");
        }
    }

    #[test]
    fn a_directory_with_empty_logs_is_not_mistaken_for_a_single_node_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let identity = Identity { joined: true, ..Identity::new("sale", 5, 4) };
        drop(Store::open(dir.path(), &identity, &options()).unwrap());
        let refused = check(dir.path()).unwrap_err().to_string();
        assert!(refused.contains("an empty data directory"), "{refused}");
        assert_eq!(Identity::read(dir.path()).unwrap(), Some(identity));
    }
}
