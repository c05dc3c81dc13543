//! Compares every replication message with its golden file, to detect a change in openraft's types.
//! The files have the bytes of version 0.3.0, unless they set a field of a later protocol.

use std::collections::{BTreeMap, BTreeSet};

use openraft::impls::Vote;
use openraft::raft::{
    SnapshotResponse, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse,
    VoteResponse,
};
use openraft::storage::SnapshotMeta;
use openraft::{EntryPayload, Membership};

use super::*;
use crate::base::cluster::member::NodeInfo;
use crate::base::peer::rpc::GroupMessage;
use crate::golden_tests::{assert_golden, golden_value};
use crate::replication::log::types::{Entry, Payload, StoredMembership};
use crate::testing::log_id;

fn leader() -> VoteOf<TypeConfig> {
    Vote::new_committed(300, 2)
}

fn candidate() -> VoteOf<TypeConfig> {
    Vote::new(301, 3)
}

fn transfer_election() -> VoteRequest<TypeConfig> {
    VoteRequest {
        vote: candidate(),
        last_log_id: Some(log_id(9)),
        leadership_transfer_from: Some(leader()),
    }
}

fn request<T>(what: T) -> GroupMessage<T> {
    GroupMessage { group: 7, what }
}

fn responses<T, const N: usize>(values: [T; N]) -> [Result<T, String>; N] {
    values.map(Ok)
}

fn append_message() -> Bytes {
    let payloads =
        [EntryPayload::Blank, EntryPayload::Normal(Payload(Bytes::from_static(b"change set")))];
    let entries = payloads
        .into_iter()
        .zip(9..)
        .map(|(payload, index)| Entry { log_id: log_id(index), payload });
    let append = AppendEntriesRequest {
        vote: leader(),
        prev_log_id: Some(log_id(8)),
        entries: entries.collect(),
        leader_commit: Some(log_id(6)),
    };
    let message = Append::encode(7, &append, append.leader_commit).into();
    let (group, read) = Append::decode(&message).unwrap();
    assert_eq!((group, &read.entries), (7, &append.entries));
    assert_eq!(format!("{read:?}"), format!("{append:?}"));
    message
}

#[test]
fn a_truncated_or_extended_append_is_rejected() {
    let message = append_message();
    assert!((0..message.len()).all(|end| Append::decode(&message.slice(..end)).is_err()));
    assert!(Append::decode(&[&message[..], &[0]].concat().into()).is_err());
}

#[test]
fn appends_keep_their_encoding() {
    let message = append_message();
    assert_eq!(u16::from(message[0]), protocol::PREVIOUS);

    // 0.10.0 sends the same bytes under the oldest version byte.
    let oldest = Bytes::from([&[codec::VERSION], &message[1..]].concat());
    assert_golden("append", &oldest);
    let decoded = |message| format!("{:?}", Append::decode(message).unwrap());
    assert_eq!(decoded(&oldest), decoded(&message));

    let outcomes = [
        AppendResponse::Success,
        AppendResponse::PartialSuccess(Some(log_id(9))),
        AppendResponse::Conflict,
        AppendResponse::HigherVote(candidate()),
    ];
    golden_value("append_responses", &responses(outcomes));
}

#[test]
fn vote_requests_keep_their_encoding() {
    let election = VoteRequest::new(candidate(), Some(log_id(9)));
    golden_value("vote_request", &request(RequestVote::of(&election)));
    golden_value("vote_request_with_source", &request(RequestVote::of(&transfer_election())));

    let outcomes = [
        VoteResponse::<TypeConfig>::new(candidate(), None, true),
        VoteResponse::new(leader(), Some(log_id(10)), false),
    ];
    golden_value("vote_responses", &responses(outcomes));
}

#[test]
fn a_transfer_overrides_only_the_lease_of_its_source() {
    let source = |request| RequestVote::of(&request).into_request().leadership_transfer_from;
    assert_eq!(source(transfer_election()), Some(leader()));
    assert_eq!(source(VoteRequest::new(candidate(), None)), None);
}

#[test]
fn leadership_transfers_keep_their_encoding() {
    let transfer = TransferLeaderRequest::<TypeConfig>::new(leader(), 3, Some(log_id(9)));
    golden_value("transfer_request", &request(transfer));
    let outcomes: [TransferLeaderResponse<TypeConfig>; 3] = [
        Ok(()),
        Err(TransferLeaderError::VoteChanged { expected: leader(), actual: candidate() }),
        Err(TransferLeaderError::LogNotFlushed {
            expected: Some(log_id(9)),
            actual: Some(log_id(8)),
        }),
    ];
    golden_value("transfer_responses", &responses(outcomes));
}

#[test]
fn snapshot_transfers_keep_their_encoding() {
    let chunk = SnapshotChunk { index: 9, offset: 70_000, bytes: Bytes::from_static(b"chunk") };
    golden_value("snapshot_chunk", &request(chunk));
    let nodes = BTreeMap::from([2, 3].map(|id| (id, NodeInfo::default().into())));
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

#[test]
fn an_append_whose_indexes_overflow_is_rejected() {
    let append = Append {
        vote: Vote::new(1, 1),
        prev_log_id: None,
        leader_commit: None,
        first_index: u64::MAX,
        entry_count: 1,
    };
    let error = Append::decode(&codec::encode(&request(append)).into()).unwrap_err();
    assert_eq!(error.to_string(), "an entry's index is too large");
}
