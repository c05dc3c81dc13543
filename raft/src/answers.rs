//! What peers ask, and who on this node answers. One arm for each kind of message.
//!
//! Invariant: a message is decoded, and an append handed to its group, in the first poll of its
//! answer: appends of one connection reach their groups in the order they were sent.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use openraft::Snapshot;
use openraft::raft::{AppendEntriesResponse, TransferLeaderRequest, VoteRequest};
use qiang_engine::codec;
use qiang_storage::{GroupId, node_number};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::commands::forward::ForwardAnswer;
use crate::flows::keeper::ROOM_FOR_THE_LOG;
use crate::group::messages::{Append, SnapshotChunk, SnapshotInstall};
use crate::lease::liveness::Beat;
use crate::log::types::TypeConfig;
use crate::node::Node;
use crate::node::messages::{Introduction, MetaAnswer, MetaRequest, RecoverRequest, ShardRequest};
use crate::peer::rpc::{Kind, Scoped, encode_answer};
use crate::peer::{Handler, Incoming, Lane, Responder};
use crate::snapshot::SnapshotFile;
use crate::world::{blocking, random_u64};

/// Where snapshots lie until they are whole, in the data directory.
pub const INCOMING: &str = "incoming";

/// Snapshots that are being received, by sender and group.
type Transfers = Arc<Mutex<BTreeMap<(u64, u16), Arc<Receiving>>>>;

/// A snapshot file that is being received. It has a name of its own: should the sender begin again
/// while it is still being taken in, that goes on undisturbed.
struct Receiving {
    path: PathBuf,
    index: u64,
    written: Mutex<(File, u64)>,
}

impl Drop for Receiving {
    fn drop(&mut self) {
        // What was taken in has been moved away.
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Answers peers for a node.
pub struct Answers {
    node: Node,
    transfers: Transfers,
}

impl Answers {
    pub fn new(node: Node) -> Self {
        Answers {
            node,
            transfers: Transfers::default(),
        }
    }
}

impl Handler for Answers {
    fn handle(&self, from: Incoming, kind: u8, payload: Bytes, to: Responder) {
        let Some(kind) = Kind::from_u8(kind) else {
            tracing::warn!(
                from = node_number(from.from),
                kind,
                "a message of an unknown kind"
            );
            return to.hang_up();
        };
        let allowed = match kind {
            Kind::Introduce | Kind::Number => true,
            Kind::Recover => from.is_member && from.lane == Lane::Recovery,
            _ => from.is_member && from.lane != Lane::Recovery,
        };
        if !allowed {
            tracing::warn!(
                from = node_number(from.from),
                ?kind,
                "a message that its sender may not send"
            );
            return to.hang_up();
        }
        let (node, transfers) = (self.node.clone(), self.transfers.clone());
        let from = from.from;
        match kind {
            Kind::Forward => forwarded(&node, from, &payload, to),
            Kind::Report => to.answer(&reply(&Ok(node.report()))),
            Kind::Introduce => to.answer(&reply::<Introduction>(&Ok(node.introduction()))),
            Kind::Number => to.answer_with(async move { reply(&number(&node, &payload).await) }),
            Kind::Beat => to.answer(&reply(&beat(&node, from, &payload))),
            Kind::Clock => to.answer(&reply(&Ok(node.inner.clock.wall()))),
            Kind::Append => to.answer_with(async move { reply(&append(&node, &payload).await) }),
            Kind::Vote => to.answer_with(async move { reply(&vote(&node, &payload, false).await) }),
            Kind::PreVote => {
                to.answer_with(async move { reply(&vote(&node, &payload, true).await) });
            }
            Kind::TransferLeader => {
                to.answer_with(async move { reply(&transfer_leader(&node, &payload).await) });
            }
            Kind::SnapshotChunk => to.answer_with(async move {
                reply(&receive_chunk(&node, transfers, from, &payload).await)
            }),
            Kind::SnapshotInstall => {
                to.answer_with(
                    async move { reply(&install(&node, &transfers, from, &payload).await) },
                );
            }
            Kind::Meta => to.answer_with(async move { reply(&meta(&node, from, &payload).await) }),
            Kind::Shard => to.answer_with(async move { shard(&node, &payload).await }),
            Kind::Recover => to.answer_with(async move { recover(&node, &payload).await }),
        }
    }
}

fn reply<T: Serialize>(answer: &Result<T, String>) -> Bytes {
    encode_answer(answer)
}

fn decode<T: DeserializeOwned>(payload: &[u8]) -> Result<T, String> {
    codec::decode(payload).map_err(|error| format!("the question cannot be read: {error}"))
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

async fn append(node: &Node, payload: &[u8]) -> Result<AppendEntriesResponse<TypeConfig>, String> {
    let Scoped { group, what } = decode::<Scoped<Append>>(payload)?;
    let request = what.into_request().map_err(text)?;
    let (groups, id) = (node.groups(), GroupId(group));
    let is_called = groups.raft(id).is_none();
    // Only a group that runs knows who votes in it, by which a leader is judged.
    let raft = groups.called(id).await.map_err(text)?;
    groups.check_append(id, &request)?;
    let appended = raft.append_entries(request).await.map_err(text)?;
    if !matches!(appended, AppendEntriesResponse::HigherVote(_)) {
        groups.note_heard(id);
    }
    if is_called {
        groups.remember_history().await.map_err(text)?;
    }
    Ok(appended)
}

async fn vote(
    node: &Node,
    payload: &[u8],
    pre: bool,
) -> Result<openraft::raft::VoteResponse<TypeConfig>, String> {
    let Scoped { group, what } = decode::<Scoped<VoteRequest<TypeConfig>>>(payload)?;
    let raft = node
        .groups()
        .raft(GroupId(group))
        .ok_or("the group does not run here")?;
    // A leader that hands over waits for no promise.
    if !what.leadership_transfer && node.groups().may_be_promised(GroupId(group)) {
        return Err("the group has just begun here, and a leader may count on this node".into());
    }
    let outlives = node.groups().outlives(GroupId(group), what.last_log_id);
    if outlives.map_err(text)? {
        return Err("the group has gone on since this node was a part of it".to_owned());
    }
    node.groups().check_vote(GroupId(group), &what)?;
    let voted = if pre {
        raft.pre_vote(what).await
    } else {
        raft.vote(what).await
    };
    voted.map_err(text)
}

async fn transfer_leader(
    node: &Node,
    payload: &[u8],
) -> Result<openraft::raft::TransferLeaderResponse<TypeConfig>, String> {
    let Scoped { group, what } = decode::<Scoped<TransferLeaderRequest<TypeConfig>>>(payload)?;
    let raft = node
        .groups()
        .raft(GroupId(group))
        .ok_or("the group does not run here")?;
    raft.handle_transfer_leader(what).await.map_err(text)
}

async fn receive_chunk(
    node: &Node,
    transfers: Transfers,
    from: u64,
    payload: &[u8],
) -> Result<(), String> {
    let Scoped { group, what } = decode::<Scoped<SnapshotChunk>>(payload)?;
    let store = node.groups().store.clone();
    let take = move || {
        // It must not take from the log what that needs to go on.
        if store.disk_free_bytes()? < ROOM_FOR_THE_LOG {
            let mut transfers = transfers.lock().unwrap_or_else(PoisonError::into_inner);
            transfers.remove(&(from, group));
            return Err(io::Error::other("no space for a snapshot"));
        }
        let dir = store.dir().join(INCOMING);
        take_chunk(&dir, &transfers, (from, group), &what)
    };
    blocking(take).await.and_then(|taken| taken).map_err(text)
}

fn take_chunk(
    dir: &Path,
    transfers: &Transfers,
    key: (u64, u16),
    chunk: &SnapshotChunk,
) -> io::Result<()> {
    let lock = || transfers.lock().unwrap_or_else(PoisonError::into_inner);
    if chunk.offset == 0 {
        std::fs::create_dir_all(dir)?;
        let path = dir.join(format!("{}-{}-{:x}.part", key.0, key.1, random_u64()));
        let written = Mutex::new((File::create(&path)?, 0));
        lock().insert(
            key,
            Arc::new(Receiving {
                path,
                index: chunk.index,
                written,
            }),
        );
    }
    let receiving = lock().get(&key).cloned();
    let receiving = receiving
        .filter(|receiving| receiving.index == chunk.index)
        .ok_or_else(|| io::Error::other("no such snapshot is being received"))?;
    let mut written = receiving
        .written
        .lock()
        .unwrap_or_else(PoisonError::into_inner);
    if written.1 != chunk.offset {
        return Err(io::Error::other(format!(
            "byte {} was expected, not {}",
            written.1, chunk.offset
        )));
    }
    if let Err(error) = written.0.write_all(&chunk.bytes) {
        // There may be no room: what has come goes, or there is none for anybody.
        lock().remove(&key);
        return Err(error);
    }
    written.1 += chunk.bytes.len() as u64;
    Ok(())
}

async fn install(
    node: &Node,
    transfers: &Transfers,
    from: u64,
    payload: &[u8],
) -> Result<openraft::raft::SnapshotResponse<TypeConfig>, String> {
    let Scoped { group, what } = decode::<Scoped<SnapshotInstall>>(payload)?;
    let received = {
        let mut transfers = transfers.lock().unwrap_or_else(PoisonError::into_inner);
        transfers.remove(&(from, group))
    };
    let complete = |receiving: &Arc<Receiving>| {
        let written = receiving
            .written
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        receiving.index == what.index && written.1 == what.bytes
    };
    let received = received
        .filter(complete)
        .ok_or("the snapshot was not received whole")?;
    let last = what.meta.last_log_id;
    let raft = node.groups().called(GroupId(group)).await.map_err(text)?;
    node.groups()
        .check_snapshot(GroupId(group), &what.vote, last)?;
    // Raft would stop the group for a damaged one.
    let (snapshots, path) = (
        node.store().snapshots(GroupId(group)),
        received.path.clone(),
    );
    let verified = blocking(move || snapshots.verify(&path).map(drop)).await;
    verified.map_err(text)?.map_err(text)?;
    let snapshot = SnapshotFile {
        index: what.index,
        path: received.path.clone(),
    };
    let snapshot = Snapshot {
        meta: what.meta,
        snapshot,
    };
    let leader = what.vote;
    let installed = raft
        .install_full_snapshot(what.vote, snapshot)
        .await
        .map_err(text)?;
    if installed.vote == leader {
        node.groups().note_heard(GroupId(group));
        // What leaders before this one had begun to send nobody will end.
        let mut transfers = transfers.lock().unwrap_or_else(PoisonError::into_inner);
        transfers.retain(|(_, other), _| *other != group);
    }
    Ok(installed)
}

fn beat(node: &Node, from: u64, payload: &[u8]) -> Result<Beat, String> {
    let beat: Beat = decode(payload)?;
    let groups = node.groups();
    groups.liveness.note(from, &beat, Instant::now());
    match node.store().fault() {
        Some(fault) => Err(fault),
        None => Ok(groups.liveness.own_beat()),
    }
}

/// Commands are decided for members only: a node on an old copy of its data, from when it was
/// alone, would take them for itself, and nobody else would have them.
fn forwarded(node: &Node, from: u64, payload: &[u8], to: Responder) {
    match decode(payload) {
        Ok(_) if !node.has_member(from) => {
            to.answer(&reply(&Ok(ForwardAnswer::Elsewhere { leader: None })));
        }
        Ok(forwarded) => node.router().answer_forwarded(forwarded, to),
        Err(error) => to.answer(&reply::<ForwardAnswer>(&Err(error))),
    }
}

async fn meta(node: &Node, from: u64, payload: &[u8]) -> Result<MetaAnswer, String> {
    let request: MetaRequest = decode(payload)?;
    if !node.has_member(from) {
        return Ok(MetaAnswer::Elsewhere { leader: None });
    }
    Ok(node.answer_meta_of(from, request).await)
}

async fn number(node: &Node, payload: &[u8]) -> Result<u64, String> {
    node.number_for(decode(payload)?).await
}

async fn shard(node: &Node, payload: &[u8]) -> Bytes {
    let request: ShardRequest = match decode(payload) {
        Ok(request) => request,
        Err(error) => return reply::<()>(&Err(error)),
    };
    match request {
        ShardRequest::Members { group } => reply(&node.members(GroupId(group))),
        ShardRequest::Flows { query } => reply(&Ok(node.flows_here(query).await)),
        ShardRequest::Holdings { group } => reply(&node.holdings(GroupId(group)).await),
        ShardRequest::Entries { group, range } => {
            reply(&node.entries_here(GroupId(group), range).await)
        }
        ShardRequest::Stale { promotion_id } => reply(&Ok(node.stale_here(&promotion_id))),
        ShardRequest::States => reply(&Ok(node.states_here().await)),
        ShardRequest::Timeline { question } => reply(&Ok(node.timeline_here(question).await)),
        ShardRequest::Watch { node: other } => reply(&Ok(node.groups().liveness.watch(other))),
    }
}

async fn recover(node: &Node, payload: &[u8]) -> Bytes {
    let request: RecoverRequest = match decode(payload) {
        Ok(request) => request,
        Err(error) => return reply::<()>(&Err(error)),
    };
    match request {
        RecoverRequest::State => reply(&node.survivor_state().await),
        RecoverRequest::Fence {
            incarnation,
            attempt,
            history,
        } => reply(&node.fence(incarnation, attempt, history).await),
        RecoverRequest::Resume { attempt, groups } => reply(&node.resume(attempt, groups).await),
    }
}
