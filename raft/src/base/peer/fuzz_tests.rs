//! The fuzz target `peer_frame`: frames, the handshake, and the decoding of requests and responses.
//! The input is a frame's body. It gets a correct length and checksum, so that it is decoded.

use bytes::Bytes;
use futures::FutureExt;
use openraft::EntryPayload;
use openraft::raft::{TransferLeaderRequest, VoteResponse};
use qiang_engine::{ChangeSet, Command, Flow, codec};
use serde::de::DeserializeOwned;

use super::frame::{FRAME_BYTES_MAX, FrameWriter, PeerMessage, read_frame};
use super::handshake::{Credentials, HandshakeRequest, HandshakeResponse, receive_handshake};
use super::rpc::{GroupMessage, decode_response};
use crate::base::cluster::state::MetaCommand;
use crate::operation::across_nodes::backfill::{EntryPage, LogRanges};
use crate::operation::across_nodes::leader_reads::SkuMatches;
use crate::operation::across_nodes::promotion_states::Page;
use crate::operation::across_nodes::stale_reads::StaleRead;
use crate::operation::control::upgrade::UpgradeReadiness;
use crate::operation::discovery::messages::{Admission, DiscoveryRequest, Greeting};
use crate::operation::discovery::transport::SignedMessage;
use crate::operation::messages::{
    Introduction, Members, MetaRequest, MetaResponse, NodeReport, RecoverRequest, ShardRequest,
    SurvivorState,
};
use crate::replication::commands::messages::{ForwardResponse, Forwarded};
use crate::replication::flows::error::FlowError;
use crate::replication::group::messages::{
    Append, AppendResponse, RequestVote, SnapshotChunk, SnapshotInstall,
};
use crate::replication::lease::liveness::{LivenessReport, NodeHeartbeat};
use crate::replication::log::types::TypeConfig;
use crate::replication::mailbox::command_list::PerCommand;

/// A response does not name its type, so here a message's kind is an index into this list.
const DECODERS: [fn(&Bytes) -> bool; 34] = [
    is_value::<HandshakeRequest>,
    is_value::<HandshakeResponse>,
    is_append,
    is_value::<GroupMessage<RequestVote>>,
    is_value::<GroupMessage<TransferLeaderRequest<TypeConfig>>>,
    is_value::<GroupMessage<SnapshotChunk>>,
    is_value::<GroupMessage<SnapshotInstall>>,
    is_value::<Forwarded<PerCommand<Command>>>,
    is_value::<MetaRequest>,
    is_value::<MetaCommand>,
    is_value::<ShardRequest>,
    is_value::<RecoverRequest>,
    is_value::<NodeHeartbeat>,
    is_value::<DiscoveryRequest>,
    is_value::<SignedMessage>,
    is_value::<String>,
    is_response::<AppendResponse>,
    is_response::<VoteResponse<TypeConfig>>,
    is_response::<ForwardResponse>,
    is_response::<MetaResponse>,
    is_response::<NodeReport>,
    is_response::<Introduction>,
    is_response::<SurvivorState>,
    is_response::<Greeting>,
    is_response::<Admission>,
    is_response::<Result<Vec<Flow>, FlowError>>,
    is_response::<EntryPage>,
    is_response::<LogRanges>,
    is_response::<Members>,
    is_response::<LivenessReport>,
    is_response::<UpgradeReadiness>,
    is_response::<Option<StaleRead>>,
    is_response::<Option<Page>>,
    is_response::<Option<SkuMatches>>,
];

fn is_value<T: DeserializeOwned>(payload: &Bytes) -> bool {
    codec::decode::<T>(payload).is_ok()
}

fn is_response<T: DeserializeOwned>(payload: &Bytes) -> bool {
    decode_response::<T>(Ok(payload.clone())).is_ok()
}

fn is_append(payload: &Bytes) -> bool {
    let Ok((_, request)) = Append::decode(payload) else {
        return false;
    };
    for entry in request.entries {
        if let EntryPayload::Normal(payload) = entry.payload {
            let _ = ChangeSet::decode(&payload.0);
        }
    }
    true
}

/// Returns how many valid messages the frame with this body holds.
pub fn check_peer_frame(body: &[u8]) -> usize {
    messages_in(body);
    let length = u32::try_from(body.len()).expect("the input is short");
    let checksum = crc32c::crc32c(body);
    let frame = [&length.to_le_bytes(), &checksum.to_le_bytes(), body].concat();
    let mut stream = tokio::io::join(&frame[..], tokio::io::sink());
    let credentials = Credentials::new("cluster", 1, 1);
    let handshake = receive_handshake(&mut stream, &credentials).now_or_never();
    assert!(handshake.is_some(), "the handshake waits for more input");
    let Some(messages) = messages_in(&frame).filter(|it| !it.is_empty()) else {
        return 0;
    };
    let mut again = FrameWriter::default();
    for message in &messages {
        again.push(message.id, message.kind, &message.payload);
    }
    assert_eq!(again.finish(), frame);
    let is_valid = |it: &&PeerMessage| DECODERS[usize::from(it.kind) % DECODERS.len()](&it.payload);
    messages.iter().filter(is_valid).count()
}

/// The messages of the first frame, if it is intact.
fn messages_in(mut input: &[u8]) -> Option<Vec<PeerMessage>> {
    let (mut messages, bytes_max) = (Vec::new(), FRAME_BYTES_MAX.min(input.len()));
    let read = read_frame(&mut input, bytes_max, |message| messages.push(message));
    let read = read.now_or_never().expect("the input is in memory");
    read.ok().map(|_| messages)
}

#[test]
fn the_golden_messages_are_read_from_frames() {
    use qiang_testkit::{golden_files, keep_for_fuzzer};

    use super::{PeerIdentity, TrafficClass};
    use crate::replication::mailbox::command_list::CommandResult;

    let identity = PeerIdentity { cluster_id: "cluster".to_owned(), incarnation: 1, node_id: 2 };
    let handshake = (*b"QIANG", 19_u16, identity, Some(1_u64), TrafficClass::Log);
    let mut values = vec![codec::encode(&handshake)];
    values.extend(golden_files("raft/tests/golden", |_| true));
    values.extend(golden_files("engine/tests/golden/records", |_| true));
    let is_sale = |name: &str| ["checkout_messages.hex", "settle_messages.hex"].contains(&name);
    let sales = golden_files("engine/tests/golden/records", is_sale);
    assert_eq!(sales.len(), 2);
    for sale in sales {
        let (commands, results): (Vec<Command>, Vec<CommandResult>) = codec::decode(&sale).unwrap();
        values.extend(commands.iter().map(codec::encode));
        values.extend(results.iter().map(codec::encode));
    }
    let mut decoded = std::collections::BTreeSet::new();
    for value in &values {
        // Each value is also tried as a response, as forwarded commands and as their results.
        for wrapper in [&[][..], &[0], &[0, 1], &[0, 0, 1], &[0, 0, 1, 0]] {
            let payload = [&value[..1], wrapper, &value[1..]].concat();
            for kind in (0..).take(DECODERS.len()) {
                let mut frame = FrameWriter::default();
                frame.push(1, kind, &payload);
                let body = &frame.finish()[2 * size_of::<u32>()..];
                if check_peer_frame(body) == 1 {
                    keep_for_fuzzer("peer_frame", body);
                    decoded.insert(kind);
                }
            }
        }
    }
    assert!(decoded.len() > DECODERS.len() / 2, "{decoded:?}");
}
