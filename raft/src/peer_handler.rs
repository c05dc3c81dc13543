//! Dispatches peer requests to their handlers, with one match arm per message kind.
//!
//! Invariant: the first poll of a response future decodes the message. For an append, that poll
//! also passes the append to its group. So the appends of one connection reach their groups in the
//! order in which they were sent.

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

use crate::across_nodes::backfill::{local_entries, log_ranges};
use crate::commands::messages::ForwardResponse;
use crate::control::log_comparison::{check_snapshot_sender, last_committed};
use crate::discovery::messages::DiscoveryRequest;
use crate::discovery::transport::response_body;
use crate::flows::compactor::disk_need;
use crate::flows::reader::ScanLimit;
use crate::group::messages::{Append, SnapshotChunk, SnapshotInstall};
use crate::lease::liveness::NodeHeartbeat;
use crate::log::types::TypeConfig;
use crate::messages::{Introduction, MetaRequest, MetaResponse, RecoverRequest, ShardRequest};
use crate::node::Node;
use crate::peer::rpc::{GroupMessage, MessageKind, encode_response};
use crate::peer::{Handler, Incoming, Responder, TrafficClass};
use crate::runtime::{blocking, in_background, random_u64};
use crate::snapshot::SnapshotFile;
use crate::status::survey::local_members;

/// The subdirectory of the data directory for snapshots that are being received.
pub const INCOMING: &str = "incoming";

/// Snapshots that are being received, by sender and group.
type Transfers = Arc<Mutex<BTreeMap<(u64, u16), Arc<IncomingSnapshot>>>>;

/// A snapshot file that is being received. Each transfer has a unique file name, so a restarted
/// transfer cannot overwrite a file that is being installed.
struct IncomingSnapshot {
    path: PathBuf,
    index: u64,
    /// The number of bytes received so far.
    written: Mutex<u64>,
}

impl Drop for IncomingSnapshot {
    fn drop(&mut self) {
        // Deleting a large file is slow. An installed snapshot was moved away, so ignore errors.
        let path = std::mem::take(&mut self.path);
        in_background(|| drop(std::fs::remove_file(path)));
    }
}

/// Handles the peer requests of a node.
pub struct PeerHandler {
    node: Node,
    transfers: Transfers,
}

impl PeerHandler {
    pub fn new(node: Node) -> Self {
        PeerHandler {
            node,
            transfers: Transfers::default(),
        }
    }
}

impl Handler for PeerHandler {
    fn handle(&self, from: Incoming, kind: u8, payload: Bytes, to: Responder) {
        let Some(kind) = MessageKind::from_u8(kind) else {
            tracing::warn!(
                from = node_number(from.from),
                kind,
                "received a message of an unknown kind; closing the connection"
            );
            return to.close();
        };
        let allowed = match kind {
            MessageKind::Introduce | MessageKind::Number | MessageKind::Discover => true,
            MessageKind::Recover => from.is_member && from.class == TrafficClass::Recovery,
            _ => from.is_member && from.class != TrafficClass::Recovery,
        };
        if !allowed {
            tracing::warn!(
                from = node_number(from.from),
                ?kind,
                "received a message that its sender may not send; closing the connection"
            );
            return to.close();
        }
        let (node, transfers) = (self.node.clone(), self.transfers.clone());
        let from = from.from;
        match kind {
            MessageKind::Forward => forwarded(&node, from, &payload, to),
            MessageKind::Report => to.respond(&reply(&Ok(node
                .status()
                .report_in(node.protocol_version())))),
            MessageKind::Introduce => {
                to.respond(&reply::<Introduction>(&Ok(node.status().introduction())));
            }
            MessageKind::Number => {
                to.respond_with(async move { reply(&number(&node, &payload).await) });
            }
            MessageKind::Discover => {
                to.respond_with(async move { discover(&node, &payload).await });
            }
            MessageKind::NodeHeartbeat => to.respond(&reply(&heartbeat(&node, from, &payload))),
            MessageKind::Upgrade => to.respond(&reply(&Ok(node.upgrade().readiness()))),
            MessageKind::Clock => to.respond(&reply(&Ok(node.inner.clock.wall()))),
            MessageKind::Append => {
                to.respond_with(async move { reply(&append(&node, &payload).await) });
            }
            MessageKind::Vote => {
                to.respond_with(async move { reply(&vote(&node, &payload, false).await) });
            }
            MessageKind::PreVote => {
                to.respond_with(async move { reply(&vote(&node, &payload, true).await) });
            }
            MessageKind::TransferLeader => {
                to.respond_with(async move { reply(&transfer_leader(&node, &payload).await) });
            }
            MessageKind::SnapshotChunk => to.respond_with(async move {
                reply(&receive_chunk(&node, transfers, from, &payload).await)
            }),
            MessageKind::SnapshotInstall => {
                to.respond_with(
                    async move { reply(&install(&node, &transfers, from, &payload).await) },
                );
            }
            MessageKind::Meta => {
                to.respond_with(async move { reply(&meta(&node, from, &payload).await) });
            }
            MessageKind::Shard => to.respond_with(async move { shard(&node, &payload).await }),
            MessageKind::Recover => to.respond_with(async move { recover(&node, &payload).await }),
        }
    }
}

fn reply<T: Serialize>(answer: &Result<T, String>) -> Bytes {
    encode_response(answer)
}

fn decode<T: DeserializeOwned>(payload: &[u8]) -> Result<T, String> {
    codec::decode(payload).map_err(|error| format!("cannot decode the request: {error}"))
}

fn error_text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

async fn append(node: &Node, payload: &[u8]) -> Result<AppendEntriesResponse<TypeConfig>, String> {
    let GroupMessage { group, what } = decode::<GroupMessage<Append>>(payload)?;
    let request = what.into_request().map_err(error_text)?;
    let (groups, id) = (node.groups(), GroupId(group));
    let is_first_contact = groups.raft(id).is_none();
    // Start the group first, because the check of the leader needs the group's membership.
    let raft = groups.get_or_start(id).await.map_err(error_text)?;
    groups.check_append(id, &request)?;
    let appended = raft.append_entries(request).await.map_err(error_text)?;
    if !matches!(appended, AppendEntriesResponse::HigherVote(_)) {
        groups.record_leader_contact(id);
    }
    if is_first_contact {
        groups.mark_initialized().await.map_err(error_text)?;
    }
    Ok(appended)
}

async fn vote(
    node: &Node,
    payload: &[u8],
    pre: bool,
) -> Result<openraft::raft::VoteResponse<TypeConfig>, String> {
    let GroupMessage { group, what } = decode::<GroupMessage<VoteRequest<TypeConfig>>>(payload)?;
    let raft = node
        .groups()
        .raft(GroupId(group))
        .ok_or("the group does not run here")?;
    // In a leadership transfer, the old leader has revoked its lease, so the vote need not wait.
    if !what.leadership_transfer && node.groups().lease_may_be_active(GroupId(group)) {
        return Err(
            "the group has just started here, and a leader may still hold a lease from this node"
                .into(),
        );
    }
    let had_longer_log = node
        .groups()
        .had_longer_log(GroupId(group), what.last_log_id);
    if had_longer_log.map_err(error_text)? {
        return Err(
            "the candidate's log is older than this node's was when it left the group".to_owned(),
        );
    }
    node.groups().check_vote(GroupId(group), &what)?;
    let voted = if pre {
        raft.pre_vote(what).await
    } else {
        raft.vote(what).await
    };
    voted.map_err(error_text)
}

async fn transfer_leader(
    node: &Node,
    payload: &[u8],
) -> Result<openraft::raft::TransferLeaderResponse<TypeConfig>, String> {
    let GroupMessage { group, what } =
        decode::<GroupMessage<TransferLeaderRequest<TypeConfig>>>(payload)?;
    let raft = node
        .groups()
        .raft(GroupId(group))
        .ok_or("the group does not run here")?;
    raft.handle_transfer_leader(what).await.map_err(error_text)
}

async fn receive_chunk(
    node: &Node,
    transfers: Transfers,
    from: u64,
    payload: &[u8],
) -> Result<(), String> {
    let GroupMessage { group, what } = decode::<GroupMessage<SnapshotChunk>>(payload)?;
    if what.offset == 0 {
        check_snapshot_sender(node.groups(), GroupId(group), from).await?;
    }
    let groups = node.groups().clone();
    let take = move || {
        let store = &groups.store;
        // A snapshot must not use the disk space that is reserved for the log.
        let needed_bytes = what.bytes.len() as u64 + disk_need(&groups).log_bytes;
        if store.disk_free_bytes()? < needed_bytes {
            let mut transfers = transfers.lock().unwrap_or_else(PoisonError::into_inner);
            transfers.remove(&(from, group));
            return Err(io::Error::other("no space for a snapshot"));
        }
        let _claim = store.reserve().claim(needed_bytes);
        let dir = store.dir().join(INCOMING);
        write_chunk(&dir, &transfers, (from, group), &what)
    };
    blocking(take)
        .await
        .and_then(|taken| taken)
        .map_err(error_text)
}

fn write_chunk(
    dir: &Path,
    transfers: &Transfers,
    key: (u64, u16),
    chunk: &SnapshotChunk,
) -> io::Result<()> {
    let lock = || transfers.lock().unwrap_or_else(PoisonError::into_inner);
    if chunk.offset == 0 {
        std::fs::create_dir_all(dir)?;
        let path = dir.join(format!("{}-{}-{:x}.part", key.0, key.1, random_u64()));
        File::create(&path)?;
        lock().insert(
            key,
            Arc::new(IncomingSnapshot {
                path,
                index: chunk.index,
                written: Mutex::new(0),
            }),
        );
    }
    let transfer = lock().get(&key).cloned();
    let transfer = transfer
        .filter(|transfer| transfer.index == chunk.index)
        .ok_or_else(|| io::Error::other("no such snapshot is being received"))?;
    let mut written = transfer
        .written
        .lock()
        .unwrap_or_else(PoisonError::into_inner);
    if *written != chunk.offset {
        return Err(io::Error::other(format!(
            "byte {} was expected, not {}",
            *written, chunk.offset
        )));
    }
    // Sync each chunk. One large sync at the end would stall the log's syncs on the same disk.
    // Close the file again, because the last close of a deleted file does the work of deleting it.
    let appended = File::options()
        .append(true)
        .open(&transfer.path)
        .and_then(|mut file| {
            file.write_all(&chunk.bytes)?;
            file.sync_data()
        });
    if let Err(error) = appended {
        // The disk may be full. Delete the partial file to free its space.
        lock().remove(&key);
        return Err(error);
    }
    *written += chunk.bytes.len() as u64;
    Ok(())
}

async fn install(
    node: &Node,
    transfers: &Transfers,
    from: u64,
    payload: &[u8],
) -> Result<openraft::raft::SnapshotResponse<TypeConfig>, String> {
    let GroupMessage { group, what } = decode::<GroupMessage<SnapshotInstall>>(payload)?;
    let received = {
        let mut transfers = transfers.lock().unwrap_or_else(PoisonError::into_inner);
        transfers.remove(&(from, group))
    };
    let complete = |transfer: &Arc<IncomingSnapshot>| {
        let written = transfer
            .written
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        transfer.index == what.index && *written == what.bytes
    };
    let received = received
        .filter(complete)
        .ok_or("the snapshot was not received completely")?;
    let last = what.meta.last_log_id;
    let raft = node
        .groups()
        .get_or_start(GroupId(group))
        .await
        .map_err(error_text)?;
    node.groups()
        .check_snapshot(GroupId(group), &what.vote, last)?;
    // Verify the file first, because Raft would stop the group on a damaged snapshot.
    let (snapshots, path) = (
        node.store().snapshots(GroupId(group)),
        received.path.clone(),
    );
    let verified = blocking(move || snapshots.verify(&path).map(drop)).await;
    verified.map_err(error_text)?.map_err(error_text)?;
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
        .map_err(error_text)?;
    if installed.vote == leader {
        node.groups().record_leader_contact(GroupId(group));
        // Unfinished transfers from earlier leaders will never complete.
        let mut transfers = transfers.lock().unwrap_or_else(PoisonError::into_inner);
        transfers.retain(|(_, other), _| *other != group);
    }
    Ok(installed)
}

fn heartbeat(node: &Node, from: u64, payload: &[u8]) -> Result<NodeHeartbeat, String> {
    let heartbeat: NodeHeartbeat = decode(payload)?;
    let heartbeats = &node.inner.control.heartbeats;
    heartbeats.record_heartbeat(from, &heartbeat, Instant::now());
    match node.store().fault() {
        Some(fault) => Err(fault),
        None => Ok(heartbeats.own_heartbeat()),
    }
}

/// Accepts forwarded commands from known members only. If the sender is unknown, this node may be
/// running on an old copy of its data, made when it was the only node. It would then commit the
/// commands alone, and no other node would have them.
fn forwarded(node: &Node, from: u64, payload: &[u8], to: Responder) {
    match decode(payload) {
        Ok(_) if !is_member(node, from) => {
            to.respond(&reply(&Ok(ForwardResponse::NotLeader { leader: None })));
        }
        Ok(forwarded) => node.router().handle_forwarded(forwarded, to),
        Err(error) => to.respond(&reply::<ForwardResponse>(&Err(error))),
    }
}

/// Whether this node knows `other` as a member of the cluster.
fn is_member(node: &Node, other: u64) -> bool {
    node.groups().peers.credentials().is_member(other)
}

async fn meta(node: &Node, from: u64, payload: &[u8]) -> Result<MetaResponse, String> {
    let request: MetaRequest = decode(payload)?;
    if !is_member(node, from) {
        return Ok(MetaResponse::NotLeader { leader: None });
    }
    Ok(node.inner.control.meta.handle_from(from, request).await)
}

async fn number(node: &Node, payload: &[u8]) -> Result<u64, String> {
    node.inner.control.meta.number_for(decode(payload)?).await
}

async fn discover(node: &Node, payload: &[u8]) -> Bytes {
    let control = &node.inner.control;
    let execute = |request| async {
        match request {
            DiscoveryRequest::Hello { .. } => response_body(&Ok(control.discovery.greeting())),
            DiscoveryRequest::Admit(candidate) => {
                response_body(&control.admitter.admit(candidate).await)
            }
            DiscoveryRequest::Meet(card) => {
                response_body(&Ok(control.generations.respond_to_card(&card).await))
            }
            DiscoveryRequest::Prepare { .. } | DiscoveryRequest::Accept { .. } => {
                response_body::<()>(&Err("it has a cluster now".to_owned()))
            }
        }
    };
    let transport = &control.discovery.transport;
    transport.respond(payload, execute).await
}

async fn shard(node: &Node, payload: &[u8]) -> Bytes {
    let request: ShardRequest = match decode(payload) {
        Ok(request) => request,
        Err(error) => return reply::<()>(&Err(error)),
    };
    let is_draining = || node.status().is_draining();
    match request {
        ShardRequest::Members { group } => reply(&local_members(node.groups(), GroupId(group))),
        ShardRequest::RedisAddress => reply(&Ok(node.redis_addresses().own())),
        ShardRequest::LastCommitted { group, index_max } => reply(&Ok(last_committed(
            node.groups(),
            GroupId(group),
            index_max,
        ))),
        ShardRequest::Flows { query } => {
            let page = node
                .flows()
                .local_flows(query, ScanLimit::Continue, is_draining)
                .await;
            reply(&Ok(page.map(|page| page.flows)))
        }
        ShardRequest::PartialFlows { query } => {
            let page = node
                .flows()
                .local_flows(query, ScanLimit::Stop, is_draining)
                .await;
            reply(&Ok(page.map(|page| (page.flows, page.scanned_to))))
        }
        ShardRequest::LogRanges { group } => {
            reply(&log_ranges(node.groups(), GroupId(group)).await)
        }
        ShardRequest::Entries { group, range } => {
            reply(&local_entries(node.groups(), GroupId(group), range).await)
        }
        ShardRequest::StaleRead { promotion_id } => {
            reply(&Ok(node.replica().local_stale_read(&promotion_id)))
        }
        ShardRequest::States => states(node).await,
        ShardRequest::StatesPage { after } => {
            reply(&Ok(node.replica().local_states_page(after).await))
        }
        ShardRequest::Timeline { request } => {
            reply(&Ok(node.timelines().local_timeline(request).await))
        }
        ShardRequest::SkuLookup(lookup) => {
            reply(&Ok(node.leader_reads().find_as_leader(&lookup).await))
        }
        ShardRequest::ContinueAlone(by) => reply(&Ok(node.inner.control.confirmation.give(by))),
        ShardRequest::Liveness { node: other } => reply(&Ok(node.groups().liveness.report(other))),
    }
}

/// For nodes before protocol 15. The response lists all open promotions, so it is encoded on the
/// blocking pool.
async fn states(node: &Node) -> Bytes {
    let states = node.replica().local_states().await;
    let encoded = blocking(move || reply(&Ok(states))).await;
    encoded.unwrap_or_else(|error| reply::<()>(&Err(error_text(error))))
}

async fn recover(node: &Node, payload: &[u8]) -> Bytes {
    let request: RecoverRequest = match decode(payload) {
        Ok(request) => request,
        Err(error) => return reply::<()>(&Err(error)),
    };
    let survivor = &node.inner.control.survivor;
    match request {
        RecoverRequest::State => reply(&survivor.state().await),
        RecoverRequest::Fence {
            incarnation,
            attempt,
            history,
        } => reply(&survivor.fence(incarnation, attempt, history).await),
        RecoverRequest::Resume { attempt, groups } => {
            reply(&survivor.resume(attempt, groups).await)
        }
    }
}
