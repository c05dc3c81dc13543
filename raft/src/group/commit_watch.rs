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
use crate::health::{CommitBlock, DiskHealth, GRAB_TIMEOUT};
use crate::log::group_id::GROUPS;
use crate::log::types::TypeConfig;
use crate::runtime::sleep_to_tick;

/// The time between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(250);

/// For how long a timely commit shows that slow disks suffice. A stop must be logged within 15 s.
const TIMELY_COUNTS_FOR: Duration = Duration::from_secs(8);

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
        let is_slow = !watch.slow_disks.delay_for.is_zero();
        groups
            .shards
            .has_slow_commits
            .store(is_slow, Ordering::Relaxed);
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
    slow_disks: SlowDisks,
}

/// Disks that are blocked, but do not hang, may still commit in time for a grab.
#[derive(Default)]
struct SlowDisks {
    /// For how much longer they count as fast enough.
    suffice_for: Duration,
    /// For how much longer a request may be waiting because of them.
    delay_for: Duration,
}

impl SlowDisks {
    /// Runs one round. `block` is what would prevent a commit without them. Returns whether they
    /// stop sales.
    fn observe(&mut self, block: Option<CommitBlock>, is_timely: bool) -> bool {
        self.suffice_for = self.suffice_for.saturating_sub(ROUND_INTERVAL);
        self.delay_for = self.delay_for.saturating_sub(ROUND_INTERVAL);
        // A primary that waits for the other data centre refuses payments, which is an outage.
        if block == Some(CommitBlock::Disks) {
            self.delay_for = GRAB_TIMEOUT;
        }
        if block.is_some() && is_timely {
            self.suffice_for = TIMELY_COUNTS_FOR;
        }
        block.is_some() && self.suffice_for.is_zero()
    }
}

impl CommitWatch {
    fn observe(&mut self, groups: &Groups) -> Option<CommitBlock> {
        let shards = &groups.shards;
        let last_round_at = self.last_round_at.replace(Instant::now());
        let was_frozen = last_round_at.is_some_and(|at| at.elapsed() > groups.lost_after());
        if was_frozen || shards.with_metrics(|metrics| metrics.state.is_leader()) != Some(true) {
            *self = CommitWatch {
                last_round_at: self.last_round_at,
                ..CommitWatch::default()
            };
            return None;
        }
        self.led_for += ROUND_INTERVAL;
        let applied = *shards.applied.borrow();
        let is_waiting =
            shards.pending.load(Ordering::Relaxed) > 0 || !shards.deciding.load(Ordering::Relaxed);
        let is_stuck = std::mem::replace(&mut self.applied, applied) == applied && is_waiting;
        self.waited = u32::from(is_stuck) * (self.waited + ROUND_INTERVAL);
        let mode = shards.sites.mode();
        let block_by = |fails: fn(DiskHealth) -> bool| {
            shards.with_metrics(|metrics| self.known_block(groups, metrics, &mode, fails))?
        };
        let has_committed = shards.has_timely_commit.swap(false, Ordering::Relaxed);
        if let Some(block) = block_by(|disk| disk.is_hanging) {
            self.slow_disks = SlowDisks::default();
            return Some(block);
        }
        // Appends to a blocked disk time out, so an idle cluster must assume the worst. A single
        // node sends none.
        let is_timely = has_committed || !is_waiting && groups.other_nodes().is_empty();
        let block = block_by(|disk| disk.is_blocked);
        let is_too_slow = self.slow_disks.observe(block, is_timely);
        // Payments then time out, or find no ready node. That is an outage, not a delay.
        if is_too_slow && (is_waiting || groups.is_any_disk_stalled()) {
            self.slow_disks.delay_for = Duration::ZERO;
        }
        (is_too_slow || self.waited >= GRAB_TIMEOUT)
            .then(|| block.unwrap_or(CommitBlock::Unexplained))
    }

    /// What prevents a commit, if it cannot use the disks for which `fails` is true.
    fn known_block(
        &self,
        groups: &Groups,
        metrics: &RaftMetrics<TypeConfig>,
        mode: &SiteMode,
        fails: fn(DiskHealth) -> bool,
    ) -> Option<CommitBlock> {
        let is_blocked = |id: &u64| fails(groups.health_of(*id).disk);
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

    /// The rounds, of the first 100, in which slow disks stop sales.
    fn stopped_rounds(is_timely: fn(u64) -> bool) -> Vec<u64> {
        let mut disks = SlowDisks::default();
        let stops = |round: &u64| disks.observe(BLOCK, is_timely(*round));
        (0..100).filter(stops).collect()
    }

    #[test]
    fn slow_disks_are_no_block_while_entries_commit_in_time() {
        let expected: Vec<u64> = (0..10).collect();
        assert_eq!(stopped_rounds(|round| round % 20 == 10), expected);
    }

    #[test]
    fn the_block_returns_once_the_timely_commits_stop() {
        let expected: Vec<u64> = (0..1).chain(33..100).collect();
        assert_eq!(stopped_rounds(|round| round == 1), expected);
    }

    #[test]
    fn a_primarys_wait_for_slow_disks_is_more_than_a_delay() {
        let mut disks = SlowDisks::default();
        disks.observe(Some(CommitBlock::OtherDc), true);
        assert_eq!(disks.delay_for, Duration::ZERO);
        disks.observe(BLOCK, true);
        assert_eq!(disks.delay_for, GRAB_TIMEOUT);
    }

    #[test]
    fn a_commit_before_the_block_does_not_delay_its_report() {
        let mut disks = SlowDisks::default();
        assert!(!disks.observe(None, true));
        assert!(disks.observe(BLOCK, false));
    }
}
