//! How a command names one node: by its id, or by the host that it runs on.
//!
//! Invariant: a host names a node only if no other node runs there.

use std::fmt;

use qiang_api::reply::cluster_view::{ClusterView, NodeView};

use super::listed;
use crate::init::Host;

#[derive(Debug, Clone)]
pub(super) enum NodeChoice {
    Id(u64),
    Host(Host),
}

impl NodeChoice {
    /// The choice of a command's two arguments, which exclude each other.
    pub(super) fn of(id: Option<u64>, host: Option<&Host>) -> Option<Self> {
        id.map(Self::Id).or_else(|| host.cloned().map(Self::Host))
    }

    /// The chosen node, or `None` if the cluster lacks it. Fails if several nodes share the host.
    pub(super) fn find<'a>(&self, view: &'a ClusterView) -> Result<Option<&'a NodeView>, String> {
        let is_chosen = |node: &&NodeView| match self {
            Self::Id(id) => node.id == *id,
            Self::Host(host) => host.is_in(&node.peer_address),
        };
        let chosen: Vec<&NodeView> = view.nodes.iter().filter(is_chosen).collect();

        if chosen.len() > 1 {
            let ids: Vec<u64> = chosen.iter().map(|node| node.id).collect();
            return Err(format!("{} share this host: name one by its id", listed(&ids)));
        }
        Ok(chosen.first().copied())
    }
}

impl fmt::Display for NodeChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => write!(f, "node {id}"),
            Self::Host(host) => write!(f, "the node on {host}"),
        }
    }
}
