//! What nodes ask each other about themselves, the cluster and its flows.

use std::ops::Range;

use qiang_storage::OldLogs;
use serde::{Deserialize, Serialize};

use crate::cluster::desired_state::{Cluster, ClusterChange};
use crate::cluster::member::NodeInfo;
use crate::cluster::state::ConfigVersion;
use crate::flows::reader::FlowQuery;
use crate::group::status::GroupStatus;
use crate::log::types::LogId;
use crate::peer::Exclusion;

/// What the leader of the meta group is asked.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum MetaRequest {
    /// Put a configuration document in the place of version `expected`.
    PutConfig {
        /// The version that must be in force.
        expected: u64,
        /// The next.
        next: ConfigVersion,
    },
    /// Change the cluster.
    Change(ClusterChange),
    /// Give the node at this peer address a number. From protocol 13 on.
    Number(String),
}

/// What the leader of the meta group answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetaResponse {
    /// Done, in this version or revision; or the number that was asked for.
    Done(u64),
    /// Another version is in force.
    Conflict(u64),
    /// It cannot be, for this reason; nothing was changed.
    Refused(String),
    /// This node does not lead the meta group.
    NotLeader {
        /// The node that does, if known.
        leader: Option<u64>,
    },
    /// It was sent for commit and its outcome is not known.
    Unknown,
}

/// What a shard's replica is asked beside commands.
#[derive(Debug, Serialize, Deserialize)]
pub enum ShardRequest {
    /// Who are the voters and learners, as this node knows them?
    Members {
        /// The group.
        group: u16,
    },
    /// Flows of a shard from this node's log.
    Flows {
        /// Which.
        query: FlowQuery,
    },
    /// A promotion as this replica has it, which may be behind.
    StaleRead {
        /// The promotion.
        promotion_id: qiang_engine::PromotionId,
    },
    /// What of a group's log is there? Answered with [`crate::across_nodes::backfill::LogRanges`].
    LogRanges {
        /// The group.
        group: u16,
    },
    /// The first committed entries in a part of a group's log. Answered with
    /// [`crate::across_nodes::backfill::EntryPage`], if there are any.
    Entries {
        /// The group.
        group: u16,
        /// Their indexes.
        range: Range<u64>,
    },
    /// The states of all promotions, as this replica shows them.
    States,
    /// When was this node last heard? Answered with a [`crate::lease::liveness::LivenessReport`].
    Liveness {
        /// The node.
        node: u64,
    },
    /// What has this node counted of a sale? From protocol 13 on.
    Timeline {
        /// The server's own question.
        request: bytes::Bytes,
    },
}

/// The members of a group, as a replica knows them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    /// Whether this node leads the group now, with a quorum behind it.
    pub leads: bool,
    /// Nodes that vote.
    pub voters: Vec<u64>,
    /// Nodes that only listen.
    pub learners: Vec<u64>,
}

/// Who a node is, for those who do not know it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduction {
    /// Its number.
    pub node_id: u64,
    /// Its addresses, data centre and name.
    pub info: NodeInfo,
    /// Whether it has never been part of a group.
    pub fresh: bool,
    /// The history of its cluster's flows, where that is not the cluster's id.
    pub history: Option<String>,
    /// How the logs ended that its cluster's shards had before they shared one.
    pub old_logs: Option<OldLogs>,
}

/// A node's state, as it tells others.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodeReport {
    /// Its number.
    pub node_id: u64,
    /// Its addresses, data centre and name.
    pub info: NodeInfo,
    /// The cluster.
    pub cluster_id: String,
    /// Which life of it.
    pub incarnation: u64,
    /// The version of its binary.
    pub version: String,
    /// When it was started, in milliseconds of Unix time.
    pub started_at: u64,
    /// Whether it is about to stop.
    pub draining: bool,
    /// Why its store takes no more writes, if it does not.
    pub fault: Option<String>,
    /// Why it is out of the cluster, if it is.
    pub fenced: Option<String>,
    /// Every shard, in order, then `meta`, as this node has it.
    pub groups: Vec<GroupStatus>,
}

impl NodeReport {
    /// Whether it takes part: nothing has stopped its groups.
    pub fn can_commit(&self) -> bool {
        let runs = self.groups.iter().all(|group| group.stopped.is_none());
        self.fault.is_none() && self.fenced.is_none() && runs
    }
}

/// What a survivor of a lost data centre is asked, in this order.
/// The answers are [`SurvivorState`], [`Fenced`], and nothing.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum RecoverRequest {
    /// How do you see the cluster, and each of your groups?
    State,
    /// Stop your groups and begin this life of the cluster. Refused where that has begun already.
    Fence {
        /// The next incarnation.
        incarnation: u64,
        /// A number that no other attempt at recovery has.
        attempt: u64,
        /// The history that flows belong to from now on, where cursors may name other ones.
        history: Option<String>,
    },
    /// Go on with these groups, whose voters are now these. Refused unless they have stood still
    /// since this attempt stopped them.
    Resume {
        /// The attempt.
        attempt: u64,
        /// By group, its voters; those that this node begins anew, as the one with the longest log.
        groups: Vec<ResumePlan>,
    },
}

/// What a survivor knows.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SurvivorState {
    /// Its report.
    pub report: NodeReport,
    /// The history that its flows belong to.
    pub history: String,
    /// The cluster as it should be if all is committed that its disk has.
    pub cluster: Cluster,
    /// Where each of its groups ends.
    pub ends: Vec<GroupEnd>,
    /// The nodes that it hears.
    pub alive_peers: Vec<u64>,
    /// Whether its groups stand still, for an attempt that did not end.
    pub is_fenced: bool,
    /// Why it is out of the cluster, if it is.
    pub exclusion: Option<Exclusion>,
}

impl SurvivorState {
    /// The latest life of the cluster that it lives in or has heard of.
    pub fn newest_incarnation(&self) -> u64 {
        match self.exclusion {
            Some(Exclusion::SupersededBy(by)) => by.max(self.report.incarnation),
            _ => self.report.incarnation,
        }
    }
}

/// A node that was given up, and sells.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SplitBrain {
    /// Its id.
    pub node_id: u64,
    /// Where it listens for its peers.
    pub address: String,
    /// The life of the cluster that it is in.
    pub incarnation: u64,
}

/// How a group goes on after recovery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumePlan {
    /// The group.
    pub group: u16,
    /// Its voters from now on.
    pub voters: Vec<(u64, NodeInfo)>,
    /// Whether the node asked has the longest log and writes the change of membership.
    pub writes_membership: bool,
    /// Above every term that was used.
    pub term: u64,
}

/// Where a group ends on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupEnd {
    /// The group.
    pub group: u16,
    /// Its last entry.
    pub last: Option<LogId>,
    /// The highest term it has voted in.
    pub term: u64,
    /// A majority of these has what may be committed. While voters are being changed, those before
    /// and those after: the change may be over for whoever has made it. Empty where neither is
    /// known.
    pub voters: Vec<Vec<u64>>,
}

/// What a survivor has whose groups stand still.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Fenced {
    /// The cluster as it should be if all is committed that its disk has.
    pub cluster: Cluster,
    /// Where each of its groups ends.
    pub ends: Vec<GroupEnd>,
}
