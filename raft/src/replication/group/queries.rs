//! What the groups of a node know about the cluster. These queries contact no other node.

use std::time::Duration;

use qiang_storage::GroupId;

use super::groups::Groups;
use crate::base::cluster::desired_state::Cluster;
use crate::base::health_state::PeerHealth;
use crate::replication::group::raft::GroupRaft;
use crate::replication::lease::leadership::Leadership;
use crate::replication::log::group_id::{META_GROUP, SALES_GROUP};

/// For readiness, a voter counts as lost after this much silence. Network stalls are shorter.
const VOTER_LOST_AFTER: Duration = Duration::from_secs(2);

impl Groups {
    /// This node's copy of the desired state.
    pub fn cluster(&self) -> Cluster {
        self.meta_state.borrow().cluster.as_ref().clone()
    }

    /// Ids of the cluster's other nodes, as far as this node knows, ascending.
    pub fn other_nodes(&self) -> Vec<u64> {
        let state = self.meta_state.borrow();
        state.cluster.nodes.keys().copied().filter(|id| *id != self.node_id).collect()
    }

    /// The cluster's active protocol. No message of a newer protocol may be sent.
    pub fn protocol_version(&self) -> u16 {
        self.peers.credentials().active_protocol()
    }

    /// How long a node may be silent before it counts as lost.
    pub fn lost_after(&self) -> Duration {
        VOTER_LOST_AFTER.max(2 * self.timing.quorum_timeout())
    }

    /// Whether this node has recently had a heartbeat of `node`, or is that node.
    pub fn reaches(&self, node: u64) -> bool {
        node == self.node_id || self.liveness.silent_for(node) < self.lost_after()
    }

    /// Whether this node has recently been in contact with more than half of these voters.
    pub fn reaches_majority_of(&self, voters: &[u64]) -> bool {
        2 * voters.iter().filter(|id| self.reaches(**id)).count() > voters.len()
    }

    /// Whether `node` does not respond to this node's requests. Its heartbeats may still arrive,
    /// if the link has failed in one direction.
    pub fn is_silent(&self, node: u64) -> bool {
        self.liveness.unanswered_for(node) >= 2 * self.lost_after()
    }

    /// The health of this node, or what another node's recent heartbeats report.
    pub fn health_of(&self, node: u64) -> PeerHealth {
        if node != self.node_id {
            return self.liveness.health_of(node, self.lost_after());
        }

        let local_health = *self.shards.health();
        PeerHealth {
            disk: local_health.disk,
            has_stopped_shards: self.shards.stopped().is_some(),
            commit_block: local_health.reported_block,
        }
    }

    pub fn is_any_disk_stalled(&self) -> bool {
        let is_stalled = |id| self.health_of(id).disk.is_stalled;
        is_stalled(self.node_id) || self.other_nodes().into_iter().any(is_stalled)
    }

    /// Whether readers may use this node's sales log. False if the node is excluded, superseded or
    /// diverged. Its log may then be incomplete, and readers could not detect that.
    pub fn is_log_readable(&self) -> bool {
        let is_excluded = self.peers.credentials().exclusion().is_some();
        let is_out = is_excluded || self.shards.permit.is_refused();
        !is_out && !self.divergence(SALES_GROUP).is_diverged()
    }

    /// The id of the change feed. While it stays the same, a cursor always names the same flow.
    pub fn history(&self) -> String {
        self.store.identity().history().to_owned()
    }

    /// The cluster's incarnation (epoch), which each recovery raises.
    pub fn incarnation(&self) -> u64 {
        self.peers.credentials().identity().incarnation
    }

    /// Whether this node leads the meta group and a quorum has recently acknowledged it.
    pub fn is_confirmed_meta_leader(&self) -> bool {
        let lease = self.timing.lease();
        let leads = |raft: &GroupRaft| {
            raft.with_metrics(|metrics| Leadership(metrics).has_recent_quorum(lease))
        };
        self.raft(META_GROUP).as_ref().is_some_and(leads)
    }

    /// On the leader of `group`: whether a node is alive, has caught up and has a working disk.
    pub fn is_healthy(&self, group: GroupId, node: u64) -> bool {
        self.liveness.is_alive(node)
            && self.is_follower_current(group, node)
            && !self.health_of(node).disk.is_failing()
    }
}
