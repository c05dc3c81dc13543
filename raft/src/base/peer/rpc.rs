//! The kinds of peer requests, and the encoding of responses. Every payload starts with the codec's
//! version byte.

use std::time::Duration;

use bytes::Bytes;
use qiang_engine::codec;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::base::peer::{CallError, Peers, TrafficClass, fits};

/// The type of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum MessageKind {
    /// `Append`, to one group.
    Append = 1,
    /// `RequestVote`, to one group.
    Vote = 2,
    /// A `RequestVote` that only checks whether the vote would be granted.
    PreVote = 3,
    /// openraft's `TransferLeaderRequest`, to one group.
    TransferLeader = 4,
    /// `SnapshotChunk`, to one group.
    SnapshotChunk = 5,
    /// `SnapshotInstall`, to one group.
    SnapshotInstall = 6,
    /// `Forwarded`: client commands for the leader.
    Forward = 7,
    /// `MetaRequest`: for the leader of the meta group.
    Meta = 8,
    /// Requests a `NodeReport`.
    Report = 9,
    /// Requests an `Introduction`. Non-members may send it.
    Introduce = 10,
    /// `ShardRequest`, to any replica.
    Shard = 11,
    /// `RecoverRequest`, to a survivor.
    Recover = 12,
    /// `NodeHeartbeat`. The response is a heartbeat too.
    NodeHeartbeat = 13,
    /// Requests the wall clock as a `UnixMs`.
    Clock = 14,
    /// Requests a number for the node at a peer address. Non-members may send it.
    Number = 15,
    /// A signed `DiscoveryRequest`. Non-members may send it.
    Discover = 16,
    /// Requests an `UpgradeReadiness`.
    Upgrade = 17,
}

impl MessageKind {
    /// The kind of a received message.
    pub fn from_u8(kind: u8) -> Option<Self> {
        [
            MessageKind::Append,
            MessageKind::Vote,
            MessageKind::PreVote,
            MessageKind::TransferLeader,
            MessageKind::SnapshotChunk,
            MessageKind::SnapshotInstall,
            MessageKind::Forward,
            MessageKind::Meta,
            MessageKind::Report,
            MessageKind::Introduce,
            MessageKind::Shard,
            MessageKind::Recover,
            MessageKind::NodeHeartbeat,
            MessageKind::Clock,
            MessageKind::Number,
            MessageKind::Discover,
            MessageKind::Upgrade,
        ]
        .into_iter()
        .find(|known| *known as u8 == kind)
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct GroupMessage<T> {
    pub group: u16,
    pub what: T,
}

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RpcError {
    /// The transport failed.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The peer returned an error.
    #[error("{0}")]
    Refused(String),
    #[error("cannot decode the response: {0}")]
    Malformed(String),
}

/// Encodes a response to a member: a value or an error message.
pub fn encode_response<T: Serialize>(answer: &Result<T, String>) -> Bytes {
    let encoded = codec::encode_message(answer);
    if fits(&encoded) {
        return encoded.into();
    }

    let refusal: Result<T, String> = Err("the response exceeds the maximum frame size".to_owned());
    codec::encode_message(&refusal).into()
}

/// Encodes a short response to a node that may not be a member, and may run any release.
pub fn encode_public_response<T: Serialize>(answer: &Result<T, String>) -> Bytes {
    codec::encode(answer).into()
}

pub fn decode_response<T: DeserializeOwned>(
    received: Result<Bytes, CallError>,
) -> Result<T, RpcError> {
    let answer: Result<T, String> =
        codec::decode(&received?).map_err(|error| RpcError::Malformed(error.to_string()))?;
    answer.map_err(RpcError::Refused)
}

impl Peers {
    /// Sends a request to another node on the control connection, and decodes the response.
    pub(crate) async fn request<T: DeserializeOwned>(
        &self,
        node: u64,
        kind: MessageKind,
        request: &impl Serialize,
        timeout: Duration,
    ) -> Result<T, RpcError> {
        let payload = codec::encode_message(request);
        let call = self.call(node, TrafficClass::Control, kind as u8, &payload);
        decode_response(call.with_timeout(timeout).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::peer::FRAME_BYTES_MAX;

    #[test]
    fn a_response_that_exceeds_the_frame_size_becomes_an_error() {
        let long = "x".repeat(FRAME_BYTES_MAX);
        let encoded = encode_response(&Ok(long));
        assert!(fits(&encoded));
        assert!(matches!(decode_response::<String>(Ok(encoded)), Err(RpcError::Refused(_))));
    }
}
