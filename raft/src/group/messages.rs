//! What replicas of a group, and nodes for all their groups, tell each other.

use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use openraft::type_config::alias::{SnapshotMetaOf, VoteOf};
use serde::{Deserialize, Serialize};

use crate::log::types::{LogId, TypeConfig, decode_entry, encode_entry};

/// openraft's `AppendEntriesRequest` with its entries as they are stored.
#[derive(Debug, Serialize, Deserialize)]
pub struct Append {
    vote: VoteOf<TypeConfig>,
    prev_log_id: Option<LogId>,
    leader_commit: Option<LogId>,
    first_index: u64,
    entries: Vec<Bytes>,
}

impl Append {
    /// As a message.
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

    /// As openraft wants it.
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

/// A piece of a snapshot's file; the first, at offset 0, begins a new transfer.
#[derive(Debug, Serialize, Deserialize)]
pub struct SnapshotChunk {
    /// The snapshot's last log index.
    pub index: u64,
    /// Where the bytes belong.
    pub offset: u64,
    /// The bytes.
    pub bytes: Bytes,
}

/// All pieces were sent: install the snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub struct SnapshotInstall {
    /// The sending leader's vote.
    pub vote: VoteOf<TypeConfig>,
    /// What the snapshot reaches up to.
    pub meta: SnapshotMetaOf<TypeConfig>,
    /// Its last log index.
    pub index: u64,
    /// Its length.
    pub bytes: u64,
}
