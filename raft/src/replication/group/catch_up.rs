//! Tracks which replicas have caught up. Every node tracks its own replica, for readiness. A leader
//! also tracks its followers, for membership changes and leadership transfers.
//!
//! The tracking uses only data from Raft's own messages, so the other nodes may run any version.

// Readiness does not require that the cluster tolerates another failure. After one failure, the
// load balancer would then drop every node.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::RaftMetrics;
use qiang_storage::GroupId;
use tokio::time::Instant;

use crate::base::runtime::sleep_to_tick;
use crate::replication::group::groups::Groups;
use crate::replication::group::replication_lag::ReplicationLag;
use crate::replication::lease::leadership::Leadership;
use crate::replication::log::group_id::{GROUPS, META_GROUP, SALES_GROUP};
use crate::replication::log::types::TypeConfig;

/// How often the lags are sampled. A lag is overestimated by at most this much.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// How often a starting node checks whether it has the cluster's configuration.
const CONFIG_POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The lags that this node observes.
#[derive(Default)]
pub struct ReplicationLags(Mutex<BTreeMap<GroupId, GroupLags>>);

#[derive(Default)]
struct GroupLags {
    /// This node's lag. It is measured in applied entries, which a node needs to read or to lead.
    local: ReplicationLag,
    /// The followers' lags. They are measured in acknowledged entries, which a quorum counts.
    followers: BTreeMap<u64, ReplicationLag>,
}

/// Samples the lags until the task is dropped.
pub async fn run_lag_sampler(groups: Arc<Groups>) {
    loop {
        sleep_to_tick(SAMPLE_INTERVAL).await;
        for group in GROUPS {
            groups.with_lags(group, |_, _| ());
        }
    }
}

/// Waits until the meta group has first caught up, and then lets orders expire. Before that, this
/// node may lack a hold of expiry that an operator set while it was down.
pub async fn wait_for_current_config(groups: Arc<Groups>) {
    let has_caught_up = || match groups.raft(META_GROUP) {
        Some(raft) if raft.is_leader() => {
            raft.with_metrics(|metrics| Leadership(metrics).is_caught_up())
        }
        _ => groups.has_caught_up(META_GROUP),
    };
    while !has_caught_up() {
        sleep_to_tick(CONFIG_POLL_INTERVAL).await;
    }

    let shards = &groups.shards;
    shards.has_current_config.store(true, Ordering::Release);
    shards.mailbox.wake();
}

impl Groups {
    /// Whether this node leads the group, or has applied nearly all that its leader has committed.
    pub fn has_caught_up(&self, group: GroupId) -> bool {
        let leads = self.raft(group).is_some_and(|raft| raft.is_leader());
        leads || self.has_applied_commits(group)
    }

    /// Whether this node has applied nearly all committed entries. A new leader may not have.
    pub fn has_applied_commits(&self, group: GroupId) -> bool {
        self.with_lags(group, |lags, _| lags.local.has_caught_up()) == Some(true)
    }

    /// The commit index at which this node's replica first caught up, if it ever did.
    pub fn caught_up_index(&self, group: GroupId) -> Option<u64> {
        self.lags.lock().get(&group)?.local.first_reached()
    }

    /// Records that this node's replica of the sales starts again from an empty state.
    pub(super) fn forget_caught_up_index(&self) {
        if let Some(lags) = self.lags.lock().get_mut(&SALES_GROUP) {
            lags.local.forget_first_reached();
        }
    }

    /// On the leader: whether `node` has acknowledged nearly all committed entries.
    pub fn is_follower_current(&self, group: GroupId, node: u64) -> bool {
        let is_current = |lags: &GroupLags, now| {
            lags.followers.get(&node).is_some_and(|lag| lag.is_current(now))
        };
        self.with_lags(group, is_current) == Some(true)
    }

    /// Takes a sample, then calls `inspect` with the lags and the time of the sample. Returns
    /// `None` if the group does not run here.
    fn with_lags<T>(
        &self,
        group: GroupId,
        inspect: impl FnOnce(&GroupLags, Instant) -> T,
    ) -> Option<T> {
        let raft = self.raft(group)?;
        let contact_timeout = 2 * self.liveness.liveness_timeout();
        let since_contact = self.since_leader_contact(group);
        let follows = since_contact.is_some_and(|elapsed| elapsed < contact_timeout);

        // For the sales group, Raft counts an entry as applied once it is queued for the sequencer.
        let applied = self.shard_group(group).map(|shards| *shards.applied.borrow());

        let mut lags = self.lags.lock();
        let lags = lags.entry(group).or_default();
        let now = Instant::now();
        raft.with_metrics(|metrics| {
            // Without recent contact with a leader or quorum, the commit index may be stale.
            let is_recent = follows || Leadership(metrics).has_recent_quorum(contact_timeout);
            let committed = metrics.cluster_committed.map(|log_id| log_id.index);
            let applied = applied.or(metrics.last_applied.map(|log_id| log_id.index));
            lags.local.observe(now, if is_recent { committed } else { None }, applied);
            lags.observe_followers(now, metrics);
        });
        Some(inspect(lags, now))
    }
}

impl ReplicationLags {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<GroupId, GroupLags>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl GroupLags {
    fn observe_followers(&mut self, now: Instant, metrics: &RaftMetrics<TypeConfig>) {
        let Some(progress) = &metrics.replication else {
            return self.followers.clear();
        };

        self.followers.retain(|node, _| progress.contains_key(node));
        let committed = metrics.cluster_committed.map(|log_id| log_id.index);
        for (node, matched) in progress {
            let lag = self.followers.entry(*node).or_default();
            lag.observe(now, committed, matched.map(|log_id| log_id.index));
        }
    }
}
