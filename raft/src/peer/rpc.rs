//! What all questions between nodes have in common: their kinds, and how an answer is encoded.
//! Every payload begins with the codec's version byte.

use bytes::Bytes;
use qiang_engine::codec;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::peer::{CallError, fits};

/// What a message is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum MessageKind {
    /// `Append`, to one group.
    Append = 1,
    /// openraft's `VoteRequest`, to one group.
    Vote = 2,
    /// The same, asking whether a vote would be granted.
    PreVote = 3,
    /// openraft's `TransferLeaderRequest`, to one group.
    TransferLeader = 4,
    /// `SnapshotChunk`, to one group.
    SnapshotChunk = 5,
    /// `SnapshotInstall`, to one group.
    SnapshotInstall = 6,
    /// `Forwarded`: clients' commands for a shard that is led there.
    Forward = 7,
    /// `MetaRequest`: for the leader of the meta group.
    Meta = 8,
    /// What is this node's state? Answered with a `NodeReport`.
    Report = 9,
    /// Who is this? Answered with an `Introduction`, also to strangers.
    Introduce = 10,
    /// `ShardRequest`: of any replica.
    Shard = 11,
    /// `RecoverRequest`: of a node that survived.
    Recover = 12,
    /// `NodeHeartbeat`: this node is there. Answered with another.
    NodeHeartbeat = 13,
    /// What does the wall clock show? Answered with a `UnixMs`. From protocol 13 on.
    Clock = 14,
    /// Which number is the node at this peer address to have? Answered to strangers, too.
    Number = 15,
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
        ]
        .into_iter()
        .find(|known| *known as u8 == kind)
    }
}

/// A message to one group.
#[derive(Debug, Serialize, Deserialize)]
pub struct GroupMessage<T> {
    /// The group.
    pub group: u16,
    /// The message.
    pub what: T,
}

/// Why a question was not answered as hoped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It did not come through.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The other side could not.
    #[error("{0}")]
    Refused(String),
    /// What came back is not an answer to this.
    #[error("cannot decode the response: {0}")]
    Malformed(String),
}

/// An answer as bytes: what was asked for, or why not.
pub fn encode_response<T: Serialize>(answer: &Result<T, String>) -> Bytes {
    let encoded = codec::encode(answer);
    if fits(&encoded) {
        return encoded.into();
    }
    let refused: Result<T, String> = Err("the response exceeds the maximum frame size".to_owned());
    codec::encode(&refused).into()
}

/// An answer from bytes.
pub fn decode_response<T: DeserializeOwned>(
    received: Result<Bytes, CallError>,
) -> Result<T, Error> {
    let answer: Result<T, String> =
        codec::decode(&received?).map_err(|error| Error::Malformed(error.to_string()))?;
    answer.map_err(Error::Refused)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::FRAME_BYTES_MAX;

    #[test]
    fn an_answer_that_no_frame_holds_is_refused_and_not_sent() {
        let long = "x".repeat(FRAME_BYTES_MAX);
        let encoded = encode_response(&Ok(long));
        assert!(fits(&encoded));
        assert!(matches!(
            decode_response::<String>(Ok(encoded)),
            Err(Error::Refused(_))
        ));
    }
}
