//! Messages between nodes about their status, the cluster and its flows.

use std::collections::BTreeMap;
use std::ops::Range;

use qiang_engine::UnixMs;
use qiang_engine::codec::SentSince;
use qiang_engine::protocol;
use qiang_engine::sites::SiteMode;
use qiang_storage::OldLogs;
use serde::{Deserialize, Serialize};

use crate::base::cluster::audit::Requester;
use crate::base::cluster::desired_state::{Cluster, ClusterChange};
use crate::base::cluster::generation::LineageRecord;
use crate::base::cluster::member::NodeInfo;
use crate::base::cluster::state::ConfigVersion;
use crate::base::disk::DiskStatus;
use crate::base::health_state::NodeHealth;
use crate::base::memory::MemoryStatus;
use crate::base::peer::Exclusion;
use crate::replication::commands::sku_index::SkuSelection;
use crate::replication::flows::reader::FlowQuery;
use crate::replication::group::divergence_state::divergence_in;
use crate::replication::group::status::GroupStatus;
use crate::replication::log::types::LogId;

/// A request to the meta leader.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum MetaRequest {
    /// Replace the configuration if its current version is `expected`.
    PutConfig {
        /// The expected current version.
        expected: u64,
        /// The new version.
        next: ConfigVersion,
    },
    /// Change the desired state.
    Change(ClusterChange),
    /// Assign a number to the node at this peer address.
    Number(String),
    /// Wraps another request, so that its change is recorded in the audit trail.
    Audited(Requester, Box<MetaRequest>),
    /// Switch to the newest protocol now.
    FinalizeUpgrade,
    /// Record a generation, its beginning, or verdicts.
    Lineage(LineageRecord),
}

/// The response to a meta request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetaResponse {
    /// Success. Holds the new configuration version, the new revision of the desired state, or the
    /// assigned node number.
    Done(u64),
    /// The current version differs from the expected one.
    Conflict(u64),
    /// Rejected for this reason. Nothing was changed.
    Refused(String),
    NotLeader {
        leader: Option<u64>,
    },
    /// The change was proposed, and its outcome is unknown.
    Unknown,
}

/// A request to a replica.
#[derive(Debug, Serialize, Deserialize)]
pub enum ShardRequest {
    /// The voters and learners that this node knows.
    Members { group: u16 },
    /// Flows of a shard from this node's log.
    Flows { query: FlowQuery },
    /// A stale read of a promotion from this replica.
    StaleRead { promotion_id: qiang_engine::PromotionId },
    /// The index ranges in a group's log. The response is a
    /// [`crate::operation::across_nodes::backfill::LogRanges`].
    LogRanges { group: u16 },
    /// The first committed entries in a range of a group's log. The response is an optional
    /// [`crate::operation::across_nodes::backfill::EntryPage`].
    Entries { group: u16, range: Range<u64> },
    /// No node sends it. It keeps the later variants at their positions.
    Unused,
    /// The time of another node's last heartbeat. The response is a
    /// [`crate::replication::lease::liveness::LivenessReport`].
    Liveness { node: u64 },
    /// This node's counts for the timeline of a sale.
    Timeline {
        /// The request, encoded by the server.
        request: bytes::Bytes,
    },
    /// The address at which this node serves Redis clients, if any.
    RedisAddress,
    /// The last committed entry of a group up to an index. The response is a [`LastCommitted`].
    LastCommitted {
        group: u16,
        /// The highest index to return.
        index_max: u64,
    },
    /// Like [`ShardRequest::Flows`], up to the scan limit. The response has the flows, and the
    /// cursor from which to continue if that limit has ended them.
    PartialFlows { query: FlowQuery },
    /// One page of the promotion states in this replica's read view. The response has the states,
    /// and the `after` of the next page, if there is one.
    StatesPage { after: Option<qiang_engine::PromotionId> },
    /// The promotions of SKUs. The response is an optional [`crate::SkuMatches`], which only the
    /// leader provides.
    SkuLookup(SkuLookup),
    /// To the sales leader: an operator confirms that the primary may continue alone. The response
    /// is whether the leader was waiting for that.
    ContinueAlone(Requester),
}

/// A request for the promotions of some SKUs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkuLookup {
    pub sku_ids: Vec<String>,
    pub selection: SkuSelection,
}

/// An entry that a node has committed.
#[derive(Debug, Serialize, Deserialize)]
pub struct LastCommitted {
    /// Its id. `None` if the node no longer has the entry, or has committed nothing.
    pub log_id: Option<LogId>,
    /// The node's history id.
    pub history: String,
}

/// The members of a group, as a replica knows them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    /// Whether this node is the leader and has a quorum.
    pub leads: bool,
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
}

/// A node's description of itself, for nodes that do not know it yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduction {
    pub node_id: u64,
    pub info: NodeInfo,
    /// Whether it has never been part of a group.
    pub fresh: bool,
    /// The history id of its cluster, if that differs from the cluster id.
    pub history: Option<String>,
    /// The ends of its cluster's legacy logs, if there are any.
    pub old_logs: Option<OldLogs>,
}

/// A node's status report.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodeReport {
    pub node_id: u64,
    pub info: NodeInfo,
    pub cluster_id: String,
    /// The cluster's incarnation.
    pub incarnation: u64,
    /// The version of its binary.
    pub version: String,
    /// When it was started, in milliseconds of Unix time.
    pub started_at: u64,
    /// Whether it is shutting down.
    pub draining: bool,
    /// The error that stopped its store from accepting writes, if any.
    pub fault: Option<String>,
    /// Why it is out of the cluster, if it is: it is excluded, or its generation is superseded.
    pub fenced: Option<String>,
    /// The status of every shard, in order, then of `meta`.
    pub groups: Vec<GroupStatus>,
    /// Why this node cannot count towards a quorum yet: it is behind, or is not a voter yet.
    #[serde(with = "SentSince::<{ protocol::CATCHING_UP }>")]
    pub catching_up: Option<String>,
    /// While it catches up from a snapshot: the bytes that it has received, verified and loaded.
    #[serde(with = "SentSince::<{ protocol::SNAPSHOT_PROGRESS }>")]
    pub snapshot_progress: Option<u64>,
    /// The certificate that expires first, if it uses any.
    #[serde(with = "SentSince::<{ protocol::CERTIFICATE_EXPIRY }>")]
    pub certificate: Option<CertificateExpiry>,
    /// For each sink that reports to this node, the time of its last progress.
    #[serde(with = "SentSince::<{ protocol::CERTIFICATE_EXPIRY }>")]
    pub sinks: Option<BTreeMap<String, UnixMs>>,
    /// For each archiver that reports to this node, the time up to which its archive is complete.
    #[serde(with = "SentSince::<{ protocol::READINESS_CHECKS }>")]
    pub archivers: Option<BTreeMap<String, UnixMs>>,
    /// Its memory, if it has a budget.
    #[serde(with = "SentSince::<{ protocol::READINESS_CHECKS }>")]
    pub memory: Option<MemoryStatus>,
    /// Its disk, once it has been measured.
    #[serde(with = "SentSince::<{ protocol::DISK_FULL }>")]
    pub disk: Option<DiskStatus>,
    /// Its view of the data centres, if the cluster has a primary.
    #[serde(with = "SentSince::<{ protocol::PRIMARY_DC }>")]
    pub sites: Option<SiteStatus>,
    /// The lag that each of its `sinks` reported last.
    #[serde(with = "SentSince::<{ protocol::READINESS_CHECKS }>")]
    pub sink_lags_ms: Option<BTreeMap<String, u64>>,
    #[serde(with = "SentSince::<{ protocol::SELF_CHECKS }>")]
    pub self_check: Option<SelfCheck>,
    #[serde(with = "SentSince::<{ protocol::NODE_HEALTH }>")]
    pub health: Option<NodeHealth>,
    /// The settings that all nodes should share, by name.
    #[serde(with = "SentSince::<{ protocol::SHARED_SETTINGS }>")]
    pub settings: Option<BTreeMap<String, String>>,
}

/// Faults that leave a node ready, but would fail a sale, a restart or a restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SelfCheck {
    pub files: ReloadStatus,
    /// The first damage that the node has found in its log.
    pub corruption: Option<String>,
    /// When each archiver last reported that its base backup or other files are gone.
    pub archives_without_base: BTreeMap<String, UnixMs>,
}

/// The state of the files that a node reloads.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReloadStatus {
    /// Equal on the nodes that accept the same tokens with the same roles. 0 without tokens.
    pub tokens_fingerprint: u32,
    /// What the node has failed to reload, such as "the tokens".
    pub failed: Vec<String>,
}

/// When one of a node's certificates expires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateExpiry {
    /// What the certificate is for.
    pub name: String,
    /// The end of its validity.
    pub at: UnixMs,
}

/// One node's view of the data centres.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteStatus {
    /// The mode according to this node's log.
    pub mode: SiteMode,
    /// On the sales leader: whether sales wait for the other data centre or for an operator.
    pub needs_confirmation: bool,
    /// The last heartbeat from outside this node's data centre, if it has had one since it started.
    pub other_dc_seen_at: Option<UnixMs>,
}

impl SiteStatus {
    /// Whether the node needs the other data centre to sell, and has not reached it since it
    /// started.
    pub fn awaits_other_dc(&self) -> bool {
        self.mode.requires_both() && self.other_dc_seen_at.is_none()
    }
}

impl NodeReport {
    /// Whether the node can take part in commits: it has no fault, is not fenced, and no group has
    /// stopped.
    pub fn can_commit(&self) -> bool {
        let runs = self.groups.iter().all(|group| group.stopped.is_none());
        self.fault.is_none() && self.fenced.is_none() && runs
    }

    /// A message for operators, if the node has committed entries that the leader lacks. It
    /// describes the divergence and its remedy.
    pub fn divergence(&self) -> Option<&str> {
        self.groups.iter().find_map(|group| divergence_in(group.stopped.as_deref()?))
    }
}

/// The requests of a disaster recovery. Each surviving node receives them in this order, and
/// responds with [`SurvivorState`], [`Fenced`] and `()` respectively.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum RecoverRequest {
    /// Report the desired state and the status of each group.
    State,
    /// Stop all groups and start a new incarnation. Rejected if that incarnation has already
    /// started.
    Fence {
        /// The next incarnation.
        incarnation: u64,
        /// A unique id of this recovery attempt.
        attempt: u64,
        /// The new history id (the id of the change feed). It is set if the recovery may give
        /// existing cursors to different flows.
        history: Option<String>,
        /// The latest incarnation whose recovery may lose orders: this one, or an earlier attempt.
        #[serde(with = "SentSince::<{ protocol::RECOVERY_WAITS }>")]
        lost_orders_in: Option<u64>,
    },
    /// Restart the groups with new voters. Accepted only if the same attempt's `Fence` stopped the
    /// groups, and the groups have not run since.
    Resume {
        /// The id of the attempt.
        attempt: u64,
        /// The plan for each group.
        groups: Vec<ResumePlan>,
    },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SurvivorState {
    pub report: NodeReport,
    /// Its history id.
    pub history: String,
    /// The desired state, including uncommitted entries on its disk.
    pub cluster: Cluster,
    /// The log end of each of its groups.
    pub ends: Vec<GroupEnd>,
    /// The nodes from which it receives heartbeats.
    pub alive_peers: Vec<u64>,
    /// Whether an unfinished recovery attempt has stopped its groups.
    pub is_fenced: bool,
    /// Why it is excluded from the cluster, if it is.
    pub exclusion: Option<Exclusion>,
    /// Describes a generation that may have replaced its own, if it knows one.
    #[serde(with = "SentSince::<{ protocol::GENERATIONS }>")]
    pub successor: Option<String>,
    /// The latest incarnation whose recovery may have lost orders, if it knows of one.
    #[serde(with = "SentSince::<{ protocol::RECOVERY_WAITS }>")]
    pub lost_orders_in: Option<u64>,
}

impl SurvivorState {
    /// The newest incarnation that the node knows: its own, or the one that has superseded it.
    pub fn newest_incarnation(&self) -> u64 {
        match self.exclusion {
            Some(Exclusion::SupersededBy(by)) => by.max(self.report.incarnation),
            _ => self.report.incarnation,
        }
    }
}

/// How a group resumes after a recovery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumePlan {
    pub group: u16,
    /// Its new voters.
    pub voters: Vec<(u64, NodeInfo)>,
    /// Whether the receiver has the longest log and must write the new membership.
    pub writes_membership: bool,
    /// The new term, above all earlier ones.
    pub term: u64,
}

/// The end of a group's log on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupEnd {
    pub group: u16,
    /// The id of the last entry.
    pub last: Option<LogId>,
    /// The highest term in which the node has voted.
    pub term: u64,
    /// The voter sets whose majorities may have committed entries. During a membership change, both
    /// the old and the new set are listed, because the leader may already have completed the
    /// change. Empty if the voters are unknown.
    pub voters: Vec<Vec<u64>>,
}

/// A survivor's state after its groups have stopped.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Fenced {
    /// The desired state, including uncommitted entries on its disk.
    pub cluster: Cluster,
    /// The log end of each of its groups.
    pub ends: Vec<GroupEnd>,
}
