//! The requests of discovery and their responses. Non-members may send them.
//!
//! Invariant: a request fits into the 4 KiB that a non-member may send.

use qiang_storage::OldLogs;
use serde::{Deserialize, Serialize};

use super::acceptor::Ballot;
use super::founding::Founding;
use crate::base::cluster::member::NodeInfo;
use crate::operation::lineage::card::Card;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum DiscoveryRequest {
    /// Describe yourself. The response is a [`Greeting`].
    Hello {
        /// The sender's advertised peer address.
        from: String,
    },
    /// The first phase of Paxos. The response is the accepted `Option<(Ballot, Founding)>`.
    Prepare {
        /// The receiver's token.
        to: u64,
        ballot: Ballot,
    },
    /// The second phase of Paxos. The response is `()`.
    Accept {
        /// The token that the receiver had when it made its promise.
        to: u64,
        ballot: Ballot,
        founding: Founding,
    },
    /// Add this node to the cluster. Sent to the meta leader. The response is an [`Admission`].
    Admit(NodeCandidate),
    /// Exchange cards. The response is an `Option<Card>`.
    Meet(Box<Card>),
}

/// A node without data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCandidate {
    /// A random number that identifies its data directory. It becomes part of its node id.
    pub token: u64,
    /// Its configured number, if any.
    pub number: Option<u64>,
    /// Its addresses, data centre and name. The name is empty if none is configured.
    pub info: NodeInfo,
    /// How many nodes it requires for a founding (`--expect`). With 0, it never founds a cluster.
    pub expect: usize,
    /// The newest protocol that it supports.
    pub protocol: u16,
}

impl NodeCandidate {
    /// The node's addresses, data centre and name. If it has no name, it gets the default name for
    /// `number`.
    pub fn info_as(&self, number: u64) -> NodeInfo {
        let mut info = self.info.clone();
        if info.name.is_empty() {
            info.name = NodeInfo::default_name(number);
        }
        info
    }
}

/// A node's description of itself.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Greeting {
    /// Its advertised peer address.
    pub address: String,
    /// Whether it has a cluster.
    pub standing: Standing,
    /// The founding that it knows to be chosen, if any.
    pub chosen: Option<Founding>,
    /// The addresses of other nodes that it knows.
    pub addresses: Vec<String>,
}

/// Whether a node has a cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Standing {
    /// It has no data.
    Waiting {
        /// Its description.
        candidate: NodeCandidate,
        /// The highest ballot that it has promised.
        promised: Ballot,
    },
    /// It has a cluster. The cluster's id is sent in the handshake.
    Member {
        /// Whether it is the meta leader.
        leads: bool,
    },
}

/// What an admitted node needs to create its data directory.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Admission {
    pub cluster_id: String,
    /// The new node's id.
    pub node_id: u64,
    /// The cluster's incarnation.
    pub incarnation: u64,
    /// The cluster's history id, if that differs from the cluster id.
    pub history: Option<String>,
    /// The ends of the cluster's legacy logs, if there are any.
    pub old_logs: Option<OldLogs>,
}
