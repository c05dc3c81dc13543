//! How a node is started: its settings, what surrounds it, the policy that the cluster's
//! configuration sets, and why it may not start.

use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crossbeam::atomic::AtomicCell;
use qiang_engine::promotion::Rate;
use qiang_storage::{OpenError, Store};

use crate::cluster::member::NodeInfo;
use crate::peer::{Dial, Tcp, Tls};
use crate::runtime::{Clock, TICK};

/// How a node is started.
#[derive(Debug, Clone)]
pub struct NodeOptions {
    /// Its number, by which people know it.
    pub node_id: u64,
    /// What others know of it.
    pub info: NodeInfo,
    /// Where its data lies.
    pub data_dir: PathBuf,
    /// What to do if the data directory is empty or absent.
    pub start_mode: StartMode,
    /// Entries of a group after which its next snapshot is built.
    pub snapshot_entries: u64,
    /// Entries that Raft keeps behind a snapshot, for followers that are a little behind.
    pub entries_kept: u64,
    /// How many threads may run the shard actors, from 1 to 16.
    pub shard_threads: usize,
    /// How long nodes wait for each other.
    pub timing: Timing,
    /// The version of the binary, for others to know.
    pub version: String,
    /// The protocols that it speaks with others.
    pub protocols: RangeInclusive<u16>,
    /// How the store is opened.
    pub storage: qiang_storage::Options,
}

/// What a node without data does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartMode {
    /// Nothing: there must be data.
    Existing,
    /// It is the first node of a new cluster.
    Bootstrap,
    /// It joins the cluster that the node at this peer address belongs to, and waits to be added.
    Join(String),
}

/// How long nodes wait for each other. Everything follows from the shortest election timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// The shortest election timeout, in milliseconds.
    pub election_ms_min: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Timing {
            election_ms_min: 200,
        }
    }
}

impl Timing {
    /// The longest election timeout, in milliseconds; followers trust a leader for as long.
    pub fn election_ms_max(self) -> u64 {
        self.election_ms_min * 3 / 2
    }

    /// Interval of heartbeats in milliseconds: the third one missed is still within the
    /// shortest timeout. It is a little shorter than a number of beats: what is due just
    /// after a beat waits for the next.
    pub fn heartbeat_ms(self) -> u64 {
        let beat_ms = u64::try_from(TICK.as_millis()).expect("a beat is short");
        let beats = (self.election_ms_min * 3 / 8 / beat_ms).max(1);
        beats * beat_ms - beat_ms / 5
    }

    /// Interval in which nodes say that they are there: as with heartbeats, several may be
    /// lost before that has consequences.
    pub fn node_heartbeat_interval(self) -> Duration {
        Duration::from_millis((self.election_ms_min / 2).max(1))
    }

    /// How long followers trust a leader that they do not hear, and nodes each other.
    pub fn liveness_timeout(self) -> Duration {
        Duration::from_millis(self.election_ms_max())
    }

    /// How long a leader trusts the answers of a quorum: shorter than its followers trust it.
    pub fn lease(self) -> Duration {
        Duration::from_millis(self.election_ms_min)
    }
}

/// What surrounds a node: the network, the clock, and, in a simulation, the disk.
#[derive(Clone)]
pub struct Environment {
    /// How connections to peers are opened.
    pub dial: Arc<dyn Dial>,
    /// What peers that connect are to show; nothing without TLS.
    pub tls: Option<Tls>,
    /// The time that decisions are made by.
    pub clock: Clock,
    /// A store that is already open, instead of the one in the data directory.
    pub store: Option<Store>,
}

impl Environment {
    /// The machine's own network, clock and disk, with TLS between nodes if there is any.
    pub fn with_tls(tls: Option<Tls>) -> Self {
        let environment = Environment::default();
        match tls {
            Some(tls) => Environment {
                dial: Arc::new(tls.clone()),
                tls: Some(tls),
                ..environment
            },
            None => environment,
        }
    }
}

impl Default for Environment {
    fn default() -> Self {
        Environment {
            dial: Arc::new(Tcp),
            tls: None,
            clock: Clock::default(),
            store: None,
        }
    }
}

/// What the cluster's configuration asks of shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// Rate of promotions that set none.
    pub default_rate: Option<Rate>,
    /// Percent of every rate that is let through.
    pub rate_percent: u32,
    /// How long closed orders are kept, in milliseconds: those that were paid after their
    /// promotions closed, and those that were given back for at least a day while one of theirs
    /// sells.
    pub order_retention_ms: u64,
    /// How long flows are kept, in milliseconds.
    pub flow_retention_ms: u64,
}

/// The policy in force, shared by all who go by it.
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
    /// There is no data yet, and nobody said to begin.
    #[error(
        "{} holds no node yet: to begin a new one-node cluster there, start once with --bootstrap; to join a cluster, with --join and the peer address of one of its nodes",
        .dir.display()
    )]
    NotBootstrapped {
        /// The data directory.
        dir: PathBuf,
    },
    /// The node to join by does not answer as one.
    #[error("cannot join by the node at {address}: {source}")]
    Join {
        /// Its peer address.
        address: String,
        /// Why not.
        source: io::Error,
    },
    /// The node to join by has this node's number.
    #[error("the node at {address} is node {node_id} itself: give this one another --node-id")]
    SameNode {
        /// Its peer address.
        address: String,
        /// The number of both.
        node_id: u64,
    },
    /// An earlier version made the directory for a node that was to join, or had lost its disk.
    #[error(
        "{} was made by an earlier version for node {node_id}, and holds nothing yet: delete it, then start the node with --join and the peer address of a node of its cluster",
        .dir.display()
    )]
    OldAndEmpty {
        /// The data directory.
        dir: PathBuf,
        /// The node.
        node_id: u64,
    },
    /// A node that joins has no room for this number in its id.
    #[error("a node that joins a cluster has a number up to {max}, not {0}: give it another --node-id", max = u32::MAX)]
    NumberTooGreat(u64),
    /// All nodes were upgraded, and write what this program does not know.
    #[error(
        "the cluster speaks protocol {active} since all of its nodes know it, and this program speaks {newest} at most: run a newer one"
    )]
    OlderProgram {
        /// What the cluster speaks.
        active: u16,
        /// The newest protocol of this program.
        newest: u16,
    },
    /// The node is in another data centre, and others count on that.
    #[error(
        "node {node_id} is in data centre {known:?}, not {given:?}: start it with --dc {known}. A node does not move: to have one in {given:?}, add another there, then remove this one"
    )]
    OtherDc {
        /// The node.
        node_id: u64,
        /// Where the cluster knows it.
        known: String,
        /// Where it was said to be.
        given: String,
    },
    /// A group's log, vote or snapshot cannot be used.
    #[error("group {group} cannot start: {why}")]
    Group {
        /// The shard's number, or `meta`.
        group: String,
        /// Why.
        why: String,
    },
    /// The shards' logs cannot be joined to one.
    #[error("the logs of the shards cannot be joined: {0}")]
    Logs(String),
    /// The system refused something.
    #[error("cannot {doing}: {source}")]
    System {
        /// What was being done.
        doing: &'static str,
        /// Why not.
        source: io::Error,
    },
}
