//! The responses of `/v1/cluster` and its sub-routes, with methods that interpret them.

use std::collections::BTreeMap;
use std::fmt;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::generation_view::{
    EarlierHistoryView, GenerationView, OtherGenerationView, ReplacementView,
};
use super::time::Time;

/// As in the alert `QiangCertificateExpires`.
const EXPIRES_SOON: SignedDuration = SignedDuration::from_hours(14 * 24);

/// As in the alerts `QiangSinkStalled`, `QiangSinkBehind` and `QiangBackupStalled`.
const STALLED_AFTER: SignedDuration = SignedDuration::from_mins(5);

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ClusterView {
    pub cluster_id: String,
    pub incarnation: u64,
    /// The peer protocol version that the responding node uses.
    pub protocol: Option<u16>,
    pub upgrade: Option<UpgradeView>,
    pub revision: u64,
    pub preferred_dc: String,
    /// Set while the cluster has a primary data centre, or is returning to the layout without one.
    pub primary: Option<PrimaryView>,
    /// The responding node.
    pub told_by: u64,
    /// The responding node's `http_address`, with `https://` if it uses TLS and `http://`
    /// otherwise.
    #[serde(default)]
    pub url: String,
    pub nodes: Vec<NodeView>,
    /// The numbers of removed nodes. A number that has been reused is not listed.
    pub removed: Vec<u64>,
    pub shards: Vec<GroupView>,
    pub meta: GroupView,
    /// Set if the responding node has detected a split brain: its generation has lost to another,
    /// or one that has lost to it is running. It names a node of the other generation.
    pub second_life: Option<SecondLifeView>,
    #[serde(default)]
    pub sinks: Vec<ReaderView>,
    #[serde(default)]
    pub archivers: Vec<ReaderView>,
    pub expiry_hold: Option<ExpiryHoldView>,
    /// The deadline of the oldest unpaid order that has not expired in time, according to the
    /// responding node's replica.
    pub overdue_since: Option<Time>,
    /// While the configuration has `degraded`: the percentage of the limits that applies.
    pub degraded_percent: Option<u32>,
    /// The responding node's generation. `None` while it has none.
    pub generation: Option<GenerationView>,
    #[serde(default)]
    pub other_generations: Vec<OtherGenerationView>,
    /// Set if the responding node's generation is a replacement.
    pub replacement: Option<ReplacementView>,
    /// The change feeds that the cluster continues after restores, oldest first.
    #[serde(default)]
    pub earlier_histories: Vec<EarlierHistoryView>,
    /// Whether new grabs are refused because too few nodes have disk space.
    #[serde(default)]
    pub disk_full: bool,
    /// Set while the cluster grants no new grabs, as far as the responding node can tell.
    pub not_selling: Option<NotSellingView>,
    /// Set if the responding node has found replicas with different states at one log index.
    pub differing_replicas: Option<DifferingReplicasView>,
    /// The voter without which the responding node elects no leader, because that voter has
    /// committed entries that a majority seems to have lost. It is set once the wait has lasted.
    pub awaited_voter: Option<u64>,
}

/// Replicas that had different states after the same log entry.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DifferingReplicasView {
    pub index: u64,
    /// For each state, the nodes that had it.
    pub sides: Vec<Vec<u64>>,
}

impl DifferingReplicasView {
    /// The sides, such as `[1, 3] and [2]`.
    pub fn named_sides(&self) -> String {
        let sides: Vec<String> = self.sides.iter().map(|nodes| format!("{nodes:?}")).collect();
        sides.join(" and ")
    }
}

impl fmt::Display for DifferingReplicasView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (index, sides) = (self.index, self.named_sides());
        write!(f, "the replicas differ: nodes {sides} have different states at log index {index}")
    }
}

/// Why the cluster grants no new grabs.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NotSellingView {
    /// A name such as `no_leader` or `disk_stalled`.
    pub cause: String,
    pub detail: String,
}

impl NotSellingView {
    /// The cause while a cluster that may lack orders waits for its operator.
    pub const AWAITS_TAKE_OVER: &str = "awaits_take_over";

    /// Whether the cluster can commit, and refuses grabs on purpose: it lacks room for them, or it
    /// waits for its operator.
    pub fn can_commit(&self) -> bool {
        matches!(self.cause.as_str(), "memory_full" | "disk_full" | Self::AWAITS_TAKE_OVER)
    }
}

/// The primary data centre, and where grabs are stored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PrimaryView {
    /// `None` while the cluster is returning to the layout without a primary.
    pub dc: Option<String>,
    pub timeout_ms: u64,
    pub state: PrimaryState,
    /// Set while acknowledged grabs may be in only one data centre.
    pub alone: Option<AloneView>,
    /// The responding node's last contact with the data centre that it is not in.
    pub other_dc_seen_at: Option<Time>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PrimaryState {
    /// The primary was just set, and is not in effect yet.
    Pending,
    /// Grabs are stored in both data centres.
    Both,
    /// Grabs are stored in one data centre.
    Alone,
    /// Sales wait for the other data centre, or for an operator's confirmation.
    Waiting,
    /// A state of a later version.
    #[serde(other)]
    Unknown,
}

/// The only data centre that has every acknowledged grab.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AloneView {
    pub dc: String,
    pub since: Time,
}

/// A hold of expiry: no unpaid order expires before `until`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ExpiryHoldView {
    pub until: Time,
    /// `operator` or `outage`.
    pub reason: String,
    /// When the hold after an outage ends, if one is running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outage_until: Option<Time>,
}

/// A sink or an archiver that has reported to a node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReaderView {
    pub name: String,
    pub progress_at: Time,
    /// The age of a sink's oldest undelivered change at its last report, if it has reported that.
    pub lag_ms: Option<u64>,
}

/// The state of an upgrade on the responding node.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct UpgradeView {
    pub newest_protocol: u16,
    pub rollback_possible: bool,
    pub held: bool,
}

/// Among a node's certificates, the one that expires first.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CertificateView {
    pub name: String,
    pub expires_at: Time,
}

/// A node on the other side of a split brain.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SecondLifeView {
    pub node_id: u64,
    pub peer_address: String,
    pub incarnation: u64,
    pub source_cluster_id: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeView {
    pub id: u64,
    pub name: String,
    pub dc: String,
    pub state: String,
    pub duty: Option<String>,
    /// Whether the node votes in any group.
    pub voter: bool,
    /// The number of shards that the node leads.
    pub leads: usize,
    /// The number of shards that the node holds.
    pub replicas: usize,
    pub http_address: String,
    pub peer_address: String,
    pub version: Option<String>,
    pub started_at: Option<Time>,
    pub commit_index: Option<u64>,
    pub lag: Option<u64>,
    /// While the node catches up from a snapshot: the bytes that it has received, verified and
    /// loaded.
    pub snapshot_progress: Option<u64>,
    pub fault: Option<String>,
    pub fenced: Option<String>,
    pub diverged: Option<String>,
    pub clock_offset_ms: Option<i64>,
    pub memory_full: Option<bool>,
    pub disk_free_bytes: Option<u64>,
    pub disk_full: Option<bool>,
    pub memory_needed_bytes: Option<u64>,
    pub memory_budget_bytes: Option<u64>,
    pub certificate: Option<CertificateView>,
    /// What is wrong with the node, other than that it is catching up.
    pub problem: Option<String>,
    pub disk_stalled: Option<bool>,
    /// Whether its syncs took too long for an election in the last 12 s.
    pub disk_slow: Option<bool>,
    /// The members that do not respond to this node.
    pub silent_nodes: Vec<u64>,
}

/// A shard, or the meta group.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupView {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard: Option<u16>,
    /// The number of the shard's log. All shards share one log, so they have the same leader,
    /// voters and indexes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log: Option<u16>,
    pub leader: Option<u64>,
    pub planned_leader: Option<u64>,
    pub term: u64,
    /// Whether the group has a quorum. `None` if the queried nodes cannot tell.
    pub has_quorum: Option<bool>,
    pub deciding: bool,
    pub last_index: u64,
    pub committed_index: u64,
    pub applied_index: u64,
    /// Committed entries that the reporting replica has not applied yet.
    pub lag: u64,
    pub orders: u64,
    pub stopped: Option<String>,
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
    /// A membership change is in progress. Until it commits, the previous voters are needed too.
    pub changing: bool,
    pub planned_voters: Vec<u64>,
    pub replicas: Vec<ReplicaView>,
}

/// A replica on a reachable node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicaView {
    pub node: u64,
    pub voter: bool,
    pub last_index: u64,
    pub committed_index: u64,
    pub applied_index: u64,
    /// Entries that are committed and that this replica has not applied yet.
    pub lag: u64,
    /// Older entries that this replica still has to fetch from other replicas.
    pub lacking_entries: u64,
    pub stopped: Option<String>,
}

/// The response to a change.
#[derive(Debug, Serialize, Deserialize)]
pub struct RevisionJson {
    pub revision: u64,
}

/// What a rebalance would move.
#[derive(Debug, Serialize, Deserialize)]
pub struct MovesJson {
    pub revision: u64,
    pub moves: Vec<MoveJson>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct MoveJson {
    /// The shard's number, or `meta`.
    pub group: String,
    pub add: Vec<u64>,
    pub remove: Vec<u64>,
    pub lead: Option<LeaderChangeJson>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct LeaderChangeJson {
    pub from: Option<u64>,
    pub to: u64,
}

impl ClusterView {
    /// Whether a cluster that this one replaces could still win a verdict against it.
    pub fn old_side_can_win(&self) -> bool {
        self.replacement.is_some_and(|replacement| replacement.old_side_can_win)
    }

    /// Whether the cluster may lack orders, and sells nothing until its operator has taken over.
    pub fn awaits_take_over(&self) -> bool {
        self.replacement.is_some_and(|replacement| replacement.awaits_take_over)
    }

    /// Whether the sales group is known to have no leader with a quorum.
    pub fn lacks_quorum(&self) -> bool {
        self.shards.iter().any(|shard| shard.has_quorum == Some(false))
    }

    /// Whether the responding node has joined a recovery, but has not learned its result yet. It
    /// then still lists the abandoned nodes, which must not be started.
    pub fn awaits_recovery(&self) -> bool {
        self.replacement.is_some() && self.generation.is_none()
    }

    /// In a cluster with a node in `witness_dc`: the sites whose loss would leave no quorum.
    pub fn indispensable_sites(&self, witness_dc: &str) -> Vec<&str> {
        let mut voters: BTreeMap<&str, usize> = BTreeMap::new();
        for node in &self.nodes {
            *voters.entry(&node.dc).or_default() += usize::from(node.voter);
        }

        let total: usize = voters.values().sum();
        let has_witness = voters.contains_key(witness_dc);
        voters.retain(|_, count| has_witness && *count > 0 && 2 * *count >= total);
        voters.into_keys().collect()
    }

    /// The `sales` group, then `meta`. All shards share one log, so the first stands for all.
    pub fn groups(&self) -> impl Iterator<Item = &GroupView> {
        self.shards.first().into_iter().chain([&self.meta])
    }

    /// The node with this id, if it belongs to the cluster.
    pub fn node(&self, id: u64) -> Option<&NodeView> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// Whether `node` is a faulted or stalled voter while the sales group has no known quorum. The
    /// other voters may then wait for its orders, and would continue without them if it stopped.
    ///
    /// `awaited_voter` cannot rule that out. Only the waiting nodes set it, and only after a while.
    pub fn may_have_only_copy(&self, node: &NodeView) -> bool {
        let lacks_quorum = self.shards.iter().any(|shard| shard.has_quorum != Some(true));

        // A faulted node reports no voters, and rolled-back nodes report former ones.
        let is_voter = node.voter || self.meta.planned_voters.contains(&node.id);
        let is_member = !matches!(node.state.as_str(), "fenced" | "removed");
        let has_bad_disk = node.state == "faulted" || node.disk_stalled == Some(true);
        lacks_quorum && is_voter && is_member && has_bad_disk
    }

    /// The pairs of nodes that both run, although the second does not respond to the first.
    pub fn broken_links(&self) -> impl Iterator<Item = (u64, u64)> {
        let runs = |id: &u64| {
            self.node(*id).is_some_and(|node| node.version.is_some() && !node.is_absent())
        };
        self.nodes
            .iter()
            .flat_map(|node| node.silent_nodes.iter().map(|other| (node.id, *other)))
            .filter(move |(from, to)| runs(from) && runs(to))
    }

    /// Returns a warning message if node `id` is unavailable, because it cannot become leader then.
    pub fn absence_of_leader(&self, id: u64) -> Option<String> {
        let node = self.node(id)?;
        let state = &node.state;
        if node.is_absent() {
            return Some(format!("node {id} is {state}, and leads only once it is back"));
        }
        if node.disk_stalled? {
            return Some(format!(
                "node {id} has a stalled disk, and leads only once that is healthy"
            ));
        }

        let leads = self.shards.iter().any(|group| group.leader == Some(id));
        if node.disk_slow? && !leads {
            return Some(format!("node {id} has a slow disk, and leads only once that is fast"));
        }
        None
    }

    /// The voters of data centre `dc` that are able to lead now, including drained ones.
    pub fn available_voters(&self, dc: &str) -> impl Iterator<Item = &NodeView> {
        let votes = |id: u64| self.shards.iter().all(|shard| shard.planned_voters.contains(&id));
        self.nodes.iter().filter(move |node| {
            node.dc == dc && votes(node.id) && self.absence_of_leader(node.id).is_none()
        })
    }

    pub fn groups_count(&self) -> usize {
        self.groups().count()
    }

    /// The number of groups that have their planned voters and leader.
    pub fn groups_as_planned(&self) -> usize {
        let planned = |group: &&GroupView| group.votes_as_planned() && group.is_led_as_planned();
        self.groups().filter(planned).count()
    }
}

impl ReaderView {
    /// Whether it has made no progress for as long as its alert waits.
    pub fn is_stalled(&self, now: Timestamp) -> bool {
        now.duration_since(self.progress_at.timestamp()) >= STALLED_AFTER
    }

    /// Its lag in seconds, if it is as far behind as a stalled reader.
    pub fn seconds_behind(&self) -> Option<u64> {
        let seconds = self.lag_ms? / 1000;
        (seconds >= STALLED_AFTER.as_secs().unsigned_abs()).then_some(seconds)
    }
}

impl CertificateView {
    /// Whether it has expired, or will so soon that an automatic renewal would have replaced it.
    pub fn expires_soon(&self, now: Timestamp) -> bool {
        self.expires_at.timestamp().duration_since(now) < EXPIRES_SOON
    }
}

impl NodeView {
    /// Whether an operator has forbidden the node to lead.
    pub fn is_drained(&self) -> bool {
        self.duty.as_deref() == Some("drained")
    }

    /// Whether an operator has drained the node, and nothing is wrong with it.
    pub fn is_only_drained(&self) -> bool {
        let is_drained = self.state == "draining" && self.is_drained();
        is_drained && self.problem.is_none()
    }

    /// Whether the node is unable to take part in any group.
    pub fn is_absent(&self) -> bool {
        matches!(
            self.state.as_str(),
            "unreachable" | "outdated" | "faulted" | "fenced" | "diverged" | "removed"
        )
    }
}

impl GroupView {
    /// The display name of one of the cluster's [groups](ClusterView::groups).
    pub fn name(&self) -> &'static str {
        if self.is_meta() { "meta" } else { "sales" }
    }

    /// Whether this is the meta group, which holds the cluster's metadata.
    pub fn is_meta(&self) -> bool {
        self.shard.is_none()
    }

    /// Whether the leader has lost its quorum. A follower that is still connected to the leader
    /// cannot detect this.
    pub fn is_led_without_quorum(&self) -> bool {
        self.leader.is_some() && self.has_quorum == Some(false)
    }

    /// Whether the group has a quorum and exactly the voters of the desired state.
    pub fn votes_as_planned(&self) -> bool {
        let sorted = |ids: &[u64]| {
            let mut ids = ids.to_vec();
            ids.sort_unstable();
            ids
        };
        self.has_quorum == Some(true)
            && !self.changing
            && sorted(&self.voters) == sorted(&self.planned_voters)
    }

    /// Whether the group has a leader, and is not known to lack a quorum. If the desired state
    /// names a leader, it must be that node.
    pub fn is_led_as_planned(&self) -> bool {
        self.leader.is_some()
            && self.has_quorum != Some(false)
            && self.planned_leader.is_none_or(|planned| self.leader == Some(planned))
    }
}
