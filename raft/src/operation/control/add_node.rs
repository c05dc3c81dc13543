//! `add-node`: verifies the identity of a joining node, then adds it to the desired state.
//!
//! Invariant: a node is added only if the cluster is still in the incarnation (cluster epoch) that
//! the node joined. Otherwise, if a recovery ran while the node was waiting to be added, the node
//! would stay in the old incarnation for ever.

use std::io::ErrorKind;
use std::time::Duration;

use qiang_storage::{new_node_id, node_number};

use crate::base::cluster::desired_state::ClusterChange;
use crate::base::cluster::member::NodeInfo;
use crate::base::peer::PeerIdentity;
use crate::base::peer::rpc::{self, MessageKind};
use crate::base::runtime::random_u64;
use crate::operation::control::admin::Admin;
use crate::operation::messages::{Introduction, MetaResponse};

/// Timeout of a request to a joining node.
const NEW_NODE_TIMEOUT: Duration = Duration::from_secs(3);

impl Admin {
    /// Adds the node at `address`, after verifying its identity. If an unreachable member has the
    /// same `number`, the new node replaces it. Repeating a request succeeds and changes nothing.
    pub async fn add_node(
        &self,
        number: u64,
        address: &str,
        dc: &str,
        learner: bool,
    ) -> Result<u64, MetaResponse> {
        // Validate the request before contacting the new node.
        self.check_add_request(number, address, dc, learner).await?;

        let (peer, introduction) = self.fetch_introduction(address).await?;

        let node_id = introduction.node_id;
        if node_number(node_id) != number {
            return refused(format!(
                "the node at {address} is node {}, not {number}",
                node_number(node_id)
            ));
        }

        let own_identity = self.groups.peers.credentials().identity();
        if peer.cluster_id != own_identity.cluster_id {
            return refused(format!(
                "node {number} belongs to another cluster, {}",
                peer.cluster_id
            ));
        }

        if introduction.info.dc != dc {
            return refused(format!(
                "node {number} reports that it is in data centre {:?}, not {dc:?}",
                introduction.info.dc
            ));
        }

        let own = &introduction.info.peer_address;
        if own != address && !self.is_reachable_at(node_id, own).await {
            return refused(format!(
                "node {number} advertises the address {own}, where it does not answer: correct its peer.advertise or peer.listen"
            ));
        }

        let is_known = self.groups.cluster().nodes.contains_key(&node_id);
        if !introduction.fresh && !is_known {
            return refused(format!(
                "node {number} holds data from an earlier membership: delete its data directory, then start it with --join"
            ));
        }

        let info = NodeInfo { peer_address: address.to_owned(), ..introduction.info };
        let change = ClusterChange::Add { node_id, info, learner };
        self.meta.change_cluster_in(peer.incarnation, change).await
    }

    /// Checks an `add-node` request against this node's copy of the desired state.
    async fn check_add_request(
        &self,
        number: u64,
        address: &str,
        dc: &str,
        learner: bool,
    ) -> Result<(), MetaResponse> {
        let info =
            NodeInfo { peer_address: address.to_owned(), dc: dc.to_owned(), ..NodeInfo::default() };
        let cluster = self.groups.cluster();
        let alive = self.status.alive().await;
        let running_member = cluster.find(number).ok().filter(|id| alive.contains(id));
        let change = ClusterChange::Add {
            node_id: running_member.or_else(|| new_node_id(number, random_u64())).unwrap_or(number),
            info,
            learner,
        };

        if cluster.revision > 0
            && let Err(refusal) = cluster.decide(&change, &alive)
            && !self.is_repeated_add(&change).await
        {
            return refused(refusal.to_string());
        }
        Ok(())
    }

    /// Asks the node at `address` to describe itself. Also returns its identity from the handshake.
    async fn fetch_introduction(
        &self,
        address: &str,
    ) -> Result<(PeerIdentity, Introduction), MetaResponse> {
        let response = self
            .groups
            .peers
            .call_address(address, MessageKind::Introduce as u8, &[], NEW_NODE_TIMEOUT)
            .await;

        let (peer, body) = match response {
            Ok(answer) => answer,
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                let version = self.status.report().version;
                return refused(format!(
                    "the node at {address} rejects this node's connection: {error}. If it speaks another protocol, install this node's version there, {version}. If it was started before a recovery, or for another cluster: stop it, empty its data directory, and start it with --join"
                ));
            }
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                return refused(format!("cannot add the node at {address}: {error}"));
            }
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                return refused(format!(
                    "{address} closed the connection: check that this is a peer address and not an HTTPS address, and that both nodes have peer TLS, or neither"
                ));
            }
            Err(error) => {
                return refused(format!(
                    "no node answers at {address}: {error}. Start it first, with --join and the peer address of a node of this cluster; if it is already running, restart it on an empty data directory"
                ));
            }
        };

        match rpc::decode_response(Ok(body)) {
            Ok(introduction) => Ok((peer, introduction)),
            Err(error) => refused(format!("the service at {address} is not a qiang node: {error}")),
        }
    }

    /// Whether `change` repeats an earlier `Add`: the node is already a member with the requested
    /// role, and it responds at the given address.
    async fn is_repeated_add(&self, change: &ClusterChange) -> bool {
        let ClusterChange::Add { node_id, info, .. } = change else {
            return false;
        };
        self.groups.cluster().has_added(change)
            && self.is_reachable_at(*node_id, &info.peer_address).await
    }

    /// Whether the node `node_id` responds at `address`. The node need not be a member.
    async fn is_reachable_at(&self, node_id: u64, address: &str) -> bool {
        let response = self
            .groups
            .peers
            .call_address(address, MessageKind::Introduce as u8, &[], NEW_NODE_TIMEOUT)
            .await;
        let introduction = match response {
            Ok((_, answer)) => rpc::decode_response::<Introduction>(Ok(answer)).ok(),
            Err(_) => None,
        };
        introduction.is_some_and(|introduction| introduction.node_id == node_id)
    }
}

fn refused<T>(why: String) -> Result<T, MetaResponse> {
    Err(MetaResponse::Refused(why))
}
