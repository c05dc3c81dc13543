//! The reconciler, which moves the cluster towards its desired state. For the groups that it leads,
//! each node adds learners, changes voters, removes nodes and transfers leadership.
//!
//! Invariant: repeating or missing a step is safe, and no caller waits for one. Each round compares
//! the desired state with the groups' actual state and reduces the difference.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::{WatchReceiver, WatchSender};
use qiang_storage::{GroupId, node_number};
use tokio::time::{Instant, timeout};

use crate::base::cluster::desired_state::{Cluster, ClusterChange};
use crate::base::cluster::member::{Duty, Member};
use crate::base::cluster::state::MetaState;
use crate::base::runtime::spawn;
use crate::operation::control::first_revision::write_first_revision;
use crate::operation::control::group_changes::GroupChanges;
use crate::operation::control::leader_transfer::LeaderTransfer;
use crate::operation::control::membership::{MembershipStep, due_step, take_step};
use crate::operation::control::meta_leader::{MetaLeader, with_working_disks};
use crate::operation::control::upgrade::Upgrade;
use crate::operation::messages::MetaResponse;
use crate::operation::status::survey::fetch_members;
use crate::replication::clock::agreed_time::AgreedTime;
use crate::replication::group::groups::Groups;
use crate::replication::group::raft::GroupRaft;
use crate::replication::group::status::members;
use crate::replication::lease::leadership::Leadership;
use crate::replication::log::group_id::{GROUPS, META_GROUP, name};

/// Maximum time between two rounds. A change of the desired state also starts a round.
const ROUND_INTERVAL: Duration = Duration::from_millis(250);

/// Minimum time that a new leader keeps its leadership before transferring it to the planned
/// leader.
const LEADERSHIP_MIN: Duration = Duration::from_secs(2);

/// Maximum backoff between transfer attempts. Each attempt briefly pauses the sale, even if it
/// fails because the target is slow.
const TRANSFER_BACKOFF_MAX: Duration = Duration::from_mins(2);

/// Maximum backoff after a successful transfer. It applies if the leadership returns to this node.
const TRANSFER_BACKOFF_AFTER_SUCCESS: Duration = Duration::from_secs(8);

/// How long a voter may be unreachable or stalled before it is replaced. This outlasts a reboot.
const REPLACED_AFTER: Duration = Duration::from_mins(10);

/// Timeout of one membership change. After it, the next round plans again.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// State that the reconciler keeps between rounds.
#[derive(Default)]
struct ReconcilerState {
    /// For each group that this node leads, when it became the leader.
    leads_since: BTreeMap<GroupId, Instant>,
    /// The last transfer attempt for each group.
    tried: BTreeMap<GroupId, TransferAttempt>,
    /// When this node last checked for leaving, lost and readdressed nodes.
    swept_at: Option<Instant>,
    /// For each node that reports a stalled disk, since when it does.
    stalled_since: BTreeMap<u64, Instant>,
    /// When to check next whether the cluster can switch to a newer protocol.
    upgrade_check_at: Option<Instant>,
}

/// An attempt to transfer a group's leadership.
struct TransferAttempt {
    /// The target node and the revision of the desired state.
    wanted: (u64, u64),
    at: Instant,
    /// The backoff before the next attempt.
    pause: Duration,
}

impl ReconcilerState {
    /// Whether to attempt the `wanted` transfer now. If another attempt is needed soon after the
    /// last one, then the last one failed or the leadership came back. In that case the backoff
    /// doubles.
    fn may_try(&mut self, group: GroupId, wanted: (u64, u64), now: Instant) -> bool {
        let last_attempt = self.tried.get(&group).filter(|attempt| attempt.wanted == wanted);
        let pause = match last_attempt {
            Some(TransferAttempt { at, pause, .. }) if now < *at + *pause => return false,
            Some(TransferAttempt { at, pause, .. }) if now < *at + 4 * *pause => {
                TRANSFER_BACKOFF_MAX.min(2 * *pause)
            }
            _ => LEADERSHIP_MIN / 2,
        };

        self.tried.insert(group, TransferAttempt { wanted, at: now, pause });
        true
    }

    /// Records which nodes have a stalled disk now.
    fn observe_stalled(&mut self, stalled: impl Iterator<Item = u64>, now: Instant) {
        let since = |id| (id, self.stalled_since.get(&id).copied().unwrap_or(now));
        self.stalled_since = stalled.map(since).collect();
    }

    /// Records that this node does not lead the group.
    fn on_not_leader(&mut self, group: GroupId, leader: Option<u64>) {
        self.leads_since.remove(&group);
        if let Some(attempt) = self.tried.get_mut(&group)
            && Some(attempt.wanted.0) == leader
        {
            attempt.pause = attempt.pause.min(TRANSFER_BACKOFF_AFTER_SUCCESS);
        }
    }
}

/// The task that moves the cluster towards its desired state.
pub struct Reconciler {
    pub(super) groups: Arc<Groups>,
    pub(super) clock: AgreedTime,
    pub(super) meta: MetaLeader,
    pub(super) upgrade: Arc<Upgrade>,
    pub(super) transfer: LeaderTransfer,
    pub(super) changes: GroupChanges,
}

impl Reconciler {
    /// Runs until the node stops.
    pub async fn run(self) {
        let mut state = self.groups.meta_state.subscribe();
        let mut reconciler = ReconcilerState::default();
        loop {
            // Run a round on a change of the meta state, or after the interval.
            let _ = timeout(ROUND_INTERVAL, state.changed()).await;

            if let Some(fault) = self.groups.store.fault() {
                // This node cannot commit, but its heartbeats would keep it the leader. Stop the
                // groups so that the others elect a new one.
                tracing::error!(fault, "the store has failed; stopping every group on this node");
                self.groups.stop_all().await;
                return;
            }

            let meta_state = state.borrow_and_update().clone();
            let credentials = self.groups.peers.credentials();
            if credentials.upgrade_protocol(meta_state.protocol).await.is_err() {
                // The store has logged the error, and the next round stops every group.
                continue;
            }

            self.apply_meta_state(&meta_state);
            self.upgrade.observe_readiness();

            let cluster = meta_state.cluster;
            if cluster.revision == 0 {
                write_first_revision(&self.groups, &self.meta, &self.upgrade).await;
                continue;
            }
            self.reconcile(&cluster, &mut reconciler).await;
        }
    }

    /// Updates the protocol, peer addresses and member lists from the meta state.
    pub fn apply_meta_state(&self, state: &MetaState) {
        let groups = &self.groups;
        let cluster = &state.cluster;
        groups.shards.upgrade_protocol(groups.protocol_version());
        for (id, member) in &cluster.nodes {
            groups.peers.set_address(*id, &member.info.peer_address);
        }

        let members = cluster.nodes.keys().copied().collect();
        let removed = cluster.removed.iter().copied().collect();
        groups.liveness.retain(|node| !cluster.removed.contains(&node));
        self.clock.retain(|node| cluster.nodes.contains_key(&node));
        groups.peers.credentials().set_nodes(members, removed);
    }

    async fn reconcile(&self, cluster: &Cluster, reconciler: &mut ReconcilerState) {
        for group in GROUPS {
            self.reconcile_group(cluster, group, reconciler).await;
        }

        // Check the nodes themselves less often than the groups.
        if reconciler.swept_at.is_none_or(|at| at.elapsed() >= 4 * ROUND_INTERVAL) {
            reconciler.swept_at = Some(Instant::now());
            self.sweep_nodes(cluster, reconciler).await;
        }
    }

    /// On a group's leader: starts the next change of its membership or leadership, if one is due.
    async fn reconcile_group(
        &self,
        cluster: &Cluster,
        group: GroupId,
        reconciler: &mut ReconcilerState,
    ) {
        let Some(raft) = self.groups.raft(group) else {
            return;
        };
        if !raft.is_leader() {
            reconciler.on_not_leader(group, raft.with_metrics(|metrics| metrics.current_leader));
            return;
        }

        let leads_since = *reconciler.leads_since.entry(group).or_insert_with(Instant::now);
        let successors = self.planned_leaders(cluster, group, &raft);

        // If this node must stop leading or must leave the group, it transfers leadership first. If
        // it left the group while leading, a successor could be elected before this node's lease
        // has expired.
        let may_lead = cluster.nodes.get(&self.groups.node_id).is_some_and(Member::leads);
        let must_step_down = !may_lead || !cluster.voters().contains(&self.groups.node_id);
        if must_step_down && !successors.is_empty() {
            self.transfer.transfer_as_planned(group, successors);
        } else if let Some(step) = due_step(&self.groups, cluster, group, &raft).await {
            self.spawn_step(group, raft, step);
        } else if let Some(node) = successors.first()
            && leads_since.elapsed() >= LEADERSHIP_MIN
            && !self.changes.is_running(group)
            && reconciler.may_try(group, (*node, cluster.revision), Instant::now())
        {
            self.transfer.transfer_as_planned(group, successors);
        }
    }

    /// Takes a membership step in the background, unless the group is already being changed.
    fn spawn_step(&self, group: GroupId, raft: GroupRaft, step: MembershipStep) {
        if !self.changes.begin(group) {
            return;
        }

        let changes = self.changes.clone();
        spawn(async move {
            let result = timeout(CHANGE_TIMEOUT, take_step(group, &raft, step)).await;
            if let Ok(Err(error)) = result {
                tracing::debug!(
                    group = name(group),
                    error,
                    "membership change failed; it will be retried"
                );
            }
            changes.end(group);
        });
    }

    /// Checks for stalled, leaving, lost and readdressed nodes, and for a due protocol switch.
    async fn sweep_nodes(&self, cluster: &Cluster, reconciler: &mut ReconcilerState) {
        let is_stalled = |id: &u64| self.groups.health_of(*id).disk.is_stalled;
        let stalled = cluster.nodes.keys().copied().filter(is_stalled);
        reconciler.observe_stalled(stalled, Instant::now());

        if self.groups.raft(META_GROUP).is_some_and(|raft| raft.is_leader()) {
            self.retire_nodes(cluster).await;
            self.replace_lost_voters(cluster, reconciler).await;
            if reconciler.upgrade_check_at <= Some(Instant::now()) {
                let wait = self.upgrade.switch_if_due().await;
                reconciler.upgrade_check_at = Some(Instant::now() + wait);
            }
        }

        self.readdress(cluster).await;
    }

    /// On the meta leader: completes the removal of nodes that have left their groups.
    async fn retire_nodes(&self, cluster: &Cluster) {
        let leaving = cluster.nodes.iter().filter(|(_, member)| member.duty == Duty::Leaving);
        for (leaving, _) in leaving {
            // Ask the leader of each group. If a leader does not respond, the node counts as a
            // member.
            let mut has_left = true;
            for group in GROUPS {
                let mut leader_responded = false;
                for other in cluster.voters() {
                    let members = fetch_members(&self.groups, *other, group).await;
                    if let Some(members) = members.filter(|members| members.leads) {
                        leader_responded = true;
                        has_left &= !members.voters.contains(leaving);
                        // The node stays a meta learner so that it learns of its removal.
                        has_left &= group == META_GROUP || !members.learners.contains(leaving);
                        break;
                    }
                }

                if !leader_responded || !has_left {
                    has_left = false;
                    break;
                }
            }

            if has_left {
                let change = ClusterChange::Retire { node_id: *leaving };
                match self.meta.change_cluster(change).await {
                    Ok(_) => {
                        let node = node_number(*leaving);
                        tracing::info!(node, "the node has left the cluster");
                    }
                    Err(answer) => {
                        tracing::debug!(
                            ?answer,
                            node = node_number(*leaving),
                            "cannot record that a node has left; it will be retried"
                        );
                    }
                }
            }
        }
    }

    /// On the meta leader: replaces voters that have been unreachable or stalled for a long time.
    /// Another node of the same data centre takes over the vote, so every majority still spans both
    /// centres.
    async fn replace_lost_voters(&self, cluster: &Cluster, reconciler: &ReconcilerState) {
        if !self.groups.is_confirmed_meta_leader() {
            return;
        }

        let liveness = &self.groups.liveness;
        let alive = with_working_disks(&self.groups, liveness.alive());
        let lost_for = |id: &u64| {
            let stalled_for = reconciler.stalled_since.get(id).map(Instant::elapsed);
            liveness.silent_for(*id).max(stalled_for.unwrap_or_default())
        };

        let voters = cluster.voters().iter().filter(|id| **id != self.groups.node_id);
        for lost in voters.filter(|id| lost_for(id) >= REPLACED_AFTER) {
            let change = ClusterChange::Replace { node_id: *lost };
            // Usually there is no spare node to take over the vote.
            if cluster.decide(&change, &alive).is_ok()
                && self.meta.change_cluster(change).await.is_ok()
            {
                tracing::warn!(
                    node = node_number(*lost),
                    "replaced an unreachable or stalled voter with another node"
                );
            }
        }
    }

    /// The healthy nodes that should lead a group instead of this node, best first.
    fn planned_leaders(&self, cluster: &Cluster, group: GroupId, raft: &GroupRaft) -> Vec<u64> {
        let own_id = self.groups.node_id;
        let dc = |id: u64| cluster.nodes.get(&id).map(|member| member.info.dc.as_str());
        let leads = |id: u64| cluster.nodes.get(&id).is_some_and(Member::leads);
        let is_planned = |id: u64| match group {
            META_GROUP => leads(id) && dc(id) == Some(&cluster.preferred_dc),
            _ => cluster.placement.leader == Some(id),
        };

        let leaves = !cluster.voters().contains(&own_id);
        let must_step_down = leaves || !leads(own_id);
        let is_stalled = self.groups.health_of(own_id).disk.is_stalled;
        let stays = if is_stalled { !self.can_elect_successor(raft) } else { is_planned(own_id) };
        if stays && !must_step_down {
            return Vec::new();
        }

        let is_voter = |id: u64| {
            raft.with_metrics(|metrics| {
                metrics.membership_config.voter_ids().any(|voter| voter == id)
            })
        };

        let is_eligible = |id: &u64| {
            let is_witness = cluster.nodes.get(id).is_some_and(Member::is_witness);
            *id != own_id && !is_witness && is_voter(*id) && self.groups.is_healthy(group, *id)
        };

        // If this node must not lead, any eligible node may take over, not just the planned one. If
        // this node leaves the group, any voter may take over.
        let primary = cluster.primary_dc().filter(|primary_dc| dc(own_id) == Some(*primary_dc));
        let is_slow = |id: u64| self.groups.health_of(id).disk.is_slow;
        // A slow disk is still better than a stalled one.
        let works = |id: u64| !self.groups.health_of(id).disk.is_failing();
        let relieves = |id: u64| {
            leads(id) && works(id) && primary.is_none_or(|primary_dc| dc(id) == Some(primary_dc))
        };

        let is_wanted = |id: &u64| {
            if is_stalled && !must_step_down {
                return relieves(*id);
            }
            // Another voter would time out and win while a slow target stores its vote. Each
            // attempt would then stop sales for an election.
            is_planned(*id) && !is_slow(*id) || must_step_down && leads(*id) || leaves
        };

        let mut candidates: Vec<u64> =
            cluster.voters().iter().copied().filter(is_wanted).filter(is_eligible).collect();
        let is_away = |id: u64| dc(id) != Some(&cluster.preferred_dc);
        candidates
            .sort_by_key(|id| (is_slow(*id), !is_planned(*id), !leads(*id), is_away(*id), *id));
        candidates
    }

    /// Whether this leader has a quorum, and a majority of the voters can sync a vote. Otherwise a
    /// transfer would leave the group without any leader.
    fn can_elect_successor(&self, raft: &GroupRaft) -> bool {
        let groups = &self.groups;
        let (has_quorum, (voters, _)) = raft.with_metrics(|metrics| {
            let timeout = groups.timing.quorum_timeout();
            (Leadership(metrics).has_recent_quorum(timeout), members(metrics))
        });

        let can_vote = |id: &&u64| {
            let health = groups.health_of(**id);
            groups.reaches(**id) && !health.disk.is_failing() && !health.has_stopped_shards
        };
        has_quorum && 2 * voters.iter().filter(can_vote).count() > voters.len()
    }

    /// Announces this node's addresses if they differ from those in the desired state.
    async fn readdress(&self, cluster: &Cluster) {
        let info = &self.groups.info;
        let recorded_info = cluster.nodes.get(&self.groups.node_id).map(|member| &member.info);
        if recorded_info.is_some_and(|recorded_info| recorded_info != info)
            && let MetaResponse::Refused(why) = self.meta.announce_address(info.clone()).await
        {
            tracing::warn!(why, "the cluster rejected this node's new addresses");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_transfers_back_off_and_a_new_target_is_tried_at_once() {
        let mut reconciler = ReconcilerState::default();
        let begun = Instant::now();
        let mut tries = |wanted, seconds: std::ops::Range<u64>| {
            let at = seconds.map(|second| begun + Duration::from_secs(second));
            at.filter(|at| reconciler.may_try(META_GROUP, wanted, *at)).count()
        };
        assert_eq!(tries((1, 7), 0..1000), 15, "every second, then every other one, and so on");
        assert_eq!(tries((2, 8), 1000..1001), 1, "the operator wants another");
        assert_eq!(tries((1, 9), 1001..1002), 1, "or the same one in a new revision");
    }

    #[test]
    fn a_disk_that_recovers_starts_its_next_stall_anew() {
        let mut reconciler = ReconcilerState::default();
        let begun = Instant::now();
        let at = |second| begun + Duration::from_secs(second);
        for (second, stalled) in [(0, vec![2, 3]), (1, vec![2]), (2, vec![2, 3])] {
            reconciler.observe_stalled(stalled.into_iter(), at(second));
        }
        assert_eq!(reconciler.stalled_since, [(2, at(0)), (3, at(2))].into());
    }

    #[test]
    fn successful_transfers_are_repeated_within_seconds() {
        let mut reconciler = ReconcilerState::default();
        let begun = Instant::now();
        for second in (0..900).step_by(9) {
            let at = begun + Duration::from_secs(second);
            assert!(reconciler.may_try(META_GROUP, (1, 7), at), "at {second} s");
            reconciler.on_not_leader(META_GROUP, Some(1));
        }
    }
}
