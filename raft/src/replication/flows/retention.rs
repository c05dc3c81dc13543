//! Deletes flows that are past retention. The compactor calls this module. It also schedules
//! snapshots by the index at which the expired entries end.
//!
//! Invariant: a flow is deleted only if it has expired, Raft has purged it, and two snapshots
//! contain its effects. So the shards can be rebuilt even if the newest snapshot is damaged. The
//! exception is an idle follower, which gets no new entries from which to build a second snapshot.
//! It relies on a single snapshot, as a new replica does.
//!
//! Flows are deleted even when nothing is being sold.
//!
//! Deletion takes about ten seconds, plus the time to build two snapshots that are newer than the
//! flows. A node builds snapshots for retention at most once per `flow_retention_ms`. The newest
//! flows can be deleted only while the cluster has a leader. Once a flow is deleted, no request or
//! command can read it. A database file keeps its disk space until all its data has been deleted.

use std::io;
use std::ops::Range;

use qiang_engine::UnixMs;
use qiang_storage::{GroupId, GroupLog};

use crate::replication::flows::expiry_scan::ExpiryScan;
use crate::replication::group::groups::Groups;
use crate::replication::log::group_id::SALES_GROUP;

/// Maximum scans per round. Together they cover a few hundred megabytes. A round ends earlier when
/// a scan finds no more expired entries.
const SCANS_PER_ROUND: usize = 32;

/// The retention state of one log.
#[derive(Default)]
pub struct FlowRetention {
    inputs: ScanInputs,
    expiry_scan: ExpiryScan,
    /// All entries before this index have expired.
    end: u64,
}

/// The scan restarts when any of these fields changes. For example, when backfill closes a gap, the
/// fetched entries have not been scanned yet.
#[derive(Default, PartialEq, Eq)]
struct ScanInputs {
    retention_ms: u64,
    gaps: Vec<Range<u64>>,
    history: String,
}

/// The retention cutoff of one round.
#[derive(Debug, Clone, Copy)]
pub struct Cutoff {
    pub retention_ms: u64,
    /// Entries decided before this time have expired.
    pub before: UnixMs,
    /// The current agreed time.
    pub now: UnixMs,
}

impl FlowRetention {
    /// The end of the expired entries, whether or not they are deleted yet.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Continues the scan of a group's log, and deletes expired entries that are no longer needed.
    /// Blocks on the disk.
    pub fn delete_expired(
        &mut self,
        groups: &Groups,
        id: GroupId,
        cutoff: Cutoff,
    ) -> io::Result<()> {
        let log = groups.store.log(id).map_err(io::Error::other)?;
        let inputs = ScanInputs {
            retention_ms: cutoff.retention_ms,
            gaps: log.gaps(),
            history: groups.store.identity().history().to_owned(),
        };
        if inputs != self.inputs {
            groups.shards.deleted().reset_unless_history(&inputs.history);
            self.inputs = inputs;
            self.expiry_scan = ExpiryScan::default();
            self.end = 0;
        }

        let end_max = deletable_end(groups, &log)?;
        let applied = groups.shard_group(id).map(|shards| *shards.applied.borrow());
        let to = applied.map_or(end_max, |applied| end_max.max(applied + 1));
        for _ in 0..SCANS_PER_ROUND {
            let Some(end) = self.expiry_scan.scan(&log, cutoff.before, cutoff.now, to) else {
                break;
            };
            self.end = end;
        }

        let end = self.end.min(end_max);
        if log.first_index().is_none_or(|first| first >= end) {
            return Ok(());
        }

        if id == SALES_GROUP {
            record_deleted(groups, &log, end);
        }
        log.delete_below(end).map_err(io::Error::other)
    }
}

/// The index before which neither Raft, a restart nor a running backup needs any entry.
fn deletable_end(groups: &Groups, log: &GroupLog) -> io::Result<u64> {
    let Some((floor, _)) = log.floor() else {
        return Ok(0);
    };

    // Only flow readers need a legacy log.
    if log.group() != SALES_GROUP {
        return Ok(floor + 1);
    }

    let kept_snapshots = groups.store.snapshots(SALES_GROUP).list();
    let follows_at = groups
        .shards
        .with_metrics(|metrics| {
            let follows = metrics.current_leader.is_some_and(|id| id != metrics.id);
            if follows { metrics.last_applied } else { None }
        })
        .flatten()
        .map(|applied| applied.index);

    let end = match kept_snapshots.map_err(io::Error::other)?.as_slice() {
        // An idle follower relies on one snapshot. Any other node needs two.
        [.., newest] if Some(newest.index) == follows_at => newest.index.min(floor) + 1,
        [oldest, _, ..] => oldest.index.min(floor) + 1,
        _ => 0,
    };
    Ok(end.min(groups.backups.kept_from()))
}

/// Records which shards had flows in the entries before `end`, before those are deleted.
fn record_deleted(groups: &Groups, log: &GroupLog, end: u64) {
    let shards = &groups.shards;
    let mut deleted = shards.deleted().clone();
    deleted.scan(log, end, |index| shards.is_skipped(index));

    // If saving fails, still delete the entries. They may be the reason why the disk is full.
    if let Err(error) = deleted.save(&groups.store) {
        tracing::warn!(%error, "cannot write the file `deleted-flows`; after a restart, readers of idle shards may get flows_forgotten");
    }
    *shards.deleted() = deleted;
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::replication::log::log_store::encode_log_id;
    use crate::testing::{groups, log_id};

    #[tokio::test]
    async fn the_entries_that_a_running_backup_replays_are_not_deleted() {
        let (_dir, groups) = groups();
        let log = groups.store.log(SALES_GROUP).unwrap();
        let written = Box::new(|written: Result<(), _>| written.unwrap());
        log.append(0, vec![Bytes::from_static(b"entry"); 10], written);
        log.purge(8, encode_log_id(&log_id(8))).unwrap();
        for index in [7, 8] {
            let snapshot = groups.store.snapshots(SALES_GROUP).create(index, &[]);
            snapshot.unwrap().finish().unwrap();
        }
        let end = || deletable_end(&groups, &log).unwrap();
        let backup = groups.backups.try_take().unwrap();
        assert!(groups.backups.try_take().is_none());
        assert_eq!(end(), 0);
        backup.keep_from(3);
        assert_eq!(end(), 3);
        drop(backup);
        assert_eq!(end(), 8);
    }
}
