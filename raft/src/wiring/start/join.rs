//! Joining with `--join`: a node without data requests the cluster's identity and its own number.
//!
//! Invariant: the node keeps retrying an address that is unreachable or has no cluster yet. It
//! fails only when every join address has refused it.

use std::io::{self, ErrorKind};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use qiang_engine::codec;
use qiang_storage::{Identity, new_node_id, node_number};
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use crate::base::options::{Environment, NodeOptions, StartError, StartMode};
use crate::base::peer::rpc::{self, MessageKind};
use crate::base::peer::{Credentials, PeerIdentity, ProbeConnection, TrafficClass, within};
use crate::base::runtime::random_u64;
use crate::operation::messages::Introduction;
use crate::operation::node::Node;

/// Timeout of a joining node's connection, and of its request.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause before an address is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// If this many consecutive connections are closed before the handshake, the address counts as
/// refusing the node. A few closed connections are normal: a proxy closes them while the node
/// behind it is starting. If only one side has TLS, all connections are closed.
const CLOSED_CONNECTIONS_MAX: u32 = 12;

impl Node {
    /// Finds the node's number if the operator has configured none. The sources are tried in this
    /// order: the data directory, the cluster to join, and `options`.
    pub async fn find_number(
        options: &NodeOptions,
        environment: &Environment,
    ) -> Result<u64, StartError> {
        match (Identity::read(&options.data_dir)?, &options.start_mode) {
            (Some(known), _) => Ok(node_number(known.node_id)),
            (None, StartMode::Discovered(identity)) => Ok(node_number(identity.node_id)),

            (None, StartMode::Join(addresses)) => {
                let request = codec::encode(&options.info.peer_address);
                let joiner = Joiner::new(options, environment);
                Ok(joiner.call_any(addresses, MessageKind::Number, &request).await?.2)
            }

            (None, StartMode::Bootstrap | StartMode::Existing) => Ok(options.node_id),
        }
    }
}

/// Fetches the cluster's identity from a node at one of `addresses`, and builds this node's
/// identity.
pub(super) async fn join(
    options: &NodeOptions,
    environment: &Environment,
    addresses: &[String],
) -> Result<Identity, StartError> {
    let node_id = new_node_id(options.node_id, random_u64())
        .ok_or(StartError::NumberTooGreat(options.node_id))?;

    let joiner = Joiner::new(options, environment);
    let (address, peer, introduction): (_, _, Introduction) =
        joiner.call_any(addresses, MessageKind::Introduce, &[]).await?;
    if node_number(introduction.node_id) == options.node_id {
        return Err(StartError::SameNode { address, node_id: options.node_id });
    }

    tracing::info!(
        cluster = peer.cluster_id,
        node = node_number(peer.node_id),
        address,
        "joining a cluster"
    );
    Ok(Identity {
        cluster_id: peer.cluster_id,
        node_id,
        incarnation: peer.incarnation,
        history: introduction.history,
        outlived_by: None,
        lost_orders_in: None,
        logs: 1,
        old_logs: introduction.old_logs,
        joined: true,
        has_history: false,
    })
}

/// Sends requests as a non-member.
struct Joiner<'a> {
    credentials: Credentials,
    environment: &'a Environment,
}

impl<'a> Joiner<'a> {
    fn new(options: &NodeOptions, environment: &'a Environment) -> Self {
        Joiner { credentials: Credentials::of_non_member(options.protocols.clone()), environment }
    }

    /// Sends a request to all `addresses`. Returns the first response, with its sender's address
    /// and identity.
    async fn call_any<T: DeserializeOwned>(
        &self,
        addresses: &[String],
        kind: MessageKind,
        request: &[u8],
    ) -> Result<(String, PeerIdentity, T), StartError> {
        let mut calls: FuturesUnordered<_> = addresses
            .iter()
            .cloned()
            .map(|address| async move {
                let response = self.call(&address, kind, request).await;
                (address, response)
            })
            .collect();

        let mut refusal = (String::new(), io::Error::other("no address is given"));
        while let Some((address, response)) = calls.next().await {
            match response {
                Ok((peer, response)) => return Ok((address, peer, response)),
                Err(error) if calls.is_empty() => refusal = (address, error),
                Err(error) => tracing::warn!(address, %error, "cannot join through this node"),
            }
        }

        let (address, source) = refusal;
        Err(StartError::Join { address, source })
    }

    /// Sends a request to `address`. Retries until a node that has a cluster responds there.
    async fn call<T: DeserializeOwned>(
        &self,
        address: &str,
        kind: MessageKind,
        request: &[u8],
    ) -> io::Result<(PeerIdentity, T)> {
        let mut closed_connections = 0;
        let mut last_logged = String::new();

        loop {
            let error = match within(JOIN_TIMEOUT, self.connect(address)).await {
                Ok(probe) if probe.identity.cluster_id.is_empty() => {
                    io::Error::other("it has no cluster yet")
                }

                Ok(probe) => {
                    let peer = probe.identity.clone();
                    match within(JOIN_TIMEOUT, probe.call(kind as u8, request)).await {
                        Ok(response) => {
                            let response = rpc::decode_response(Ok(response));
                            return Ok((peer, response.map_err(io::Error::other)?));
                        }
                        Err(error) => error,
                    }
                }

                Err(error) => error,
            };

            closed_connections = match error.kind() {
                ErrorKind::PermissionDenied | ErrorKind::InvalidData => return Err(error),
                ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => closed_connections + 1,
                _ => 0,
            };
            if closed_connections == CLOSED_CONNECTIONS_MAX {
                return Err(io::Error::other(
                    "it closes every connection: check that this is a peer address and not an HTTPS address, and that both nodes have peer TLS, or neither",
                ));
            }

            if last_logged != error.to_string() {
                last_logged = error.to_string();
                tracing::warn!(address, %error, "cannot reach the node to join; waiting for it");
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn connect(&self, address: &str) -> io::Result<ProbeConnection> {
        let class = TrafficClass::Control;
        let stream = self.environment.dial.dial(address, class).await?;
        ProbeConnection::open(stream, &self.credentials, class).await
    }
}
