//! The roll call that recovery begins with: who may be in the cluster, and what each answers.
//!
//! Invariant: every node is asked that a document of anybody who answers names, unless one says
//! that it was removed.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;

use futures::future::join_all;

use super::ALIVE_TIMEOUT;
use crate::cluster::desired_state::Cluster;
use crate::cluster::member::NodeInfo;
use crate::node::Node;
use crate::node::messages::{RecoverRequest, SurvivorState};
use crate::peer::rpc::{self, MessageKind};

/// Who may be in the cluster, and what each answers.
#[derive(Default)]
pub(super) struct Discovery {
    /// The newest document.
    pub(super) cluster: Cluster,
    /// The nodes that any document names.
    pub(super) nodes: BTreeMap<u64, NodeInfo>,
    /// Those that one says were removed: they had nothing left then.
    pub(super) removed: BTreeSet<u64>,
    pub(super) answers: BTreeMap<u64, Result<SurvivorState, rpc::Error>>,
    /// Those who answer, but not to this node, and why.
    pub(super) incompatible: BTreeMap<u64, String>,
}

impl Discovery {
    /// The latest life of the cluster that anybody who answers lives in or has heard of.
    pub(super) fn newest_incarnation(&self) -> u64 {
        let states = self.answers.values().flatten();
        states
            .map(SurvivorState::newest_incarnation)
            .max()
            .unwrap_or(0)
    }

    /// Whether the flows of these nodes belong to the same history. They do not where an attempt
    /// that began another one did not come to all.
    pub(super) fn share_history(&self, nodes: &BTreeSet<u64>) -> bool {
        let states = nodes.iter().filter_map(|id| self.answers[id].as_ref().ok());
        let histories: BTreeSet<&str> = states.map(|state| state.history.as_str()).collect();
        histories.len() <= 1
    }

    /// Whether no node but those of data centre `dc` is there.
    pub(super) fn only_dc_responds(&self, dc: &str) -> bool {
        let mut outside = self.nodes.iter().filter(|(_, info)| info.dc != dc);
        outside.all(|(id, _)| !is_present(&self.answers[id]))
    }

    /// Takes in what a document says.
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

impl Node {
    /// Asks all nodes of the cluster for their state, beginning with this one: those
    /// that it knows, and those that whoever answers knows. Who was away when a node
    /// joined may not have heard of it.
    pub(super) async fn discover_nodes(&self) -> Discovery {
        let (groups, own) = (self.groups(), self.node_id());
        let mut discovery = Discovery::default();
        discovery.nodes.insert(own, groups.info.clone());
        loop {
            let is_new = |id: &u64| !discovery.answers.contains_key(id);
            let new: Vec<u64> = discovery.nodes.keys().copied().filter(is_new).collect();
            if new.is_empty() {
                return discovery;
            }
            for id in &new {
                let address = &discovery.nodes[id].peer_address;
                groups.peers.set_address(*id, address);
            }
            let response = new.into_iter().map(|id| {
                let address = discovery.nodes[&id].peer_address.clone();
                async move {
                    let state = RecoverRequest::State;
                    let answer = self.call_survivor(id, &state, ALIVE_TIMEOUT).await;
                    let otherwise = match answer {
                        Err(rpc::Error::Call(_)) => self.incompatibility(id, &address).await,
                        _ => None,
                    };
                    (id, answer, otherwise)
                }
            });
            let answers: Vec<(u64, Result<SurvivorState, rpc::Error>, _)> =
                join_all(response).await;
            for (id, answer, otherwise) in answers {
                if let Ok(state) = &answer {
                    discovery.merge(&state.cluster);
                }
                discovery
                    .incompatible
                    .extend(otherwise.map(|why| (id, why)));
                discovery.answers.insert(id, answer);
            }
        }
    }

    /// Why a node that answers does not talk with this one, if so: another protocol, TLS on one
    /// side alone, or a certificate of another authority. Who is gone says nothing, and an empty
    /// disk in its place is another node.
    async fn incompatibility(&self, node: u64, address: &str) -> Option<String> {
        let peers = &self.groups().peers;
        let response =
            peers.call_address(address, MessageKind::Introduce as u8, &[], ALIVE_TIMEOUT);
        match response.await {
            Ok((who, _)) => (who.node_id == node).then(|| "it responded too late".to_owned()),
            Err(error) => {
                let is_said = matches!(
                    error.kind(),
                    ErrorKind::PermissionDenied
                        | ErrorKind::InvalidData
                        | ErrorKind::UnexpectedEof
                        | ErrorKind::ConnectionReset
                        | ErrorKind::BrokenPipe
                );
                is_said.then(|| error.to_string())
            }
        }
    }
}

/// Whether this is the answer of a node that lives, and not in the cluster's past.
pub(super) fn is_present(answer: &Result<SurvivorState, rpc::Error>) -> bool {
    answer
        .as_ref()
        .is_ok_and(|state| state.report.fenced.is_none())
}
