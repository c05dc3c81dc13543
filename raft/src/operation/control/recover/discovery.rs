//! The first phase of a recovery: find all nodes that may be in the cluster, and collect their
//! state.
//!
//! Invariant: a node is contacted if it appears in the desired state of any responder, unless some
//! responder lists it as removed.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;

use futures::future::join_all;

use super::{ALIVE_TIMEOUT, Coordinator};
use crate::base::cluster::desired_state::Cluster;
use crate::base::cluster::member::NodeInfo;
use crate::base::peer::rpc::{self, MessageKind};
use crate::operation::messages::{RecoverRequest, SurvivorState};

/// The nodes that may be in the cluster, and their responses.
#[derive(Default)]
pub(super) struct Discovery {
    /// The newest desired state.
    pub(super) cluster: Cluster,
    /// The nodes that any desired state lists.
    pub(super) nodes: BTreeMap<u64, NodeInfo>,
    /// Nodes that any desired state lists as removed. Their data was no longer needed when they
    /// were removed.
    pub(super) removed: BTreeSet<u64>,
    pub(super) answers: BTreeMap<u64, Result<SurvivorState, rpc::RpcError>>,
    /// Nodes that are running but cannot communicate with this node, with the reason.
    pub(super) incompatible: BTreeMap<u64, String>,
}

impl Discovery {
    /// The newest incarnation that any responder is in or knows of.
    pub(super) fn newest_incarnation(&self) -> u64 {
        self.answers.values().flatten().map(SurvivorState::newest_incarnation).max().unwrap_or(0)
    }

    /// Whether these nodes have the same history id. The ids differ if an interrupted attempt
    /// started a new history on only some of the nodes.
    pub(super) fn share_history(&self, nodes: &BTreeSet<u64>) -> bool {
        let histories: BTreeSet<&str> = nodes
            .iter()
            .filter_map(|id| self.answers[id].as_ref().ok())
            .map(|state| state.history.as_str())
            .collect();
        histories.len() <= 1
    }

    /// The latest incarnation in which one of these nodes may have lost orders. An interrupted
    /// attempt may have stored it on only some of them.
    pub(super) fn lost_orders_in(&self, nodes: &BTreeSet<u64>) -> Option<u64> {
        nodes.iter().filter_map(|id| self.answers[id].as_ref().ok()?.lost_orders_in).max()
    }

    /// Whether no active node responds outside data centre `dc`.
    pub(super) fn only_dc_responds(&self, dc: &str) -> bool {
        self.nodes
            .iter()
            .filter(|(_, info)| info.dc != dc)
            .all(|(id, _)| !is_present(&self.answers[id]))
    }

    /// Merges in one node's copy of the desired state.
    pub(super) fn merge(&mut self, cluster: &Cluster) {
        let is_newest = cluster.revision >= self.cluster.revision;
        for (id, member) in &cluster.nodes {
            if is_newest || !self.nodes.contains_key(id) {
                self.nodes.insert(*id, member.info.clone());
            }
        }

        if is_newest {
            self.cluster = cluster.clone();
        }

        self.removed.extend(&cluster.removed);
        self.nodes.retain(|id, _| !self.removed.contains(id));
    }
}

impl Coordinator<'_> {
    /// Requests the state of every node. The search starts with this node, and continues with the
    /// nodes that each responder knows. A single node's member list may be incomplete, because that
    /// node may have been offline when another node joined.
    pub(super) async fn discover_nodes(&self) -> Discovery {
        let groups = self.groups;
        let mut discovery = Discovery::default();
        discovery.nodes.insert(groups.node_id, groups.info.clone());

        loop {
            let is_new = |id: &u64| !discovery.answers.contains_key(id);
            let new_nodes: Vec<u64> = discovery.nodes.keys().copied().filter(is_new).collect();
            if new_nodes.is_empty() {
                return discovery;
            }

            for id in &new_nodes {
                let address = &discovery.nodes[id].peer_address;
                groups.peers.set_address(*id, address);
            }

            let calls = new_nodes.into_iter().map(|id| {
                let address = discovery.nodes[&id].peer_address.clone();
                async move {
                    let state = RecoverRequest::State;
                    let answer = self.call_survivor(id, &state, ALIVE_TIMEOUT).await;
                    let incompatibility = match answer {
                        Err(rpc::RpcError::Call(_)) => self.incompatibility(id, &address).await,
                        _ => None,
                    };
                    (id, answer, incompatibility)
                }
            });
            let answers: Vec<(u64, Result<SurvivorState, rpc::RpcError>, _)> =
                join_all(calls).await;

            for (id, answer, incompatibility) in answers {
                if let Ok(state) = &answer {
                    discovery.merge(&state.cluster);
                }
                discovery.incompatible.extend(incompatibility.map(|why| (id, why)));
                discovery.answers.insert(id, answer);
            }
        }
    }

    /// Why the running node `node` cannot communicate with this node: a different protocol, TLS on
    /// only one side, or a certificate from another CA. `None` if nothing responds at `address`.
    /// Also `None` if the address now belongs to a new member, or to an empty node that waits to
    /// join.
    async fn incompatibility(&self, node: u64, address: &str) -> Option<String> {
        let response = self
            .groups
            .peers
            .call_address(address, MessageKind::Introduce as u8, &[], ALIVE_TIMEOUT)
            .await;

        match response {
            Ok((peer, _)) => (peer.node_id == node).then(|| "it responded too late".to_owned()),
            Err(error) => {
                let is_rejected = matches!(
                    error.kind(),
                    ErrorKind::PermissionDenied
                        | ErrorKind::InvalidData
                        | ErrorKind::UnexpectedEof
                        | ErrorKind::ConnectionReset
                        | ErrorKind::BrokenPipe
                );
                if is_rejected && !self.discovery.is_waiting_node_at(address).await {
                    Some(error.to_string())
                } else {
                    None
                }
            }
        }
    }
}

/// Whether the response comes from a running node that is not fenced out of the cluster.
pub(super) fn is_present(answer: &Result<SurvivorState, rpc::RpcError>) -> bool {
    answer.as_ref().is_ok_and(|state| state.report.fenced.is_none())
}
