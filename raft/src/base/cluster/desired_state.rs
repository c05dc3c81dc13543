//! The desired state of the cluster: its nodes, their duties, and which of them vote and lead. It
//! is one small record, stored by the meta group. Each node's reconciler applies its own part.
//!
//! Invariant: the record is replaced as a whole, by compare-and-set on its revision. So concurrent
//! changes are serialized, and the second is validated against the result of the first.

use std::collections::{BTreeMap, BTreeSet};

use qiang_engine::codec::Since;
use qiang_engine::protocol;
use qiang_storage::node_number;
use serde::{Deserialize, Serialize};

use crate::base::cluster::history::{EarlierHistory, HistoryChange};
use crate::base::cluster::member::{DcError, Duty, Member, NodeInfo, WITNESS_DC};
use crate::base::cluster::placement::Placement;
use crate::base::cluster::primary::{Primary, PrimaryRefusal};

/// Maximum number of nodes in a cluster.
pub const NODES_MAX: usize = 64;

/// The desired state of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Cluster {
    /// Incremented by every change. 0 before the cluster is bootstrapped.
    pub revision: u64,
    /// Its nodes by id. No two have the same number.
    pub nodes: BTreeMap<u64, Member>,
    /// Ids of removed nodes. An id is never reused, but a node number can be.
    pub removed: BTreeSet<u64>,
    /// The data centre whose nodes lead.
    pub preferred_dc: String,
    /// Which nodes vote, and which should lead.
    pub placement: Placement,
    /// The latest history (change feed id), if the cluster has ever started a new one after losing
    /// committed entries.
    pub history: Since<{ protocol::LOG_COMPARISON }, HistoryChange>,
    /// If this cluster was restored: the id of the source cluster. The id is empty after a rebuild
    /// from SQL tables. A copy with its own lineage has none.
    pub restored_from: Since<{ protocol::RESTORE_SOURCES }, String>,
    /// The primary data centre, if the cluster has one.
    pub primary: Since<{ protocol::PRIMARY_DC }, Primary>,
    /// If this cluster has replaced another by a restore: the histories that it continues, oldest
    /// first.
    pub earlier_histories: Since<{ protocol::RECOVERY }, Vec<EarlierHistory>>,
}

/// A change requested by an operator or by a node. Operators identify nodes by number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterChange {
    /// The first node bootstraps the cluster.
    Found { node_id: u64, info: NodeInfo },
    /// A node joins.
    Add {
        node_id: u64,
        info: NodeInfo,
        /// Keeps the node a learner until it is added again without this flag.
        learner: bool,
    },
    /// A node has restarted with different addresses.
    Readdress {
        node_id: u64,
        /// Its new addresses, data centre and name.
        info: NodeInfo,
    },
    /// Starts or stops draining a node. A draining node hands over its leaderships.
    Drain {
        node_id: u64,
        /// Whether to start draining.
        drain: bool,
    },
    /// Starts the removal of a node.
    Remove {
        node_id: u64,
        /// Removes the node even if a group could lose its quorum.
        force: bool,
    },
    /// Completes the removal of a node that has left its groups.
    Retire { node_id: u64 },
    /// Moves all leaders to a data centre.
    PreferDc { dc: String },
    /// Moves the leader of the sales group to a node.
    Lead { node_id: u64 },
    /// Replaces an unreachable voter with another node of the same data centre.
    Replace {
        /// The unreachable node.
        node_id: u64,
    },
    /// Resets the voters and the leader to the planned placement.
    Rebalance,
    /// Records a recovery, after which only one data centre is left.
    Recovered { dc: String },
    /// Starts a new history.
    NewHistory(HistoryChange),
    /// Makes a data centre the primary.
    SetPrimary {
        dc: String,
        /// `None` keeps the current timeout.
        timeout_ms: Option<u64>,
    },
    /// Returns to the layout without a primary.
    ClearPrimary,
}

/// Why a change was rejected. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClusterRefusal {
    /// The node is already a member, or a reachable member has the same number.
    #[error("node {} is already a member of the cluster", node_number(*.0))]
    Duplicate(u64),
    #[error(
        "node {} was removed, and its data cannot be reused: delete its data directory, then start it with --join",
        node_number(*.0)
    )]
    Removed(u64),
    #[error("the cluster has no node {}", node_number(*.0))]
    UnknownNode(u64),
    /// The data centre's name is invalid, or it would be one too many.
    #[error(transparent)]
    Dc(#[from] DcError),
    #[error(transparent)]
    Primary(#[from] PrimaryRefusal),
    #[error("no node of data centre {0:?} can lead")]
    NoLeaders(String),
    #[error(
        "node {} is in data centre {dc:?}, and cannot change its data centre: add a new node in the other one, then remove this node",
        node_number(*.node_id)
    )]
    OtherDc {
        node_id: u64,
        /// Its current data centre.
        dc: String,
    },
    /// The node would replace a member of another data centre.
    #[error(
        "node {} is in data centre {dc:?}, and a node of another data centre cannot replace it: give the new node a free --node-id and its own address, or correct its --dc. To move the node, first run `qiang raft remove-node {}`",
        node_number(*.node_id), node_number(*.node_id)
    )]
    ReplacesOtherDc { node_id: u64, dc: String },
    #[error("node {} already has the address {address}", node_number(*.node_id))]
    AddressTaken {
        /// The node that has it.
        node_id: u64,
        address: String,
    },
    #[error("node {} cannot lead: it {why}", node_number(*.node_id))]
    CannotLead { node_id: u64, why: &'static str },
    /// The remaining reachable voters would not form a quorum.
    #[error(
        "removing node {} would leave the cluster without a quorum of reachable nodes; start the nodes that are down first, repair any stalled disk, or use --force",
        node_number(*.0)
    )]
    LosesQuorum(u64),
    /// No other node can take over the node's vote.
    #[error("no other node can take over the vote of node {}", node_number(*.0))]
    Irreplaceable(u64),
    /// The node is the only one that holds data.
    #[error("node {} is the only one that holds replicas: add another first", node_number(*.0))]
    LastNode(u64),
    /// The cluster already has the maximum number of nodes.
    #[error("the cluster already has the maximum of {NODES_MAX} nodes")]
    TooManyNodes,
    /// The first node has not written the first revision yet.
    #[error("the cluster is still being bootstrapped: try again in a moment")]
    NotFounded,
    /// The change would have no effect.
    #[error("{0}")]
    Nothing(String),
}

impl Cluster {
    /// Whether `change` adds a node that is already a member and already has the requested role.
    pub(crate) fn has_added(&self, change: &ClusterChange) -> bool {
        let ClusterChange::Add { node_id, learner, .. } = change else {
            return false;
        };

        self.nodes.get(node_id).is_some_and(|member| {
            member.duty != Duty::Leaving && (member.duty == Duty::Spare) == *learner
        })
    }

    /// Resolves a node number or id to the node's id.
    ///
    /// # Errors
    /// If there is no such node.
    pub fn find(&self, node: u64) -> Result<u64, ClusterRefusal> {
        self.nodes
            .keys()
            .copied()
            .find(|id| *id == node || node_number(*id) == node)
            .ok_or(ClusterRefusal::UnknownNode(node))
    }

    /// How many of `voters` each data centre has. It lists every data centre with a member.
    pub fn voters_by_dc(&self, voters: &[u64]) -> BTreeMap<&str, usize> {
        let mut counts = BTreeMap::new();
        for (id, member) in &self.nodes {
            *counts.entry(&*member.info.dc).or_default() += usize::from(voters.contains(id));
        }
        counts
    }

    /// The data centre that has a majority of `voters` by itself, if any. It can acknowledge a grab
    /// before the other data centre has stored that grab. `None` if there is only one data centre.
    pub fn dc_with_majority(&self, voters: &[u64]) -> Option<&str> {
        let mut counts = self.voters_by_dc(voters);
        counts.remove(WITNESS_DC);
        if counts.len() <= 1 {
            return None;
        }

        counts.iter().find(|(_, count)| 2 * **count > voters.len()).map(|(dc, _)| *dc)
    }

    /// The nodes that should vote, in both groups.
    pub fn voters(&self) -> &[u64] {
        &self.placement.voters
    }
}
