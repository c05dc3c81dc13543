//! On the sales leader: detects that no grab can be acknowledged, although Raft may report a
//! quorum. An idle cluster has no entry that could wait, so the leader also looks at the disks and
//! at the responses of its followers. Heartbeats carry the result to the other nodes.
//!
//! Invariant: a node that does not lead reports no block. The configured request timeout affects
//! only what is reported, and neither expiry nor a primary.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::Instant as _;
use tokio::time::Instant;

use super::disk_probe::DiskProbe;
use crate::base::health_state::{CommitBlock, DiskHealth, GRAB_TIMEOUT, OwnHealth};
use crate::base::runtime::sleep_to_tick;
use crate::replication::group::groups::Groups;
use crate::replication::log::group_id::GROUPS;

/// The time between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(250);

/// For how long a commit shows how fast slow disks are. A stop must be logged within 15 s.
const COMMIT_COUNTS_FOR: Duration = Duration::from_secs(8);

/// Late commits are a stop once they have gone on for this long. One pause of a disk also ends with
/// a few late commits.
const LATE_FOR_MAX: Duration = Duration::from_secs(4);

/// Probes the disk and watches the commits, until the store fails or the task is dropped.
pub async fn run_health_monitor(groups: Arc<Groups>) {
    let mut probe = DiskProbe::new(groups.timing, Instant::now());
    let mut watch = CommitWatch::default();
    let shards = &groups.shards;
    let mut last_round_at = Instant::now();

    while groups.store.fault().is_none() {
        let log_wait = GROUPS
            .iter()
            .filter_map(|id| groups.store.log(*id).ok())
            .map(|log| groups.sync_progress.stalled_for(&log))
            .max();
        shards.health().disk = probe.observe(&groups.store, log_wait.unwrap_or_default());

        let was_frozen = last_round_at.elapsed() > groups.lost_after();
        last_round_at = Instant::now();
        let commit = shards.health().last_commit.take();
        if was_frozen || shards.with_metrics(|metrics| metrics.state.is_leader()) != Some(true) {
            watch = CommitWatch::default();
        } else {
            watch.observe(&groups, commit);
        }

        watch.publish(&mut shards.health());
        sleep_to_tick(ROUND_INTERVAL).await;
    }

    CommitWatch::default().publish(&mut shards.health());
}

/// Whether a commit leaves its grabs a tenth of their timeout.
fn is_timely(took: Duration, timeout: Duration) -> bool {
    took < timeout / 10 * 9
}

/// The times are sums of rounds, so that a frozen process does not count its pause.
#[derive(Default)]
struct CommitWatch {
    led_for: Duration,
    applied: u64,
    /// For how long the leader has waited for a commit without getting one.
    waited: Duration,
    slow_disks: SlowDisks,
    block: Option<(CommitBlock, Instant)>,
    late_commits: LateCommits,
    reported_block: Option<CommitBlock>,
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
            self.suffice_for = COMMIT_COUNTS_FOR;
        }

        block.is_some() && self.suffice_for.is_zero()
    }
}

/// Compares the commits with the configured request timeout, which the other rules ignore.
#[derive(Default)]
struct LateCommits {
    /// For how long every commit has been late.
    late_for: Option<Duration>,
    /// For how much longer the last commit decides whether sales have stopped.
    decides_for: Duration,
    since_commit: Duration,
}

impl LateCommits {
    /// Runs one round. Returns whether commits are too late, if they show that.
    fn observe(&mut self, commit: Option<Duration>, timeout: Duration) -> Option<bool> {
        self.late_for = self.late_for.map(|time| time + ROUND_INTERVAL);
        self.decides_for = self.decides_for.saturating_sub(ROUND_INTERVAL);
        self.since_commit += ROUND_INTERVAL;

        // Late commits with idle time between them are separate pauses.
        if self.since_commit > COMMIT_COUNTS_FOR {
            self.late_for = None;
        }

        if let Some(took) = commit {
            self.since_commit = Duration::ZERO;
            let decides = if is_timely(took, timeout) {
                self.late_for = None;
                !is_timely(took, GRAB_TIMEOUT)
            } else {
                *self.late_for.get_or_insert_default() >= LATE_FOR_MAX
            };
            self.decides_for = if decides { COMMIT_COUNTS_FOR } else { Duration::ZERO };
        }

        (!self.decides_for.is_zero()).then_some(self.late_for.is_some())
    }
}

impl CommitWatch {
    fn publish(&self, health: &mut OwnHealth) {
        health.commit_block = self.block;
        health.reported_block = self.reported_block;
        health.has_slow_commits = !self.slow_disks.delay_for.is_zero();
    }

    /// Runs one round on the leader.
    fn observe(&mut self, groups: &Groups, commit: Option<(Duration, bool)>) {
        self.led_for += ROUND_INTERVAL;

        // With a backlog, even the newest grab of an entry has first waited for earlier commits.
        let in_time =
            |(took, has_backlog): (_, bool)| is_timely(took, GRAB_TIMEOUT) && !has_backlog;
        let block = self.find_block(groups, commit.is_some_and(in_time));
        if self.block.map(|(known, _)| known) != block {
            self.block = block.map(|block| (block, Instant::now()));
        }

        let timeout = groups.shards.health().request_timeout.unwrap_or(GRAB_TIMEOUT);
        let took = commit.map(|(took, _)| took);
        self.reported_block = match self.late_commits.observe(took, timeout) {
            Some(true) => block.or(self.known_block(groups, |disk| disk.is_slow)),
            Some(false) => None,
            None => block,
        };
    }

    fn find_block(&mut self, groups: &Groups, has_committed: bool) -> Option<CommitBlock> {
        let shards = &groups.shards;
        let applied = *shards.applied.borrow();
        let is_waiting =
            shards.pending.load(Ordering::Relaxed) > 0 || !shards.deciding.load(Ordering::Relaxed);

        self.waited += ROUND_INTERVAL;
        if std::mem::replace(&mut self.applied, applied) != applied || !is_waiting {
            self.waited = Duration::ZERO;
        }

        if let Some(block) = self.known_block(groups, |disk| disk.is_hanging) {
            self.slow_disks = SlowDisks::default();
            return Some(block);
        }

        // Appends to a blocked disk time out, so an idle cluster must assume the worst. A single
        // node sends none.
        let is_timely = has_committed || !is_waiting && groups.other_nodes().is_empty();
        let block = self.known_block(groups, |disk| disk.is_blocked);
        let is_too_slow = self.slow_disks.observe(block, is_timely);
        // Payments then time out, or find no ready node. That is an outage, not a delay.
        if is_too_slow && (is_waiting || groups.is_any_disk_stalled()) {
            self.slow_disks.delay_for = Duration::ZERO;
        }

        (is_too_slow || self.waited >= GRAB_TIMEOUT)
            .then(|| block.unwrap_or(CommitBlock::Unexplained))
    }

    /// What prevents a commit, if it cannot use the disks for which `fails` is true.
    fn known_block(&self, groups: &Groups, fails: fn(DiskHealth) -> bool) -> Option<CommitBlock> {
        let (heartbeats, config) = groups.shards.with_metrics(|metrics| {
            (metrics.heartbeat.clone(), metrics.membership_config.clone())
        })?;

        let mode = groups.shards.sites.mode();
        let is_blocked = |id: &u64| fails(groups.health_of(*id).disk);
        let responds = |id: &u64| {
            let acked_at = heartbeats.as_ref().and_then(|all| *all.get(id)?);
            let silence = acked_at.map_or(Duration::MAX, |at| at.into_inner().elapsed());
            *id == groups.node_id || silence.min(self.led_for) < groups.lost_after()
        };
        let stores = |id: &u64| responds(id) && !is_blocked(id);
        let lacks_majority = |voters: &BTreeSet<u64>| {
            2 * voters.iter().filter(|id| stores(id)).count() <= voters.len()
        };

        let voter_sets = config.membership().get_joint_config();
        if let Some(voters) = voter_sets.iter().find(|voters| lacks_majority(voters)) {
            // Without a blocked disk, the quorum is lost, which Raft's own metrics show.
            return voters.iter().any(is_blocked).then_some(CommitBlock::Disks);
        }

        let is_covered = |dc: &str| config.nodes().any(|(id, info)| info.dc == dc && stores(id));
        let lacks_dc = config
            .nodes()
            .map(|(_, info)| info.dc.as_str())
            .any(|dc| mode.requires(dc) && !is_covered(dc));
        lacks_dc.then_some(CommitBlock::OtherDc)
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

    /// What commits of this length show about a timeout, in the last 100 of 200 rounds.
    fn are_late(commit_ms: u64, timeout_ms: u64) -> BTreeSet<Option<bool>> {
        let [took, timeout] = [commit_ms, timeout_ms].map(Duration::from_millis);
        let mut commits = LateCommits::default();
        let observe = |round: u64| {
            let has_committed = round * 250 % commit_ms < 250;
            commits.observe(has_committed.then_some(took), timeout)
        };
        let rounds: Vec<Option<bool>> = (0..200).map(observe).collect();
        rounds.into_iter().skip(100).collect()
    }

    #[test]
    fn commits_are_late_by_the_configured_request_timeout() {
        assert_eq!(are_late(1_300, 1_000), [Some(true)].into());
        assert_eq!(are_late(7_000, 30_000), [Some(false)].into());
        // The rules for the default timeout are right about these.
        assert_eq!(are_late(500, 1_000), [None].into());
        assert_eq!(are_late(1_300, 5_000), [None].into());
    }

    #[test]
    fn late_commits_far_apart_are_no_stop() {
        let (mut commits, timeout) = (LateCommits::default(), Duration::from_secs(1));
        for round in 0..300 {
            let commit = (round % 100 == 0).then_some(3 * timeout);
            assert_eq!(commits.observe(commit, timeout), None);
        }
    }

    #[test]
    fn the_late_commits_after_one_pause_are_no_stop() {
        let (mut commits, timeout) = (LateCommits::default(), Duration::from_secs(1));
        for round in 0..100 {
            let commit = (round < 3).then_some(3 * timeout);
            assert_eq!(commits.observe(commit, timeout), None);
        }
    }
}
