//! The compactor is a background task that builds snapshots. It lets Raft purge the entries that
//! the snapshots cover, and deletes flows past their retention. It handles one group at a time.
//!
//! A snapshot is due when it would shorten a restart, or when a tight disk needs a smaller reserve.
//! It is also due when expired flows cannot be deleted without a new snapshot. So flows expire on
//! time even in an idle cluster.
//!
//! The growth of the log is counted in [long bytes](qiang_engine::ChangeSet::long_bytes), so that
//! neither a snapshot's time nor its estimated size depends on the encoding.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use qiang_storage::{GroupId, SnapshotDir, SnapshotInfo, SpaceClaim, Store};
use tokio::time::Instant;

use crate::base::memory::SHARDS_AT_ONCE;
use crate::base::options::PolicyCell;
use crate::base::runtime::blocking;
use crate::replication::clock::agreed_time::AgreedTime;
use crate::replication::clock::steady_time::SteadyTimeUpdater;
use crate::replication::flows::retention::{Cutoff, FlowRetention};
use crate::replication::group::groups::Groups;
use crate::replication::group::raft::GroupRaft;
use crate::replication::lease::leadership::Leadership;
use crate::replication::legacy::old_logs::flow_groups;
use crate::replication::log::group_id::{GROUPS, SALES_GROUP};
use crate::replication::log::log_store::LogStore;
use crate::replication::log::types::{LogId, TypeConfig};
use crate::replication::snapshot::{BuildError, SNAPSHOTS_KEPT, SizeMark, SnapshotBuilder};

/// How often the compactor checks all groups.
const ROUND_INTERVAL: Duration = Duration::from_secs(2);

/// The minimum log growth, in bytes, that triggers a snapshot. Replaying this much takes a few
/// seconds. See "New orders make no snapshot due" in docs/internals/decisions.md.
// With 900,000 orders that are purged as fast as they arrive, a restart takes 8.8 s of CPU time
// when this minimum makes a snapshot due, and 3.3 s just after that snapshot. These restarts are of
// 0.8.0 without PGO, on busy cores.
const SNAPSHOT_LOG_BYTES_MIN: u64 = 256 << 20;

/// Loading this many bytes of a snapshot takes about as long as replaying one small log entry.
const SNAPSHOT_BYTES_PER_ENTRY: u64 = 512;

/// A disk is tight if its free space is less than this many times the node's need. The margin is
/// for the grabs that arrive while the snapshot is built.
const TIGHT_DISK_FACTOR: u64 = 2;

/// The delay after a failed snapshot, for example on a full disk.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// The space that is claimed for a snapshot besides its estimated size.
const SNAPSHOT_MARGIN_BYTES: u64 = 1 << 20;

/// How often to check whether Raft has adopted a snapshot.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How long to wait before notifying Raft again of a snapshot that it has not adopted.
const RENOTIFY_AFTER: Duration = Duration::from_secs(1);

/// How long Raft may take to adopt a snapshot before the compactor moves to the next group.
const SNAPSHOT_WAIT: Duration = Duration::from_mins(1);

/// Consecutive replay failures after which a group is stopped. A single failure may be transient,
/// such as running out of file descriptors.
const REPLAYS_MAX: u32 = 3;

/// A group's last failed snapshot.
struct SnapshotFailure {
    at: Instant,
    /// The number of consecutive replay failures.
    replays: u32,
}

impl SnapshotFailure {
    fn after(replays: u32, error: &BuildError) -> Self {
        SnapshotFailure {
            at: Instant::now(),
            replays: match error {
                BuildError::Replay(_) => replays + 1,
                BuildError::Write(_) => 0,
            },
        }
    }
}

/// Compacts a node's groups until the task is dropped.
pub async fn run_compactor(
    groups: Arc<Groups>,
    snapshot_entries: u64,
    policy: PolicyCell,
    clock: AgreedTime,
    mut time_updater: SteadyTimeUpdater,
) {
    let mut failures: BTreeMap<GroupId, SnapshotFailure> = BTreeMap::new();
    let mut retentions: BTreeMap<GroupId, FlowRetention> = BTreeMap::new();

    loop {
        time_updater.update(clock.now()).await;
        tokio::time::sleep(ROUND_INTERVAL).await;

        // Build the snapshots that are due.
        for group in GROUPS {
            let is_running =
                |raft: &GroupRaft| raft.with_metrics(|metrics| metrics.running_state.is_ok());
            let Some(raft) = groups.raft(group).filter(is_running) else {
                continue;
            };

            let last_failure = failures.get(&group);
            if last_failure.is_none_or(|failure| failure.at.elapsed() >= RETRY_AFTER) {
                let replays = last_failure.map_or(0, |failure| failure.replays);
                let mut result = snapshot_if_due(&groups, group, &raft, snapshot_entries).await;
                if group == SALES_GROUP
                    && result.is_ok()
                    && let Some(retention) = retentions.get(&group)
                {
                    result = release_old_entries(&groups, &raft, retention.end()).await;
                }

                match result {
                    Ok(()) => drop(failures.remove(&group)),
                    Err(error) => {
                        tracing::warn!(group = group.0, %error, "cannot create a snapshot; will retry");
                        let failure = SnapshotFailure::after(replays, &error);
                        if failure.replays == REPLAYS_MAX {
                            stop(&groups, group, &raft, &error.to_string()).await;
                        }
                        failures.insert(group, failure);
                    }
                }
            }

            if group == SALES_GROUP
                && failures.contains_key(&group)
                && let Some(retention) = retentions.get(&group)
            {
                release_covered_entries(&groups, &raft, retention.end()).await;
            }
        }

        // Delete expired flows. This also finds the entries that the next round must release.
        for group in flow_groups(&groups.store) {
            let now = clock.now();
            let retention_ms = policy.get().flow_retention_ms;
            let before = time_updater.time().before(now, retention_ms);
            let cutoff = Cutoff { retention_ms, before, now };
            let retention = retentions.remove(&group).unwrap_or_default();
            let retention = delete_expired_flows(&groups, group, retention, cutoff).await;
            retentions.insert(group, retention);
        }
    }
}

async fn snapshot_if_due(
    groups: &Groups,
    group: GroupId,
    raft: &GroupRaft,
    snapshot_entries: u64,
) -> Result<(), BuildError> {
    let index = |log_id: Option<LogId>| log_id.map_or(0, |log_id| log_id.index);
    let indexes_of = |metrics: &openraft::RaftMetrics<TypeConfig>| {
        (index(metrics.last_applied), index(metrics.snapshot))
    };
    let (applied, snapshot) = raft.with_metrics(indexes_of);

    match due_snapshot_bytes(groups, group, applied, snapshot, snapshot_entries) {
        Some(bytes) => make_snapshot(groups, group, raft, bytes).await,
        None => Ok(()),
    }
}

/// The estimated size of a group's next snapshot, if that is due. `applied` and `snapshot` are
/// Raft's indexes.
fn due_snapshot_bytes(
    groups: &Groups,
    group: GroupId,
    applied: u64,
    snapshot: u64,
    snapshot_entries: u64,
) -> Option<u64> {
    let grown_bytes = bytes_since_snapshot(groups, group);
    let newest = newest(&groups.store.snapshots(group));
    let newest_bytes = newest.as_ref().map_or(0, |newest| newest.bytes);
    let added_bytes = groups
        .shard_group(group)
        .map_or(0, |shards| shards.growth.shards_bytes(shards.memory.shards_bytes()));
    let threshold = SnapshotThreshold::after(newest_bytes, added_bytes, snapshot_entries);

    // The snapshot that Raft relies on was damaged and has been quarantined.
    let is_lost = newest.map_or(0, |newest| newest.index) < snapshot;
    let is_due = applied >= snapshot + threshold.entries
        || grown_bytes >= threshold.bytes
        || grown_bytes >= threshold.tight_disk_bytes && is_disk_tight(groups)
        || is_irreplaceable(&groups.store, group);
    if !(is_lost || applied > snapshot && is_due) {
        return None;
    }

    // A tight disk makes a snapshot due sooner, but no smaller. So its threshold is no limit here.
    Some(snapshot_bytes_after(newest_bytes, grown_bytes.min(threshold.bytes)))
}

/// Whether the disk has too little room to postpone a snapshot. The node's need grows with the log
/// that no snapshot covers, and grabs are refused once that need no longer fits.
fn is_disk_tight(groups: &Groups) -> bool {
    let free_bytes = groups.store.disk_free_bytes().unwrap_or(0);
    free_bytes < TIGHT_DISK_FACTOR * disk_need(groups).total_bytes()
}

/// Prepares the entries of the sales log before `end` for deletion. Two snapshots must cover them,
/// and Raft must have purged them.
async fn release_old_entries(
    groups: &Groups,
    raft: &GroupRaft,
    end: u64,
) -> Result<(), BuildError> {
    let fail = |why: String| BuildError::Write(io::Error::other(why));
    // An idle follower deletes entries that only one snapshot covers. Include those entries, so
    // that a second snapshot is built for them.
    let end = end.max(groups.shards.deleted().end());
    let Some(last_old) = end.checked_sub(1) else {
        return Ok(());
    };

    let index = |log_id: Option<LogId>| log_id.map_or(0, |log_id| log_id.index);
    let (applied, snapshot, purged) = raft
        .with_metrics(|metrics| [metrics.last_applied, metrics.snapshot, metrics.purged].map(index))
        .into();

    let kept_snapshots =
        groups.store.snapshots(SALES_GROUP).list().map_err(|error| fail(error.to_string()))?;
    let is_covered_twice =
        matches!(&kept_snapshots[..], [oldest, _, ..] if oldest.index.min(snapshot) >= last_old);
    if !is_covered_twice && applied > snapshot.max(last_old) {
        let bytes = next_snapshot_bytes(groups);

        // No snapshot covers the entries yet, so two are needed. Build the first one entry earlier.
        if snapshot < last_old {
            let log = groups.store.log(SALES_GROUP).map_err(|error| fail(error.to_string()))?;
            let log_store = LogStore::new(log);
            let before_last = log_store.id_at(applied - 1).map_err(BuildError::Replay)?;
            // A snapshot from the leader has replaced that entry in the meantime.
            if before_last.is_none() {
                return Ok(());
            }

            let sizes = write_snapshot(groups, SALES_GROUP, before_last, bytes).await?;
            // Otherwise the disk budget would count this log again, on top of the new snapshot.
            groups.shards.growth.on_built(sizes);
        }

        make_snapshot(groups, SALES_GROUP, raft, bytes).await?;
    } else if !is_covered_twice {
        write_blank_if_idle(groups, raft);
        // Even the last entry has expired. A second snapshot needs a newer entry, so wait for the
        // leader to append one.
        if applied <= last_old {
            return Ok(());
        }
    }

    if purged < last_old {
        raft.trigger().purge_log(last_old).await.map_err(|error| fail(error.to_string()))?;
    }
    Ok(())
}

/// Used while new snapshots fail. Lets Raft purge the entries before `end`, as far as two existing
/// snapshots cover them. Deleting those entries needs no disk space, and may make room for the next
/// snapshot.
async fn release_covered_entries(groups: &Groups, raft: &GroupRaft, end: u64) {
    let kept_snapshots = groups.store.snapshots(SALES_GROUP).list();
    if let (Ok([oldest, _, ..]), Some(last_old)) = (kept_snapshots.as_deref(), end.checked_sub(1)) {
        // This fails only if the group has stopped.
        let _ = raft.trigger().purge_log(last_old.min(oldest.index)).await;
    }
}

/// An upper estimate of the size of the sales group's next snapshot.
fn next_snapshot_bytes(groups: &Groups) -> u64 {
    let (index, bytes) = newest(&groups.store.snapshots(SALES_GROUP))
        .map_or((0, 0), |newest| (newest.index, newest.bytes));
    snapshot_bytes_after(bytes, groups.shards.growth.log_bytes_after(index))
}

/// An upper estimate of a snapshot's size after more log. An order with short ids takes up to half
/// as much again in a snapshot as its grab takes in the long encoding.
fn snapshot_bytes_after(snapshot_bytes: u64, log_bytes: u64) -> u64 {
    snapshot_bytes + log_bytes + log_bytes / 2
}

/// The free disk space that a node needs to go on without new grabs.
#[expect(clippy::struct_field_names, reason = "a name ends with its unit")]
pub struct DiskNeed {
    /// For the log, and for a restart.
    pub log_bytes: u64,
    /// The part of `log_bytes` that one flush needs.
    pub flush_bytes: u64,
    /// For the two new snapshots after which retention can delete all expired flows.
    pub snapshots_bytes: u64,
    /// For what the log writes after the node has become full. The snapshots must still fit then.
    slack_bytes: u64,
}

impl DiskNeed {
    /// The need of a node whose next snapshot takes `next_bytes`. Blocks on the disk.
    pub fn of(store: &Store, next_bytes: u64) -> Self {
        // The first new snapshot replaces the older of the two that are kept.
        let kept_snapshots = store.snapshots(SALES_GROUP).list();
        let replaced_bytes = match kept_snapshots.as_deref() {
            Ok([.., older, _]) => older.bytes,
            _ => 0,
        };

        let log_bytes = store.log_needed_bytes(next_bytes);
        DiskNeed {
            log_bytes,
            flush_bytes: store.flush_needed_bytes(next_bytes),
            // Free space falls by whole files, and by several at once while flushes lag.
            slack_bytes: (log_bytes / 2).min(2 * next_bytes),
            snapshots_bytes: next_bytes + next_bytes.saturating_sub(replaced_bytes),
        }
    }

    pub fn total_bytes(&self) -> u64 {
        self.log_bytes + self.snapshots_bytes + self.slack_bytes
    }
}

/// Estimates this node's need. Blocks on the disk.
pub fn disk_need(groups: &Groups) -> DiskNeed {
    DiskNeed::of(&groups.store, next_snapshot_bytes(groups))
}

/// Makes an idle leader write a no-op entry. Expired flows are deleted only when two snapshots
/// cover them. The second snapshot must end at a later entry than the first, so it needs a new one.
fn write_blank_if_idle(groups: &Groups, raft: &GroupRaft) {
    let is_idle = raft.with_metrics(|metrics| {
        metrics.last_log_index == metrics.last_applied.map(|applied| applied.index)
    });
    let is_paused = groups.shards.paused.load(Ordering::Acquire);
    let leads = raft.with_metrics(|metrics| Leadership(metrics).is_caught_up());
    if is_idle && leads && !is_paused {
        raft.propose_blank();
    }
}

/// Bytes of log since a group's last snapshot.
fn bytes_since_snapshot(groups: &Groups, group: GroupId) -> u64 {
    groups.shard_group(group).map_or(0, |shards| shards.growth.log_bytes())
}

/// The current sizes of the sales log and the shards, for a snapshot that ends at `index`.
fn mark_sizes(groups: &Groups, index: u64) -> SizeMark {
    let shards = &groups.shards;
    shards.growth.mark(index, shards.memory.shards_bytes())
}

/// Whether a group depends on a single snapshot file. A log that was merged from several legacy
/// logs cannot rebuild the state by itself. If its only snapshot were damaged, a one-node cluster
/// would lose all data.
fn is_irreplaceable(store: &Store, group: GroupId) -> bool {
    let is_joined = store.log(group).is_ok_and(|log| log.joined_up_to().is_some());
    let kept_snapshots = store.snapshots(group).list();
    is_joined && kept_snapshots.is_ok_and(|files| files.len() < SNAPSHOTS_KEPT)
}

/// Fails if the disk has no room for a group's snapshot of this size.
fn check_space(groups: &Groups, group: GroupId, bytes: u64) -> io::Result<()> {
    // Leave the log half of a flush's need, which is room for a table file. Demanding more would
    // keep retention from freeing a full disk. A backup needs a snapshot of the meta group, which
    // is small enough to come out of the log's share.
    let needed = match group {
        SALES_GROUP => bytes + disk_need(groups).flush_bytes / 2,
        _ => bytes + SNAPSHOT_MARGIN_BYTES,
    };

    let free = groups.store.disk_free_bytes().unwrap_or(u64::MAX);
    if free < needed {
        return Err(io::Error::other(format!(
            "no space on the disk: {needed} bytes are needed, but only {free} are free. Enlarge the disk. Until then, a lower flow_retention_ms deletes only the flows that two existing snapshots cover"
        )));
    }
    Ok(())
}

/// Claims the space for a file as large as the sales group's next snapshot. Blocks on the disk.
pub fn claim_snapshot_space(groups: &Groups) -> io::Result<SpaceClaim> {
    let bytes = next_snapshot_bytes(groups);
    check_space(groups, SALES_GROUP, bytes)?;
    Ok(groups.store.reserve().claim(bytes))
}

/// Writes a group's snapshot up to an applied entry. `bytes` is its estimated size. Returns the
/// sizes from which growth is counted afterwards.
async fn write_snapshot(
    groups: &Groups,
    group: GroupId,
    last_log_id: Option<LogId>,
    bytes: u64,
) -> Result<SizeMark, BuildError> {
    let fail = |why: String| BuildError::Write(io::Error::other(why));
    check_space(groups, group, bytes).map_err(BuildError::Write)?;

    let sizes = mark_sizes(groups, last_log_id.map_or(0, |last| last.index));
    if let Some(shards) = groups.shard_group(group) {
        shards.growth.on_building(sizes);
    }

    let log = groups.store.log(group).map_err(|error| fail(error.to_string()))?;
    let snapshots = groups.store.snapshots(group);
    let threads = groups.shards.threads.clone();
    let reserve = groups.store.reserve().clone();
    let build = move |executor| {
        let _claim = reserve.claim(bytes + SNAPSHOT_MARGIN_BYTES);
        let builder = SnapshotBuilder { log, snapshots, executor, last_log_id, is_written: false };
        builder.build()
    };

    let _copy = match groups.shard_group(group) {
        Some(shards) => Some(shards.memory.wait_for_copy().await),
        None => None,
    };
    blocking(move || threads.at_low_priority(SHARDS_AT_ONCE, build))
        .await
        .flatten()
        .map_err(BuildError::Write)??;
    Ok(sizes)
}

/// Writes a snapshot of everything that the group has applied, and waits for Raft to adopt it.
/// `bytes` is its estimated size.
pub async fn make_snapshot(
    groups: &Groups,
    group: GroupId,
    raft: &GroupRaft,
    bytes: u64,
) -> Result<(), BuildError> {
    let fail = |why: String| BuildError::Write(io::Error::other(why));
    let applied = raft.with_metrics(|metrics| metrics.last_applied);
    let sizes = write_snapshot(groups, group, applied, bytes).await?;

    raft.trigger().snapshot().await.map_err(|error| fail(error.to_string()))?;

    let mut triggered_at = Instant::now();
    let until = triggered_at + SNAPSHOT_WAIT;
    while raft.with_metrics(|metrics| metrics.snapshot < applied) {
        if let Some(fault) = raft.fault() {
            return Err(fail(fault));
        }
        if Instant::now() >= until {
            return Err(fail(format!("Raft did not adopt the snapshot within {SNAPSHOT_WAIT:?}")));
        }

        tokio::time::sleep(POLL_INTERVAL).await;
        // Raft ignores the trigger while it is still adopting the previous snapshot.
        if triggered_at.elapsed() > RENOTIFY_AFTER {
            triggered_at = Instant::now();
            raft.trigger().snapshot().await.map_err(|error| fail(error.to_string()))?;
        }
    }

    if let Some(shards) = groups.shard_group(group) {
        shards.growth.on_built(sizes);
    }
    Ok(())
}

/// Stops a group on this node and logs an error. This is called when the group's log cannot be
/// replayed to the state in memory, which means that a restart would fail.
async fn stop(groups: &Groups, group: GroupId, raft: &GroupRaft, why: &str) {
    if raft.with_metrics(|metrics| metrics.running_state.is_err()) {
        return;
    }

    tracing::error!(group = group.0, why, "a group stopped: its log is damaged");
    if let Some(shard) = groups.shard_group(group) {
        shard.set_stopped(Some(why.to_owned()));
    }

    // It may already have stopped because of a fault.
    let _ = raft.shutdown().await;
}

/// The log growth that triggers the next snapshot: bytes or entries, whichever is reached first.
#[derive(Debug, PartialEq, Eq)]
struct SnapshotThreshold {
    bytes: u64,
    /// Replaces `bytes` while the disk is tight.
    tight_disk_bytes: u64,
    entries: u64,
}

impl SnapshotThreshold {
    /// The threshold after a snapshot of `snapshot_bytes`, if the shards have grown by
    /// `added_bytes` since then.
    ///
    /// In bytes, the log must grow by the snapshot's size. So snapshots at most double the bytes
    /// written, and a restart replays at most about as much as it loads. Log that has added orders
    /// does not count, because a snapshot of new orders loads no faster than their log. A purchase
    /// takes up to half as much again in the log as in the shards.
    ///
    /// In entries, the log must grow until a replay takes about as long as loading the snapshot. So
    /// a few small entries do not cause a large state to be rewritten repeatedly.
    fn after(snapshot_bytes: u64, added_bytes: u64, snapshot_entries: u64) -> Self {
        let tight_disk_bytes = snapshot_bytes.max(SNAPSHOT_LOG_BYTES_MIN);
        SnapshotThreshold {
            bytes: tight_disk_bytes + added_bytes + added_bytes / 2,
            tight_disk_bytes,
            entries: snapshot_entries.max(snapshot_bytes / SNAPSHOT_BYTES_PER_ENTRY),
        }
    }
}

/// The newest snapshot, if there is one.
fn newest(snapshots: &SnapshotDir) -> Option<SnapshotInfo> {
    snapshots.list().ok()?.pop()
}

/// Deletes the expired flows of a group that are safe to delete.
async fn delete_expired_flows(
    groups: &Arc<Groups>,
    id: GroupId,
    mut retention: FlowRetention,
    cutoff: Cutoff,
) -> FlowRetention {
    let groups = groups.clone();
    let delete = move || {
        if let Err(error) = retention.delete_expired(&groups, id, cutoff) {
            tracing::warn!(%error, "cannot delete the flows past their retention");
        }
        retention
    };
    blocking(delete).await.unwrap_or_else(|error| {
        tracing::error!(%error, "deleting flows panicked");
        FlowRetention::default()
    })
}

#[cfg(test)]
mod tests;
