//! The replication messages that the replicas of a group exchange.
//!
//! Invariant: the encodings stay the same when openraft changes. A message uses openraft's type
//! only while that type matches the message's golden file.

use std::io;

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest};
use openraft::type_config::alias::{SnapshotMetaOf, VoteOf};
use qiang_engine::codec::{self, DECODED_BYTES_MAX, DecodeError, SentSince};
use qiang_engine::protocol;
use serde::{Deserialize, Serialize};

use crate::base::peer::rpc::GroupMessage;
use crate::replication::log::types::{LogId, TypeConfig, decode_entry, entry_parts};

/// The most bytes that the length before an entry takes.
const LENGTH_BYTES_MAX: usize = 5;

/// The head of openraft's `AppendEntriesRequest`. In a message, the entries follow in their stored
/// encoding, each after its length. They bypass serde, which would copy them on both sides.
#[derive(Debug, Serialize, Deserialize)]
pub struct Append {
    vote: VoteOf<TypeConfig>,
    prev_log_id: Option<LogId>,
    leader_commit: Option<LogId>,
    first_index: u64,
    entry_count: u64,
}

impl Append {
    /// Encodes a request to a group. `leader_commit` replaces that of the request.
    pub fn encode(
        group: u16,
        request: &AppendEntriesRequest<TypeConfig>,
        leader_commit: Option<LogId>,
    ) -> Vec<u8> {
        let head = Append {
            vote: request.vote,
            prev_log_id: request.prev_log_id,
            leader_commit,
            first_index: request.entries.first().map_or(0, |entry| entry.log_id.index),
            entry_count: request.entries.len() as u64,
        };
        let mut out = codec::encode_message(&GroupMessage { group, what: head });

        let entries: Vec<_> = request.entries.iter().map(entry_parts).collect();
        let sizes =
            entries.iter().map(|(header, payload)| LENGTH_BYTES_MAX + header.len() + payload.len());
        out.reserve(sizes.sum());
        for (header, payload) in entries {
            codec::put(&(header.len() + payload.len()), &mut out);
            out.extend_from_slice(&header);
            out.extend_from_slice(&payload);
        }
        out
    }

    /// Decodes a request and its group. The entries share the memory of `message`.
    pub fn decode(message: &Bytes) -> io::Result<(u16, AppendEntriesRequest<TypeConfig>)> {
        let (GroupMessage { group, what: head }, mut rest) =
            codec::decode_front::<DECODED_BYTES_MAX, GroupMessage<Append>>(message)
                .map_err(io::Error::other)?;
        let end = head
            .first_index
            .checked_add(head.entry_count)
            .ok_or_else(|| io::Error::other("an entry's index is too large"))?;

        let take_entry = |index| {
            let length: usize = codec::take(&mut rest).map_err(io::Error::other)?;
            let entry = rest
                .split_off(..length)
                .ok_or_else(|| io::Error::other("the message ends within an entry"))?;
            decode_entry(index, &message.slice_ref(entry))
        };

        let request = AppendEntriesRequest {
            vote: head.vote,
            prev_log_id: head.prev_log_id,
            leader_commit: head.leader_commit,
            entries: (head.first_index..end).map(take_entry).collect::<io::Result<_>>()?,
        };

        match rest.len() {
            0 => Ok((group, request)),
            bytes => Err(io::Error::other(DecodeError::Trailing { bytes })),
        }
    }
}

/// The response to an [`Append`].
#[derive(Debug, Serialize, Deserialize)]
pub enum AppendResponse {
    /// The follower has synced all entries of the request.
    Success,
    /// The follower has synced the entries up to this one. No version sends this variant, but it
    /// determines the numbers of the following ones.
    PartialSuccess(Option<LogId>),
    /// The follower lacks the entry that precedes the request's entries.
    Conflict,
    /// The follower has voted for a later leader or candidate.
    HigherVote(VoteOf<TypeConfig>),
}

impl From<AppendResult<TypeConfig>> for AppendResponse {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => AppendResponse::Success,
            Err(AppendError::Conflict { .. }) => AppendResponse::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendResponse::HigherVote(vote),
        }
    }
}

/// A candidate's request for a vote or a pre-vote.
#[derive(Debug, Serialize, Deserialize)]
pub struct RequestVote {
    vote: VoteOf<TypeConfig>,
    last_log_id: Option<LogId>,
    /// Whether a leader has transferred its leadership to the candidate. No receiver reads it, but
    /// it is part of the message.
    is_transfer: bool,
    /// That leader's vote. A voter disregards the lease of only this leader.
    #[serde(with = "SentSince::<{ protocol::TRANSFER_SOURCE }>")]
    transfer_source: Option<VoteOf<TypeConfig>>,
}

impl RequestVote {
    pub fn of(request: &VoteRequest<TypeConfig>) -> Self {
        let source = request.leadership_transfer_from;
        RequestVote {
            vote: request.vote,
            last_log_id: request.last_log_id,
            is_transfer: source.is_some(),
            transfer_source: source,
        }
    }

    pub fn into_request(self) -> VoteRequest<TypeConfig> {
        VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: self.transfer_source,
        }
    }
}

/// A chunk of a snapshot file. Offset 0 starts a new transfer.
#[derive(Debug, Serialize, Deserialize)]
pub struct SnapshotChunk {
    /// The snapshot's last log index.
    pub index: u64,
    /// The chunk's offset in the file.
    pub offset: u64,
    pub bytes: Bytes,
}

/// Requests the installation of a snapshot whose chunks have all been sent.
#[derive(Debug, Serialize, Deserialize)]
pub struct SnapshotInstall {
    /// The sending leader's vote.
    pub vote: VoteOf<TypeConfig>,
    /// The snapshot's last log id and membership.
    pub meta: SnapshotMetaOf<TypeConfig>,
    /// The snapshot's last log index.
    pub index: u64,
    /// The snapshot's length in bytes.
    pub bytes: u64,
}

#[cfg(test)]
mod tests;
