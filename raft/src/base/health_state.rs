//! The data that `health` publishes for the other parts of this node, and that nodes report to each
//! other. It is apart from `health`, because the lower layers read it.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// A request's default timeout. The rules for the quorum and for expiry use it, whatever the
/// setting is. Only the status follows the setting.
pub const GRAB_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason of a node whose disk is stalled.
pub const DISK_FAILS: &str = "its disk is stalled";

/// Why a survivor does not sell until a recovery has restarted its groups. Other nodes compare a
/// report with this text, so it is part of the peer protocol.
pub const IN_RECOVERY: &str =
    "a recovery has stopped this node: if none is running now, run `qiang raft recover` again";

/// The result of a node's disk probes. The default is a healthy disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "each ends at its own time")]
pub struct DiskHealth {
    /// In the last 12 s, its syncs took too long for an election that needs this node's vote. A
    /// blocked disk is also slow.
    pub is_slow: bool,
    /// Its current or last sync has waited for seconds, so a commit cannot rely on it now.
    pub is_blocked: bool,
    /// Its current or last sync has outlasted a grab's timeout. Such a disk is also blocked.
    pub is_hanging: bool,
    /// A sync has waited 10 s, at most 30 s ago.
    pub is_stalled: bool,
}

impl DiskHealth {
    /// Whether the node must get neither the leadership nor a vote.
    pub fn is_failing(self) -> bool {
        self.is_blocked || self.is_stalled
    }
}

/// Why the sales leader cannot acknowledge a grab.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommitBlock {
    /// Every quorum includes a blocked disk.
    Disks,
    /// No node of a required data centre can store entries.
    OtherDc,
    /// Nothing has been committed for seconds, and neither of the above is known.
    Unexplained,
}

/// What `health` shares with the rest of this node.
#[derive(Debug, Clone, Copy, Default)]
pub struct OwnHealth {
    pub disk: DiskHealth,
    /// For expiry and for a primary: why the leader cannot commit, and since when that is known.
    pub commit_block: Option<(CommitBlock, Instant)>,
    /// Whether slow disks delay commits, or just did, without causing an outage.
    pub has_slow_commits: bool,
    /// For the status: why the leader cannot commit within `request_timeout`.
    pub reported_block: Option<CommitBlock>,
    pub request_timeout: Option<Duration>,
    /// When the leader last answered a probe of this node.
    pub leader_probed_at: Option<Instant>,
    /// How long the newest commit took, and whether it left a backlog. The monitor takes it.
    pub last_commit: Option<(Duration, bool)>,
}

/// The health that a heartbeat carries. A healthy node omits it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerHealth {
    pub disk: DiskHealth,
    pub has_stopped_shards: bool,
    /// Only the sales leader sets this.
    pub commit_block: Option<CommitBlock>,
}

/// The health in a node's status report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHealth {
    pub disk: DiskHealth,
    /// The numbers of the members that do not respond to this node.
    pub silent_nodes: Vec<u64>,
    pub not_selling: Option<NotSelling>,
}

/// Why a node grants no grabs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotSelling {
    pub cause: Cause,
    /// A clause for operators. It names the nodes at fault, as far as they are known.
    pub detail: String,
}

/// The kinds of [`NotSelling`]. Reports encode the position, so add new ones at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// The node is not added yet, was removed or fenced, or has diverged.
    OutOfCluster,
    StorageFault,
    ShardsStopped,
    NoLeader,
    DiskStalled,
    OtherDc,
    NoCommit,
    MemoryFull,
    DiskFull,
}

impl Cause {
    /// The names in the API and in the metrics, in the order of the variants.
    pub const NAMES: [&str; 9] = [
        "out_of_cluster",
        "storage_fault",
        "shards_stopped",
        "no_leader",
        "disk_stalled",
        "other_dc",
        "no_commit",
        "memory_full",
        "disk_full",
    ];

    pub fn as_str(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}
