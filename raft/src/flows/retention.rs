//! Deletes flows that are past their retention, for the keeper, and tells it up to where they are.
//!
//! Invariant: a flow is deleted only when it is old, Raft has purged it, and two snapshots hold its
//! effects: from what stays the shards can be rebuilt even if the newest goes bad. A follower to
//! which nothing comes that it could make a second one of goes by one, as a new replica does.

use std::io;
use std::ops::Range;

use qiang_engine::UnixMs;
use qiang_storage::{GroupId, GroupLog};

use crate::flows::reader::ExpiryScan;
use crate::group::groups::Groups;
use crate::log::group_id::SALES;

/// Looks for old flows in one round, as long as each finds more: some hundred megabytes.
const SCANS_PER_ROUND: usize = 32;

/// What is old in one log.
#[derive(Default)]
pub struct FlowRetention {
    inputs: ScanInputs,
    old: ExpiryScan,
    /// The entries before this one were found to be old.
    end: u64,
}

/// What was found holds for as long as this stays. Flows that fill a gap were never looked at.
#[derive(Default, PartialEq, Eq)]
struct ScanInputs {
    retention_ms: u64,
    gaps: Vec<Range<u64>>,
    history: String,
}

/// What counts as old in one round.
#[derive(Debug, Clone, Copy)]
pub struct Cutoff {
    pub retention_ms: u64,
    /// What was decided before this time.
    pub before: UnixMs,
    /// What the wall clock shows.
    pub now: UnixMs,
}

impl FlowRetention {
    /// The end of the entries that were found to be old, whether they are deleted yet or not.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Looks on in a group's log, and deletes what is old and may go. Blocks on the disk.
    pub fn delete_expired(&mut self, groups: &Groups, id: GroupId, age: Cutoff) -> io::Result<()> {
        let log = groups.store.log(id).map_err(io::Error::other)?;
        let inputs = ScanInputs {
            retention_ms: age.retention_ms,
            gaps: log.gaps(),
            history: groups.store.identity().history().to_owned(),
        };
        if inputs != self.inputs {
            groups
                .shards
                .deleted()
                .reset_unless_history(&inputs.history);
            (self.inputs, self.old, self.end) = (inputs, ExpiryScan::default(), 0);
        }
        let may_go = deletable_end(groups, &log)?;
        let applied = groups
            .shard_group(id)
            .map(|shards| *shards.applied.borrow());
        let to = applied.map_or(may_go, |applied| may_go.max(applied + 1));
        for _ in 0..SCANS_PER_ROUND {
            let Some(end) = self.old.scan(&log, age.before, age.now, to) else {
                break;
            };
            self.end = end;
        }
        let end = self.end.min(may_go);
        if log.first_index().is_none_or(|first| first >= end) {
            return Ok(());
        }
        if id == SALES {
            record_deleted(groups, &log, end);
        }
        log.forget_below(end).map_err(io::Error::other)
    }
}

/// The end of the entries that neither Raft nor a start needs.
fn deletable_end(groups: &Groups, log: &GroupLog) -> io::Result<u64> {
    let Some((floor, _)) = log.floor() else {
        return Ok(0);
    };
    // One that was joined to another is needed by readers alone.
    if log.group() != SALES {
        return Ok(floor + 1);
    }
    let kept = groups.store.snapshots(SALES).list();
    let follows_at = groups.shards.with_metrics(|metrics| {
        let follows = metrics.current_leader.is_some_and(|id| id != metrics.id);
        metrics.last_applied.filter(|_| follows)
    });
    let follows_at = follows_at.flatten().map(|applied| applied.index);
    Ok(match kept.map_err(io::Error::other)?.as_slice() {
        [.., newest] if Some(newest.index) == follows_at => newest.index.min(floor) + 1,
        [oldest, _, ..] => oldest.index.min(floor) + 1,
        _ => 0,
    })
}

/// Lets readers know what the entries before `end` held, before they go.
fn record_deleted(groups: &Groups, log: &GroupLog, end: u64) {
    let (shards, store) = (&groups.shards, &groups.store);
    let mut deleted = shards.deleted().clone();
    deleted.scan(log, end, |index| shards.is_void(index));
    // They go all the same: the disk may be full of them.
    if let Err(error) = deleted.save(store) {
        tracing::warn!(%error, "cannot write the file `deleted-flows`; after a restart, readers of idle shards may get flows_forgotten");
    }
    *shards.deleted() = deleted;
}
