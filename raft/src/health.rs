//! What nodes report about their health. `group::disk_test` and `group::commit_watch` observe it,
//! and `status::health` decides what follows from it.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A request's default timeout. If a commit takes longer, its grabs fail.
pub const GRAB_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of a node's disk tests. The default is a healthy disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "each ends at its own time")]
pub struct DiskHealth {
    /// Its syncs take too long for an election that needs this node's vote.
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

impl fmt::Display for NotSelling {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)
    }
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
    pub const ALL: [Cause; 9] = [
        Cause::OutOfCluster,
        Cause::StorageFault,
        Cause::ShardsStopped,
        Cause::NoLeader,
        Cause::DiskStalled,
        Cause::OtherDc,
        Cause::NoCommit,
        Cause::MemoryFull,
        Cause::DiskFull,
    ];

    /// The name in the API and in the metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Cause::OutOfCluster => "out_of_cluster",
            Cause::StorageFault => "storage_fault",
            Cause::ShardsStopped => "shards_stopped",
            Cause::NoLeader => "no_leader",
            Cause::DiskStalled => "disk_stalled",
            Cause::OtherDc => "other_dc",
            Cause::NoCommit => "no_commit",
            Cause::MemoryFull => "memory_full",
            Cause::DiskFull => "disk_full",
        }
    }
}
