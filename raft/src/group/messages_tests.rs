//! Compares every replication message with its golden file. The files have the bytes that version
//! 0.3.0 sends, so these tests fail if a new version of openraft changes one of its types.

use std::collections::{BTreeMap, BTreeSet};

use openraft::impls::Vote;
use openraft::raft::{
    AppendEntriesResponse, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::storage::SnapshotMeta;
use openraft::{EntryPayload, Membership};

use super::*;
use crate::cluster::member::NodeInfo;
use crate::golden_tests::golden_value;
use crate::log::types::{Entry, Payload, StoredMembership};
use crate::peer::rpc::GroupMessage;
use crate::testing::log_id;

fn leader() -> VoteOf<TypeConfig> {
    Vote::new_committed(300, 2)
}

fn candidate() -> VoteOf<TypeConfig> {
    Vote::new(301, 3)
}

fn request<T>(what: T) -> GroupMessage<T> {
    GroupMessage { group: 7, what }
}

fn responses<T, const N: usize>(values: [T; N]) -> [Result<T, String>; N] {
    values.map(Ok)
}

#[test]
fn appends_keep_their_encoding() {
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(Payload(Bytes::from_static(b"change set"))),
    ];
    let entries = payloads.into_iter().zip(9..).map(|(payload, index)| Entry {
        log_id: log_id(index),
        payload,
    });
    let append = Append::of(&AppendEntriesRequest {
        vote: leader(),
        prev_log_id: Some(log_id(8)),
        entries: entries.collect(),
        leader_commit: Some(log_id(6)),
    });
    golden_value("append", &request(append));
    let outcomes = [
        AppendEntriesResponse::<TypeConfig>::Success,
        AppendEntriesResponse::PartialSuccess(Some(log_id(9))),
        AppendEntriesResponse::Conflict,
        AppendEntriesResponse::HigherVote(candidate()),
    ];
    golden_value("append_responses", &responses(outcomes));
}

#[test]
fn vote_requests_keep_their_encoding() {
    let mut vote = VoteRequest::<TypeConfig>::new(candidate(), Some(log_id(9)));
    golden_value("vote_request", &request(vote.clone()));
    vote.leadership_transfer = true;
    golden_value("vote_request_in_transfer", &request(vote));
    let outcomes = [
        VoteResponse::<TypeConfig>::new(candidate(), None, true),
        VoteResponse::new(leader(), Some(log_id(10)), false),
    ];
    golden_value("vote_responses", &responses(outcomes));
}

#[test]
fn leadership_transfers_keep_their_encoding() {
    let transfer = TransferLeaderRequest::<TypeConfig>::new(leader(), 3, Some(log_id(9)));
    golden_value("transfer_request", &request(transfer));
    let outcomes: [TransferLeaderResponse<TypeConfig>; 3] = [
        Ok(()),
        Err(TransferLeaderError::VoteChanged {
            expected: leader(),
            actual: candidate(),
        }),
        Err(TransferLeaderError::LogNotFlushed {
            expected: Some(log_id(9)),
            actual: Some(log_id(8)),
        }),
    ];
    golden_value("transfer_responses", &responses(outcomes));
}

#[test]
fn snapshot_transfers_keep_their_encoding() {
    let chunk = SnapshotChunk {
        index: 9,
        offset: 70_000,
        bytes: Bytes::from_static(b"chunk"),
    };
    golden_value("snapshot_chunk", &request(chunk));
    let nodes = BTreeMap::from([2, 3].map(|id| (id, NodeInfo::default())));
    let membership = Membership::new(vec![BTreeSet::from([2])], nodes).unwrap();
    let install = SnapshotInstall {
        vote: leader(),
        meta: SnapshotMeta {
            last_log_id: Some(log_id(9)),
            last_membership: StoredMembership::new(Some(log_id(5)), membership),
        },
        index: 9,
        bytes: 70_005,
    };
    golden_value("snapshot_install", &request(install));
    let installed = SnapshotResponse::<TypeConfig>::new(leader());
    golden_value("snapshot_response", &responses([installed]));
}
