//! A member of the cluster and its duty.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The data centre name that marks a witness. A witness votes but should not lead. It provides the
/// vote at a third site that makes failover automatic.
pub const WITNESS_DC: &str = "witness";

/// Maximum number of data centres with voters, not counting witnesses. The layout of two voters in
/// each of two data centres has no place for a third.
pub const DCS_MAX: usize = 2;

/// The addresses, data centre and name of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeInfo {
    /// Address for peers, `host:port`.
    pub peer_address: String,
    /// Address for clients, `host:port`.
    pub http_address: String,
    pub dc: String,
    /// Display name for operators.
    pub name: String,
}

impl NodeInfo {
    /// The display name of a node that has none configured.
    pub fn default_name(number: u64) -> String {
        format!("node-{number}")
    }
}

impl fmt::Display for NodeInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}, dc {})", self.name, self.peer_address, self.dc)
    }
}

/// The role that a node should have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Duty {
    /// A regular node: it votes if a voter slot is free, and may lead.
    Serves,
    /// Draining. If the node is a voter, it stays a voter. It is made a voter or the leader only if
    /// no other node can take that role.
    NoLeading,
    /// Being removed: it gives up its vote as soon as another node can take it.
    Leaving,
    /// A permanent learner: it never votes.
    Spare,
}

impl Duty {
    /// The duty's name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Duty::Serves => "serves",
            Duty::NoLeading => "drained",
            Duty::Leaving => "leaving",
            Duty::Spare => "learner",
        }
    }
}

/// A node that belongs to the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub info: NodeInfo,
    /// Its role.
    pub duty: Duty,
}

impl Member {
    /// Whether the node is eligible to lead.
    pub fn leads(&self) -> bool {
        self.duty == Duty::Serves && !self.is_witness()
    }

    pub fn is_witness(&self) -> bool {
        self.info.dc == WITNESS_DC
    }

    /// Whether the node is eligible to vote.
    pub fn may_vote(&self) -> bool {
        matches!(self.duty, Duty::Serves | Duty::NoLeading)
    }
}

/// Why a node cannot join in a data centre.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DcError {
    #[error("the data centre {dc:?} {source}")]
    Malformed { dc: String, source: qiang_engine::ids::NameError },
    #[error(
        "the data centre {dc:?} would be a third one: this cluster has {known:?}. Start a node at a third site \
         with `qiang serve --dc {WITNESS_DC}`, or with dc = {WITNESS_DC:?} in its settings"
    )]
    Third {
        dc: String,
        /// The two existing data centres.
        known: Vec<String>,
    },
}

/// Checks that a node of data centre `dc` can join `members`.
pub fn check_dc<'a>(members: impl Iterator<Item = &'a Member>, dc: &str) -> Result<(), DcError> {
    qiang_engine::ids::check_name(dc)
        .map_err(|source| DcError::Malformed { dc: dc.to_owned(), source })?;

    let known_dcs: BTreeSet<&str> = members
        .filter(|member| !member.is_witness())
        .map(|member| member.info.dc.as_str())
        .collect();
    if dc == WITNESS_DC || known_dcs.len() < DCS_MAX || known_dcs.contains(dc) {
        return Ok(());
    }
    Err(DcError::Third {
        dc: dc.to_owned(),
        known: known_dcs.into_iter().map(str::to_owned).collect(),
    })
}
