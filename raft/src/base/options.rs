//! A node's start options, its environment, the policy from the cluster's configuration, and the
//! errors at startup.

use std::fmt;
use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crossbeam::atomic::AtomicCell;
use qiang_engine::UnixMs;
use qiang_engine::promotion::Rate;
use qiang_storage::{Identity, OpenError, Store};

use crate::base::cluster::member::NodeInfo;
use crate::base::peer::{Dial, Tcp, Tls};
use crate::base::runtime::Clock;

/// How a node is started.
#[derive(Debug, Clone)]
pub struct NodeOptions {
    /// The node's number, which operators use to refer to it.
    pub node_id: u64,
    /// The information that the node advertises to its peers.
    pub info: NodeInfo,
    pub data_dir: PathBuf,
    /// What to do if the data directory is empty or absent.
    pub start_mode: StartMode,
    /// How the node finds its peers.
    pub discovery: DiscoveryOptions,
    /// The number of log entries after which a group's next snapshot is built.
    pub snapshot_entries: u64,
    /// How many entries Raft keeps although a snapshot covers them. Followers that lag slightly can
    /// then catch up without the snapshot.
    pub entries_kept: u64,
    /// How many threads may run the shard actors, from 1 to 16.
    pub shard_threads: usize,
    /// The timeouts between nodes.
    pub timing: Timing,
    /// The version of the binary, which is reported to peers.
    pub version: String,
    /// The protocol versions that the node supports.
    pub protocols: RangeInclusive<u16>,
    /// Whether the cluster keeps its protocol until an operator finalizes the upgrade.
    pub holds_upgrade: bool,
    /// Whether the operator has allowed a migration from a protocol that the node does not speak.
    pub may_migrate: bool,
    /// How the store is opened.
    pub storage: qiang_storage::Options,
}

/// What a node without data does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartMode {
    /// Fail, because existing data is required.
    Existing,
    /// Become the first node of a new cluster.
    Bootstrap,
    /// Join the cluster of a node at one of these peer addresses, and wait to be added.
    Join(Vec<String>),
    /// Take the identity that [`crate::WaitingNode::wait`] has returned.
    Discovered(Identity),
}

/// How a node finds its peers.
#[derive(Clone, Default)]
pub struct DiscoveryOptions {
    /// The peer addresses to search. A host name may resolve to several nodes, or to none yet.
    pub peers: Vec<String>,
    /// How many empty nodes must find each other to create a cluster. 0 disables creation.
    pub expect: usize,
    /// The shared secrets. Outgoing discovery messages are signed with the first one. Incoming
    /// messages may be signed with any of them.
    pub secrets: Vec<String>,
    /// Whether this node adds empty nodes to the cluster when they ask to join.
    pub may_admit: bool,
}

impl fmt::Debug for DiscoveryOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiscoveryOptions")
            .field("peers", &self.peers)
            .field("expect", &self.expect)
            .finish_non_exhaustive()
    }
}

/// The timeouts between nodes. All derive from the shortest election timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// The shortest election timeout, in milliseconds.
    pub election_ms_min: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Timing { election_ms_min: 200 }
    }
}

impl Timing {
    /// The longest election timeout, in milliseconds. For this long after a leader's last message,
    /// its followers assume that it still leads.
    pub fn election_ms_max(self) -> u64 {
        self.election_ms_min * 3 / 2
    }

    /// The Raft heartbeat interval in milliseconds. A lease outlasts one lost heartbeat, and the
    /// round trip of the next.
    pub fn heartbeat_ms(self) -> u64 {
        (self.election_ms_min * 35 / 100).max(1)
    }

    /// The interval of node heartbeats. As with Raft's heartbeats, several may be lost without
    /// consequences.
    pub fn node_heartbeat_interval(self) -> Duration {
        Duration::from_millis((self.election_ms_min / 2).max(1))
    }

    /// How long a leader or a peer counts as alive after its last message.
    pub fn liveness_timeout(self) -> Duration {
        Duration::from_millis(self.election_ms_max())
    }

    /// How long a leader and its quorum may be out of contact before a node treats the quorum as
    /// lost. Unlike a lease, this timeout is longer than a TCP retransmission.
    pub fn quorum_timeout(self) -> Duration {
        2 * self.liveness_timeout()
    }

    /// The lease duration: how long a leader may rely on a quorum's acknowledgement. It is shorter
    /// than the time that followers wait before they vote for another node.
    pub fn lease(self) -> Duration {
        Duration::from_millis(self.election_ms_min)
    }
}

/// A node's environment: the network, the clock and, in a simulation, the disk.
#[derive(Clone)]
pub struct Environment {
    /// How connections to peers are opened.
    pub dial: Arc<dyn Dial>,
    /// The TLS configuration for incoming peer connections. `None` without TLS.
    pub tls: Option<Tls>,
    /// The clock for decisions.
    pub clock: Clock,
    /// A store that is already open, instead of the one in the data directory.
    pub store: Option<Store>,
}

impl Environment {
    /// The real network, clock and disk, with TLS between nodes if it is configured.
    pub fn with_tls(tls: Option<Tls>) -> Self {
        let environment = Environment::default();
        match tls {
            Some(tls) => Environment { dial: Arc::new(tls.clone()), tls: Some(tls), ..environment },
            None => environment,
        }
    }
}

impl Default for Environment {
    fn default() -> Self {
        Environment {
            dial: Arc::new(Tcp::default()),
            tls: None,
            clock: Clock::default(),
            store: None,
        }
    }
}

/// The settings from the cluster's configuration that apply to the shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// The rate limit for promotions without their own.
    pub default_rate: Option<Rate>,
    /// The percentage of each rate limit that applies.
    pub rate_percent: u32,
    /// How long closed orders are kept, in milliseconds. For a paid order, the period starts when
    /// the order's promotions are closed. A returned order is kept for at least a day if one of its
    /// promotions can still sell.
    pub order_retention_ms: u64,
    /// How long flows are kept, in milliseconds.
    pub flow_retention_ms: u64,
    /// `None` while the configuration is unknown. No order expires then.
    pub expiry: Option<ExpiryPolicy>,
}

/// The settings that hold the expiry of unpaid orders. The default holds nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ExpiryPolicy {
    /// The end of an operator's hold.
    pub held_until: Option<UnixMs>,
    /// The longest hold after an outage, in milliseconds.
    pub outage_hold_ms_max: u64,
}

/// A shared handle to the current policy.
#[derive(Debug, Clone)]
pub struct PolicyCell(Arc<AtomicCell<Policy>>);

impl PolicyCell {
    pub(crate) fn new(policy: Policy) -> Self {
        PolicyCell(Arc::new(AtomicCell::new(policy)))
    }

    pub(crate) fn get(&self) -> Policy {
        self.0.load()
    }

    pub(crate) fn set(&self, policy: Policy) {
        self.0.store(policy);
    }
}

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The data directory is empty, and no start mode was given.
    #[error(
        "{} holds no node yet: to create a new single-node cluster, start once with --bootstrap; to join a cluster, start with --join and the peer address of one of its nodes; to let nodes form a cluster by themselves, start each with --peers and --expect",
        .dir.display()
    )]
    NotBootstrapped { dir: PathBuf },
    /// The join address did not respond as a qiang node.
    #[error("cannot join the cluster through the node at {address}: {source}")]
    Join {
        /// Its peer address.
        address: String,
        source: io::Error,
    },
    /// The node at the join address has this node's number.
    #[error(
        "the node at {address} already has the number {node_id}: give this node another --node-id"
    )]
    SameNode {
        /// Its peer address.
        address: String,
        /// The duplicate number.
        node_id: u64,
    },
    /// An earlier version created the directory, and it holds no data. Its node was either about to
    /// join, or had lost its disk.
    #[error(
        "{} was created by an earlier version for node {node_id} and holds no data: delete it, then start the node with --join and the peer address of a node of its cluster",
        .dir.display()
    )]
    OldAndEmpty { dir: PathBuf, node_id: u64 },
    /// The node founded a new cluster, although it is a member of another one.
    #[error(
        "this node has founded a second cluster, which could sell the same stock again: {evidence}. It probably lost its data and was restarted with --bootstrap, or with an --expect that is too low. Empty {}, and start the node with --join or --peers instead. If that other cluster is obsolete, stop its nodes and delete {}",
        .dir.display(), .marker.display()
    )]
    SecondCluster {
        /// The call from the other cluster that revealed the conflict.
        evidence: String,
        dir: PathBuf,
        /// The file that keeps the node from starting.
        marker: PathBuf,
    },
    /// An older binary has halted this restored node beside a running cluster with its stock.
    #[error(
        "this node was restored, and could sell the same stock as a cluster that is still running: {evidence}. To keep that cluster, which may have newer orders, move {} away and start this node with --join or --peers. To keep the restored data, stop all nodes of that cluster for good, and delete {}. A staging copy needs its own peer address and --peers",
        .dir.display(), .marker.display()
    )]
    SourceCluster {
        /// The call or the response that exposed the other cluster.
        evidence: String,
        dir: PathBuf,
        /// The file that keeps the node from starting.
        marker: PathBuf,
    },
    /// The number is too large for the id of a joining node.
    #[error("node number {0} is too large to join a cluster: use a --node-id of at most {max}", max = u32::MAX)]
    NumberTooGreat(u64),
    /// The cluster has been upgraded to a protocol that this binary does not support.
    #[error(
        "the cluster speaks protocol {active}, but this binary supports only protocols up to {newest}: run a newer binary"
    )]
    OlderProgram {
        /// The protocol that the cluster uses.
        active: u16,
        /// The newest protocol that this binary supports.
        newest: u16,
    },
    /// The directory has a protocol that this binary does not speak, and may not migrate by itself.
    #[error(
        "{} needs a migration, because its peer protocol is too old for this binary. The migration rules out a rollback, and has not begun, because {why}. To migrate, stop all nodes, and start each with upgrade.migrate_to = {newest} (QIANG_UPGRADE__MIGRATE_TO={newest}). A cluster that can do a rolling upgrade to 0.8.3 needs no pause: do that first, and run `qiang raft finalize-upgrade` there",
        .dir.display()
    )]
    NeedsMigration {
        dir: PathBuf,
        why: &'static str,
        /// The newest protocol that this binary supports.
        newest: u16,
    },
    /// The node is registered in another data centre. It cannot move, because replica placement
    /// depends on the data centres.
    #[error(
        "node {node_id} is in data centre {known:?}, not {given:?}: start it with --dc {known}. A node cannot change its data centre: add a new node in {given:?}, then remove this one"
    )]
    OtherDc {
        node_id: u64,
        /// The registered data centre.
        known: String,
        /// The data centre given at this start.
        given: String,
    },
    /// The node starts at a new address, while a process with its identity runs at the old one.
    #[error(
        "node {node_id} cannot start at {given}, because it is already running at {registered}: one of the two data directories is a copy, as on a cloned machine. Keep the node that has been serving, and leave the other one stopped. To move a node, stop it before you copy its data"
    )]
    AlreadyRunning {
        node_id: u64,
        /// The peer address that the cluster has registered.
        registered: String,
        /// The peer address given at this start.
        given: String,
    },
    /// A group's log, vote or snapshot cannot be used.
    #[error("group {group} cannot start: {why}")]
    Group {
        /// The group's name, such as `sales` or `meta`.
        group: String,
        why: String,
    },
    /// The legacy per-shard logs cannot be merged into one.
    #[error("cannot merge the per-shard logs: {0}")]
    Logs(String),
    #[error("cannot {doing}: {source}")]
    System { doing: &'static str, source: io::Error },
}
