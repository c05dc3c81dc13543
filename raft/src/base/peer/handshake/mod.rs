//! The handshake, which establishes the two nodes' ids, the cluster, its incarnation, the protocol
//! and the traffic class. `credentials` decides which peers are accepted.
//!
//! Invariant: two nodes exchange messages only if they have the same cluster id, compatible
//! protocols and the same incarnation (cluster epoch). Only recovery messages may cross
//! incarnations. So if a recovery has abandoned an unreachable node, all recovered nodes reject
//! that node.
//!
//! Each node has an active protocol version, and the two nodes agree on the newer one. Both nodes
//! record that version on disk before they send any other message. The id field of a handshake
//! message carries a version. In a request, it is the sender's newest supported version. In a
//! response, it is the agreed version. Binaries of protocol 12 send 0 there and ignore the field.

mod credentials;

use std::fmt;
use std::io;
use std::ops::RangeInclusive;

use qiang_engine::{codec, protocol};
use qiang_storage::{FORMAT_VERSION, node_number};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncWrite, AsyncWriteExt};

use super::frame::{FrameWriter, read_frame};
use super::{Stream, TrafficClass};

pub use credentials::Credentials;
pub(crate) use credentials::{protocol_of, removal_message};

/// The protocols that a handshake may state. Members use none before [`protocol::PREVIOUS`].
pub const PROTOCOLS: RangeInclusive<u16> = protocol::OLDEST..=protocol::NEWEST;

// A data directory's format version is the newest protocol whose data it may contain.
const _: () = assert!(FORMAT_VERSION == protocol::NEWEST as u64);

/// First bytes of every handshake.
const MAGIC: [u8; 5] = *b"QIANG";

/// Maximum bytes of a handshake, and of a request for a node number. The names in them are short.
pub(crate) const HANDSHAKE_BYTES_MAX: usize = 4096;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerIdentity {
    /// The cluster's id. Empty for a joining node that does not know it yet.
    pub cluster_id: String,
    /// The cluster's incarnation.
    pub incarnation: u64,
    pub node_id: u64,
}

/// The first message of the connecting side.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandshakeRequest {
    magic: [u8; 5],
    /// The sender's active protocol. When the receiver accepts the request, it overwrites this
    /// field with the agreed protocol of the connection.
    pub protocol: u16,
    pub identity: PeerIdentity,
    /// The id of the node that the sender expects to reach. `None` accepts any node.
    pub to: Option<u64>,
    /// The purpose of the connection.
    pub class: TrafficClass,
}

/// The response of the accepting side.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HandshakeResponse {
    /// The connection is accepted by this node.
    Accepted(PeerIdentity),
    /// The connection is rejected.
    Rejected {
        /// A message for operators.
        reason: String,
        /// Set if the connecting node is permanently excluded.
        exclusion: Option<Exclusion>,
    },
}

/// Why a node is permanently excluded from the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Exclusion {
    /// The cluster continues in this incarnation, without the node.
    SupersededBy(u64),
    /// It was removed.
    Removed,
}

/// A misdirected connection: a member of another cluster expected one of its own nodes here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignCall {
    /// The caller.
    pub from: PeerIdentity,
    /// The id of the node that the caller expected.
    pub to: u64,
}

impl fmt::Display for ForeignCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let from = node_number(self.from.node_id);
        let to = node_number(self.to);
        let cluster = &self.from.cluster_id;
        write!(f, "node {from} of cluster {cluster} calls this node as its node {to}")
    }
}

impl HandshakeRequest {
    /// Whether the sender is a cluster member and names the node that it expects. All other
    /// connections are probes. A probe may use a protocol that is not active yet.
    pub(super) fn is_member_connection(&self) -> bool {
        self.to.is_some() && !self.identity.cluster_id.is_empty()
    }
}

/// Performs the connecting side's handshake. Returns the peer's identity and the agreed protocol.
pub async fn send_handshake(
    stream: &mut dyn Stream,
    credentials: &Credentials,
    to: Option<u64>,
    class: TrafficClass,
) -> io::Result<(PeerIdentity, u16)> {
    let request = HandshakeRequest {
        magic: MAGIC,
        protocol: credentials.active_protocol(),
        identity: credentials.identity(),
        to,
        class,
    };

    send(stream, &request, credentials.newest_protocol()).await?;
    match receive(stream).await? {
        Some((HandshakeResponse::Accepted(identity), agreed_protocol)) => {
            let agreed_protocol = agreed_protocol.max(request.protocol);
            credentials.upgrade_protocol(agreed_protocol).await?;
            Ok((identity, agreed_protocol))
        }

        Some((HandshakeResponse::Rejected { reason, exclusion }, _)) => {
            if let Some(exclusion) = exclusion {
                credentials.set_exclusion(exclusion, to, &reason);
            }
            Err(io::Error::new(io::ErrorKind::PermissionDenied, reason))
        }

        None => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// Performs the accepting side's handshake. Returns `None` if the peer closes without sending
/// anything, as a port probe does.
pub async fn receive_handshake(
    stream: &mut dyn Stream,
    credentials: &Credentials,
) -> io::Result<Option<HandshakeRequest>> {
    let Some((mut request, peer_protocol_max)) = receive::<HandshakeRequest>(stream).await? else {
        return Ok(None);
    };
    if request.magic != MAGIC {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the received data is not a valid handshake",
        ));
    }

    let peer_protocol_max = peer_protocol_max.max(request.protocol);
    let response = credentials.respond_to(&request, peer_protocol_max);
    if request.is_member_connection() && matches!(response, HandshakeResponse::Accepted(_)) {
        credentials.upgrade_protocol(request.protocol).await?;
        // If a newer protocol became active meanwhile, the connection is closed at once.
        request.protocol = credentials.active_protocol().min(peer_protocol_max);
    }

    let local_identity = credentials.identity();
    if let Some(to) = request.to
        && request.is_member_connection()
        && request.identity.cluster_id != local_identity.cluster_id
    {
        let from = request.identity.clone();
        credentials.record_foreign_call(ForeignCall { from, to });
    }

    // A caller from a later incarnation shows that a recovery has superseded this one.
    if request.identity.cluster_id == local_identity.cluster_id
        && request.identity.incarnation > local_identity.incarnation
        && request.class != TrafficClass::Recovery
    {
        let explanation = format!(
            "node {} is in incarnation {} of the cluster, but this node is in {}",
            node_number(request.identity.node_id),
            request.identity.incarnation,
            local_identity.incarnation
        );
        credentials.set_exclusion(
            Exclusion::SupersededBy(request.identity.incarnation),
            None,
            &explanation,
        );
    }

    send(stream, &response, request.protocol).await?;
    match response {
        HandshakeResponse::Accepted(_) => Ok(Some(request)),
        HandshakeResponse::Rejected { reason, .. } => Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            format!("node {} was rejected: {reason}", node_number(request.identity.node_id)),
        )),
    }
}

async fn send(
    stream: &mut (impl AsyncWrite + Unpin + ?Sized),
    message: &impl Serialize,
    protocol: u16,
) -> io::Result<()> {
    let mut frame = FrameWriter::default();
    frame.push(protocol.into(), 0, &codec::encode(message));
    stream.write_all(&frame.finish()).await?;
    stream.flush().await
}

/// Receives a handshake message and the protocol in its id field.
async fn receive<T: serde::de::DeserializeOwned>(
    mut stream: &mut dyn Stream,
) -> io::Result<Option<(T, u16)>> {
    let mut last_message = None;
    let has_frame = read_frame(&mut stream, HANDSHAKE_BYTES_MAX, |message| {
        last_message = Some(message);
    })
    .await?;
    if !has_frame {
        return Ok(None);
    }

    let last_message = last_message
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "an empty handshake"))?;
    let decoded_message = codec::decode_within::<HANDSHAKE_BYTES_MAX, T>(&last_message.payload)
        .map_err(|error| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("the received data is not a valid handshake: {error}"),
            )
        })?;
    Ok(Some((decoded_message, u16::try_from(last_message.id).unwrap_or(0))))
}
