//! The requests of a node without data to the cluster that it joins: for the cluster's identity,
//! and for its own number.

use std::io;
use std::time::Duration;

use qiang_engine::codec;
use qiang_storage::{Identity, new_node_id, node_number};
use serde::de::DeserializeOwned;

use crate::node::Node;
use crate::node::messages::Introduction;
use crate::options::{Environment, NodeOptions, StartError, StartMode};
use crate::peer::rpc::{self, MessageKind};
use crate::peer::{Credentials, PeerIdentity, Peers};
use crate::runtime::random_u64;

/// Timeout of a joining node's request.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    /// The number for a node that has none configured. It comes from the data directory if there is
    /// one, otherwise from the cluster to join, otherwise from `options`.
    pub async fn find_number(
        options: &NodeOptions,
        environment: &Environment,
    ) -> Result<u64, StartError> {
        match (Identity::read(&options.data_dir)?, &options.start_mode) {
            (Some(known), _) => Ok(node_number(known.node_id)),
            (None, StartMode::Join(address)) => {
                let request = codec::encode(&options.info.peer_address);
                let response = call_before_joining(
                    options,
                    environment,
                    address,
                    MessageKind::Number,
                    &request,
                );
                match response.await {
                    // An older binary closes the connection on a request that it does not know.
                    Err(StartError::Join { address, source })
                        if source.kind() == io::ErrorKind::UnexpectedEof =>
                    {
                        let source = io::Error::other(
                            "its version may be too old to assign node numbers: give --node-id",
                        );
                        Err(StartError::Join { address, source })
                    }
                    answered => Ok(answered?.1),
                }
            }
            (None, StartMode::Bootstrap | StartMode::Existing) => Ok(options.node_id),
        }
    }
}

/// Fetches the cluster's identity from the node at `address`, and builds this node's identity.
pub(super) async fn join(
    options: &NodeOptions,
    environment: &Environment,
    address: &str,
) -> Result<Identity, StartError> {
    let node_id = new_node_id(options.node_id, random_u64());
    let node_id = node_id.ok_or(StartError::NumberTooGreat(options.node_id))?;
    let response = call_before_joining(options, environment, address, MessageKind::Introduce, &[]);
    let (who, introduction): (_, Introduction) = response.await?;
    if node_number(introduction.node_id) == options.node_id {
        return Err(StartError::SameNode {
            address: address.to_owned(),
            node_id: options.node_id,
        });
    }
    tracing::info!(
        cluster = who.cluster_id,
        node = node_number(who.node_id),
        address,
        "joining a cluster"
    );
    Ok(Identity {
        cluster_id: who.cluster_id,
        node_id,
        incarnation: who.incarnation,
        history: introduction.history,
        outlived_by: None,
        logs: 1,
        old_logs: introduction.old_logs,
        joined: true,
        has_history: false,
    })
}

/// Sends a request to the node at `address` as a non-member.
async fn call_before_joining<T: DeserializeOwned>(
    options: &NodeOptions,
    environment: &Environment,
    address: &str,
    kind: MessageKind,
    request: &[u8],
) -> Result<(PeerIdentity, T), StartError> {
    // Use a random id, because the id of a removed node would be rejected.
    let unknown = new_node_id(0, random_u64()).expect("0 is a small number");
    let credentials = Credentials::new("", 0, unknown);
    credentials.set_protocols(options.protocols.clone());
    let stranger = Peers::new(credentials, environment.dial.clone());
    let to_error = |source: io::Error| StartError::Join {
        address: address.to_owned(),
        source,
    };
    let response = stranger.call_address(address, kind as u8, request, JOIN_TIMEOUT);
    let (who, answer) = response.await.map_err(to_error)?;
    let answer =
        rpc::decode_response(Ok(answer)).map_err(|error| to_error(io::Error::other(error)))?;
    Ok((who, answer))
}
