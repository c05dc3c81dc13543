//! The handshake: who speaks, to whom, of which life of which cluster, and for what.
//! What a node shows in it, and whom it lets in, is in `credentials`.
//!
//! Invariant: no message passes between nodes of different clusters, of different
//! incarnations of one cluster (but those of recovery itself), or of protocols that do not
//! know each other. So a node of an abandoned past, cut off when the others were recovered
//! without it, is heard by nobody.
//!
//! Two nodes agree on the newest protocol that one of them knows the cluster to speak, and the data
//! directories of both say so before anything else passes. For that the number of a handshake's
//! message is a protocol: in a hello the newest that the node knows, in a welcome the one agreed
//! on. Programs of protocol 12 send 0 there, and do not look at it.

mod credentials;

use std::io;
use std::ops::RangeInclusive;

use qiang_engine::{codec, protocol};
use qiang_storage::{FORMAT_VERSION, node_number};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncWrite, AsyncWriteExt};

use super::frame::{FrameWriter, read_frame};
use super::{Lane, Stream};

pub use credentials::Credentials;
pub(crate) use credentials::{protocol_of, removal_message};

/// The protocols between nodes that this program speaks.
pub const PROTOCOLS: RangeInclusive<u16> = protocol::OLDEST..=protocol::NEWEST;

// A data directory has the number of the newest protocol that it may hold something of.
const _: () = assert!(FORMAT_VERSION == protocol::NEWEST as u64);

/// First bytes of every handshake.
const MAGIC: [u8; 5] = *b"QIANG";

/// Bytes of a handshake at most: names are short.
pub(super) const HANDSHAKE_BYTES_MAX: usize = 4096;

/// Who a node is to its peers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerIdentity {
    /// The cluster; empty for a node that asks to learn it.
    pub cluster_id: String,
    /// Which life of the cluster.
    pub incarnation: u64,
    /// The node's id.
    pub node_id: u64,
}

/// What the dialling side says first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandshakeRequest {
    magic: [u8; 5],
    /// The protocol that it speaks; once it is welcome, that of the connection.
    pub protocol: u16,
    /// Who it is.
    pub identity: PeerIdentity,
    /// Whom it wants; `None` for whoever is there.
    pub to: Option<u64>,
    /// What for.
    pub lane: Lane,
}

/// What the accepting side says to that.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HandshakeResponse {
    /// Go on.
    Accepted(PeerIdentity),
    /// Not with you, for this reason.
    Rejected {
        /// Why, for people.
        reason: String,
        /// If this is for good, why.
        exclusion: Option<Exclusion>,
    },
}

/// Why a node is out of the cluster for good.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Exclusion {
    /// The cluster lives on in this incarnation, in which the node has no part.
    SupersededBy(u64),
    /// It was removed.
    Removed,
}

impl HandshakeRequest {
    /// Whether a node of a cluster calls one that it knows. Others only ask who is there, and may
    /// do so in a protocol that nobody speaks yet.
    pub(super) fn is_member_connection(&self) -> bool {
        self.to.is_some() && !self.identity.cluster_id.is_empty()
    }
}

/// Introduces this node to whom it has dialled: who that is, and the protocol of the connection.
pub async fn send_handshake(
    stream: &mut dyn Stream,
    credentials: &Credentials,
    to: Option<u64>,
    lane: Lane,
) -> io::Result<(PeerIdentity, u16)> {
    let request = HandshakeRequest {
        magic: MAGIC,
        protocol: credentials.active_protocol(),
        identity: credentials.identity(),
        to,
        lane,
    };
    send(stream, &request, credentials.newest_protocol()).await?;
    match receive(stream).await? {
        Some((HandshakeResponse::Accepted(identity), agreed)) => {
            let agreed = agreed.max(request.protocol);
            credentials.upgrade_protocol(agreed).await?;
            Ok((identity, agreed))
        }
        Some((HandshakeResponse::Rejected { reason, exclusion }, _)) => {
            if let Some(exclusion) = exclusion {
                credentials.set_exclusion(exclusion, &reason);
            }
            Err(io::Error::new(io::ErrorKind::PermissionDenied, reason))
        }
        None => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// Takes the introduction of whoever has dialled; `None` if it hung up without a
/// word, as a probe of the port does.
pub async fn receive_handshake(
    stream: &mut dyn Stream,
    credentials: &Credentials,
) -> io::Result<Option<HandshakeRequest>> {
    let Some((mut request, knows)) = receive::<HandshakeRequest>(stream).await? else {
        return Ok(None);
    };
    if request.magic != MAGIC {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the received data is not a valid handshake",
        ));
    }
    let knows = knows.max(request.protocol);
    let answer = credentials.respond_to(&request, knows);
    if request.is_member_connection() && matches!(answer, HandshakeResponse::Accepted(_)) {
        credentials.upgrade_protocol(request.protocol).await?;
        // Where a later one has come to be spoken meanwhile, the connection is over at once.
        request.protocol = credentials.active_protocol().min(knows);
    }
    let own = credentials.identity();
    if request.identity.cluster_id == own.cluster_id
        && request.identity.incarnation > own.incarnation
        && request.lane != Lane::Recovery
    {
        let heard = format!(
            "node {} is in incarnation {} of the cluster, but this node is in {}",
            node_number(request.identity.node_id),
            request.identity.incarnation,
            own.incarnation
        );
        credentials.set_exclusion(
            Exclusion::SupersededBy(request.identity.incarnation),
            &heard,
        );
    }
    send(stream, &answer, request.protocol).await?;
    match answer {
        HandshakeResponse::Accepted(_) => Ok(Some(request)),
        HandshakeResponse::Rejected { reason, .. } => Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            format!(
                "node {} was rejected: {reason}",
                node_number(request.identity.node_id)
            ),
        )),
    }
}

async fn send(
    stream: &mut (impl AsyncWrite + Unpin + ?Sized),
    what: &impl Serialize,
    protocol: u16,
) -> io::Result<()> {
    let mut frame = FrameWriter::default();
    frame.push(protocol.into(), 0, &codec::encode(what));
    stream.write_all(&frame.finish()).await?;
    stream.flush().await
}

/// What the other side says, and the protocol beside it.
async fn receive<T: serde::de::DeserializeOwned>(
    mut stream: &mut dyn Stream,
) -> io::Result<Option<(T, u16)>> {
    let mut said = None;
    let more = read_frame(&mut stream, HANDSHAKE_BYTES_MAX, |message| {
        said = Some(message);
    })
    .await?;
    if !more {
        return Ok(None);
    }
    let said =
        said.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "an empty handshake"))?;
    let what = codec::decode_within::<HANDSHAKE_BYTES_MAX, T>(&said.payload).map_err(|error| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("the received data is not a valid handshake: {error}"),
        )
    })?;
    Ok(Some((what, u16::try_from(said.id).unwrap_or(0))))
}
