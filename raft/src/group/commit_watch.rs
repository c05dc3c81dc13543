//! On the sales leader: detects that no grab can be acknowledged, although Raft may report a
//! quorum. An idle cluster has no entry that could wait, so the leader also looks at the disks and
//! at the responses of its followers. Heartbeats carry the result to the other nodes.
//!
//! Invariant: a node that does not lead reports no block.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::{Instant as _, RaftMetrics};
use qiang_engine::sites::SiteMode;
use tokio::time::Instant;

use crate::group::groups::Groups;
use crate::health::CommitBlock;
use crate::log::group_id::GROUPS;
use crate::log::types::TypeConfig;
use crate::runtime::sleep_to_tick;

/// The time between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(250);

/// How long a leader may commit nothing for an unknown reason. It is a request's default timeout.
const UNEXPLAINED_AFTER: Duration = Duration::from_secs(5);

/// An entry that commits within this time leaves its grabs a second of their default timeout.
const TIMELY_WITHIN: Duration = Duration::from_secs(4);

/// Tests the disk and watches the commits, until the store fails or the task is dropped.
pub async fn run_health_monitor(groups: Arc<Groups>) {
    let mut watch = CommitWatch::default();
    while groups.store.fault().is_none() {
        let logs = GROUPS
            .into_iter()
            .filter_map(|id| groups.store.log(id).ok());
        let log_wait = logs.map(|log| groups.sync_progress.stalled_for(&log)).max();
        groups
            .disk_test
            .run_round(&groups.store, log_wait.unwrap_or_default());
        groups.shards.set_commit_block(watch.observe(&groups));
        sleep_to_tick(ROUND_INTERVAL).await;
    }
    groups.shards.set_commit_block(None);
}

/// The times are sums of rounds, so that a frozen process does not count its pause.
#[derive(Default)]
struct CommitWatch {
    led_for: Duration,
    applied: u64,
    /// For how long the leader has waited for a commit without getting one.
    waited: Duration,
    last_round_at: Option<Instant>,
    commits: CommitTimer,
}

/// Times one entry after another. Disks that count as blocked may still commit in time for a grab.
#[derive(Default)]
struct CommitTimer {
    /// The index of the timed entry, and how long it has waited.
    entry: Option<(u64, Duration)>,
    /// For how much longer the last timely commit disproves a block.
    disproves_for: Duration,
}

impl CommitTimer {
    /// Runs one round. Returns `block`, unless an entry has just committed in time despite it.
    fn confirm(
        &mut self,
        block: Option<CommitBlock>,
        applied: u64,
        last_index: u64,
    ) -> Option<CommitBlock> {
        self.disproves_for = self.disproves_for.saturating_sub(ROUND_INTERVAL);
        let committed = self.entry.take_if(|(index, _)| *index <= applied);
        if block.is_some() && committed.is_some_and(|(_, waited)| waited < TIMELY_WITHIN) {
            self.disproves_for = TIMELY_WITHIN;
        }
        if last_index > applied {
            let (_, waited) = self.entry.get_or_insert((last_index, Duration::ZERO));
            *waited += ROUND_INTERVAL;
        }
        block.filter(|_| self.disproves_for.is_zero())
    }
}

impl CommitWatch {
    fn observe(&mut self, groups: &Groups) -> Option<CommitBlock> {
        let shards = &groups.shards;
        let last_round_at = self.last_round_at.replace(Instant::now());
        let was_frozen = last_round_at.is_some_and(|at| at.elapsed() > groups.lost_after());
        if was_frozen || shards.with_metrics(|metrics| metrics.state.is_leader()) != Some(true) {
            (self.led_for, self.waited) = (Duration::ZERO, Duration::ZERO);
            self.commits = CommitTimer::default();
            return None;
        }
        self.led_for += ROUND_INTERVAL;
        let applied = *shards.applied.borrow();
        let is_waiting =
            shards.pending.load(Ordering::Relaxed) > 0 || !shards.deciding.load(Ordering::Relaxed);
        let is_stuck = std::mem::replace(&mut self.applied, applied) == applied && is_waiting;
        self.waited = u32::from(is_stuck) * (self.waited + ROUND_INTERVAL);
        let mode = shards.sites.mode();
        let known = shards.with_metrics(|metrics| self.known_block(groups, metrics, &mode))?;
        let last_index = shards.with_metrics(|metrics| metrics.last_log_index.unwrap_or(0))?;
        let known = self.commits.confirm(known, applied, last_index);
        known.or((self.waited >= UNEXPLAINED_AFTER).then_some(CommitBlock::Unexplained))
    }

    fn known_block(
        &self,
        groups: &Groups,
        metrics: &RaftMetrics<TypeConfig>,
        mode: &SiteMode,
    ) -> Option<CommitBlock> {
        let is_blocked = |id: &u64| groups.health_of(*id).disk.is_blocked;
        let responds = |id: &u64| {
            let acked_at = metrics.heartbeat.as_ref().and_then(|all| *all.get(id)?);
            let silence = acked_at.map_or(Duration::MAX, |at| at.into_inner().elapsed());
            *id == groups.node_id || silence.min(self.led_for) < groups.lost_after()
        };
        let stores = |id: &u64| responds(id) && !is_blocked(id);
        let config = &metrics.membership_config;
        let lacks_majority = |voters: &BTreeSet<u64>| {
            2 * voters.iter().filter(|id| stores(id)).count() <= voters.len()
        };
        let mut voter_sets = config.membership().get_joint_config().iter();
        if let Some(voters) = voter_sets.find(|voters| lacks_majority(voters)) {
            // Without a blocked disk, the quorum is lost, which Raft's own metrics show.
            return voters.iter().any(is_blocked).then_some(CommitBlock::Disks);
        }
        let is_covered = |dc: &str| config.nodes().any(|(id, info)| info.dc == dc && stores(id));
        let mut dcs = config.nodes().map(|(_, info)| info.dc.as_str());
        dcs.any(|dc| mode.requires(dc) && !is_covered(dc))
            .then_some(CommitBlock::OtherDc)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: Option<CommitBlock> = Some(CommitBlock::Disks);

    /// The rounds, of the first 100, that report a block. One entry is always pending.
    fn blocked_rounds(applied_in: fn(u64) -> u64) -> Vec<u64> {
        let mut timer = CommitTimer::default();
        let is_blocked = |round: &u64| {
            let applied = applied_in(*round);
            timer.confirm(BLOCK, applied, applied + 1).is_some()
        };
        (0..100).filter(is_blocked).collect()
    }

    #[test]
    fn slow_disks_are_no_block_while_entries_commit_in_time() {
        assert_eq!(
            blocked_rounds(|round| round / 10),
            (0..10).collect::<Vec<_>>()
        );
    }

    #[test]
    fn commits_after_a_grabs_timeout_leave_the_block() {
        assert_eq!(blocked_rounds(|round| round / 20).len(), 100);
    }

    #[test]
    fn the_block_returns_once_the_commits_stop() {
        let expected: Vec<u64> = (0..1).chain(17..100).collect();
        assert_eq!(blocked_rounds(|round| round.min(1)), expected);
    }

    #[test]
    fn a_commit_before_the_block_does_not_delay_its_report() {
        let mut timer = CommitTimer::default();
        timer.confirm(None, 0, 1);
        timer.confirm(None, 1, 1);
        assert_eq!(timer.confirm(BLOCK, 1, 1), BLOCK);
    }
}
