//! The replication messages that the replicas of a group exchange.

use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use openraft::type_config::alias::{SnapshotMetaOf, VoteOf};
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
        let entries = self.entries.iter().zip(self.first_index..);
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
