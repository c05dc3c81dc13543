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
}

impl CommitWatch {
    fn observe(&mut self, groups: &Groups) -> Option<CommitBlock> {
        let shards = &groups.shards;
        let last_round_at = self.last_round_at.replace(Instant::now());
        let was_frozen = last_round_at.is_some_and(|at| at.elapsed() > groups.lost_after());
        if was_frozen || shards.with_metrics(|metrics| metrics.state.is_leader()) != Some(true) {
            (self.led_for, self.waited) = (Duration::ZERO, Duration::ZERO);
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
