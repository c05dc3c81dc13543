//! The replication messages that the replicas of a group exchange.
//!
//! Invariant: the encodings stay the same when openraft changes. A message uses openraft's type
//! only while that type matches the message's golden file.

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest};
use openraft::type_config::alias::{SnapshotMetaOf, VoteOf};
use qiang_engine::codec::Since;
use qiang_engine::protocol;
use serde::{Deserialize, Serialize};

use crate::log::types::{LogId, TypeConfig, decode_entry, encode_entry};

/// openraft's `AppendEntriesRequest`, with the entries in their stored encoding.
#[derive(Debug, Serialize, Deserialize)]
pub struct Append {
    vote: VoteOf<TypeConfig>,
    prev_log_id: Option<LogId>,
    pub leader_commit: Option<LogId>,
    first_index: u64,
    entries: Vec<Bytes>,
}

impl Append {
    /// Converts openraft's request to a message.
    pub fn of(request: &AppendEntriesRequest<TypeConfig>) -> Self {
        Append {
            vote: request.vote,
            prev_log_id: request.prev_log_id,
            leader_commit: request.leader_commit,
            first_index: request
                .entries
                .first()
                .map_or(0, |entry| entry.log_id.index),
            entries: request.entries.iter().map(encode_entry).collect(),
        }
    }

    /// Converts the message to openraft's request.
    pub fn into_request(self) -> std::io::Result<AppendEntriesRequest<TypeConfig>> {
        let end = self.first_index.checked_add(self.entries.len() as u64);
        let end = end.ok_or_else(|| std::io::Error::other("an entry's index is too large"))?;
        let entries = self.entries.iter().zip(self.first_index..end);
        let entries: std::io::Result<Vec<_>> = entries
            .map(|(bytes, index)| decode_entry(index, bytes))
            .collect();
        Ok(AppendEntriesRequest {
            vote: self.vote,
            prev_log_id: self.prev_log_id,
            leader_commit: self.leader_commit,
            entries: entries?,
        })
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
    /// Whether a leader has transferred its leadership to the candidate.
    is_transfer: bool,
    /// That leader's vote. A voter disregards the lease of only this leader.
    transfer_source: Since<{ protocol::TRANSFER_SOURCE }, VoteOf<TypeConfig>>,
}

impl RequestVote {
    /// Converts openraft's request to a message of the given protocol.
    pub fn of(request: &VoteRequest<TypeConfig>, protocol_version: u16) -> Self {
        let source = request.leadership_transfer_from;
        let may_name_source = protocol_version >= protocol::TRANSFER_SOURCE;
        RequestVote {
            vote: request.vote,
            last_log_id: request.last_log_id,
            is_transfer: source.is_some(),
            transfer_source: Since(source.filter(|_| may_name_source)),
        }
    }

    /// Converts the message to openraft's request. `own_vote` is the receiver's current vote.
    ///
    /// Older protocols do not name the source of a transfer. But the source led the term before the
    /// candidate's. So the receiver's leader counts as the source only if it leads that term.
    pub fn into_request(self, own_vote: VoteOf<TypeConfig>) -> VoteRequest<TypeConfig> {
        let is_next_term = self.vote.leader_id.term.checked_sub(1) == Some(own_vote.leader_id.term);
        let inferred = (self.is_transfer && is_next_term).then_some(own_vote);
        VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: self.transfer_source.0.or(inferred),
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
#[path = "messages_tests.rs"]
mod tests;
