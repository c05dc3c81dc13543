//! Dispatches peer requests to their handlers, with one match arm per message kind.
//!
//! Invariant: the first poll of a response future decodes the message. For an append, that poll
//! also passes the append to its group. So the appends of one connection reach their groups in the
//! order in which they were sent.
//!
//! Invariant: a request that can wait counts in the `backlog`. Only forwarded commands do not: the
//! mailbox limits them, and a relay gives up on them after a timeout.

mod backlog;
mod consensus;
mod snapshots;

use std::sync::Arc;

use bytes::Bytes;
use qiang_engine::codec;
use qiang_storage::{GroupId, node_number};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use self::backlog::Backlog;
use self::consensus::{append, transfer_leader, vote};
use self::snapshots::{Installations, Transfers, install, receive_chunk};
use crate::base::peer::rpc::{MessageKind, encode_public_response, encode_response};
use crate::base::peer::{HANDSHAKE_BYTES_MAX, Handler, Incoming, Responder, TrafficClass};
use crate::operation::across_nodes::backfill::{local_entries, log_ranges};
use crate::operation::control::log_comparison::last_committed;
use crate::operation::discovery::messages::DiscoveryRequest;
use crate::operation::discovery::transport::response_body;
use crate::operation::messages::{
    Introduction, MetaRequest, MetaResponse, RecoverRequest, ShardRequest,
};
use crate::operation::node::Node;
use crate::operation::status::survey::local_members;
use crate::replication::commands::messages::ForwardResponse;
use crate::replication::flows::reader::ScanLimit;
use crate::replication::lease::liveness::NodeHeartbeat;

/// Handles the peer requests of a node.
pub struct PeerHandler {
    node: Node,
    backlog: Backlog,
    transfers: Transfers,
    installations: Arc<Installations>,
}

impl PeerHandler {
    pub fn new(node: Node) -> Self {
        PeerHandler {
            node,
            backlog: Backlog::default(),
            transfers: Transfers::default(),
            installations: Arc::default(),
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

        if !may_send(from, kind) {
            tracing::warn!(
                from = node_number(from.from),
                ?kind,
                "received a message that its sender may not send; closing the connection"
            );
            return to.close();
        }

        let node = self.node.clone();
        let transfers = self.transfers.clone();
        let arrival = self.backlog.arrival(kind, from.class, &payload);
        let from = from.from;

        match kind {
            MessageKind::Forward => forwarded(&node, from, &payload, to),
            MessageKind::Report => {
                to.respond(&reply(&Ok(node.status().report())));
            }
            MessageKind::Introduce => {
                to.respond(&encode_public_response::<Introduction>(&Ok(node
                    .status()
                    .introduction())));
            }
            MessageKind::Number => {
                arrival.respond_with(to, async move {
                    encode_public_response(&number(&node, &payload).await)
                });
            }
            MessageKind::Discover => {
                arrival.respond_with(to, async move { discover(&node, &payload).await });
            }
            MessageKind::NodeHeartbeat => to.respond(&reply(&heartbeat(&node, from, &payload))),
            MessageKind::Upgrade => to.respond(&reply(&Ok(node.upgrade().readiness()))),
            MessageKind::Clock => to.respond(&reply(&Ok(node.inner.clock.wall()))),

            MessageKind::Append => {
                arrival.respond_with(to, async move { reply(&append(&node, &payload).await) });
            }
            MessageKind::Vote => {
                arrival.respond_with(to, async move { reply(&vote(&node, &payload, false).await) });
            }
            MessageKind::PreVote => {
                arrival.respond_with(to, async move { reply(&vote(&node, &payload, true).await) });
            }
            MessageKind::TransferLeader => {
                arrival.respond_with(
                    to,
                    async move { reply(&transfer_leader(&node, &payload).await) },
                );
            }

            MessageKind::SnapshotChunk => arrival.respond_with(to, async move {
                reply(&receive_chunk(&node, transfers, from, &payload).await)
            }),
            MessageKind::SnapshotInstall => {
                let installations = self.installations.clone();
                arrival.respond_with(to, async move {
                    reply(&install(&node, &transfers, &installations, from, &payload).await)
                });
            }

            MessageKind::Meta => {
                arrival.respond_with(to, async move { reply(&meta(&node, from, &payload).await) });
            }
            MessageKind::Shard => {
                arrival.respond_with(to, async move { shard(&node, &payload).await });
            }
            MessageKind::Recover => {
                arrival.respond_with(to, async move { recover(&node, &payload).await });
            }
        }
    }
}

/// Whether the sender may send this kind of message on its connection.
fn may_send(from: Incoming, kind: MessageKind) -> bool {
    match kind {
        MessageKind::Introduce | MessageKind::Number | MessageKind::Discover => true,
        MessageKind::Recover => from.is_member && from.class == TrafficClass::Recovery,
        _ => from.is_member && from.class != TrafficClass::Recovery,
    }
}

fn reply<T: Serialize>(answer: &Result<T, String>) -> Bytes {
    encode_response(answer)
}

fn decode<T: DeserializeOwned>(payload: &[u8]) -> Result<T, String> {
    codec::decode(payload).map_err(|error| undecodable(&error))
}

fn undecodable(error: &impl std::error::Error) -> String {
    format!("cannot decode the request: {error}")
}

fn error_text(error: impl std::fmt::Display) -> String {
    error.to_string()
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

/// A non-member may send this request, so it gets no more memory than a handshake.
async fn number(node: &Node, payload: &[u8]) -> Result<u64, String> {
    let address = codec::decode_within::<HANDSHAKE_BYTES_MAX, _>(payload)
        .map_err(|error| undecodable(&error))?;
    node.inner.control.meta.number_for(address).await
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

    control.discovery.transport.respond(payload, execute).await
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
        ShardRequest::LastCommitted { group, index_max } => {
            reply(&Ok(last_committed(node.groups(), GroupId(group), index_max)))
        }
        ShardRequest::Flows { query } => {
            let page = node.flows().local_flows(query, ScanLimit::Continue, is_draining).await;
            reply(&Ok(page.map(|page| page.flows)))
        }
        ShardRequest::PartialFlows { query } => {
            let page = node.flows().local_flows(query, ScanLimit::Stop, is_draining).await;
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
        ShardRequest::Unused => reply::<()>(&Err("this request is not supported".to_owned())),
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

async fn recover(node: &Node, payload: &[u8]) -> Bytes {
    let request: RecoverRequest = match decode(payload) {
        Ok(request) => request,
        Err(error) => return reply::<()>(&Err(error)),
    };

    let survivor = &node.inner.control.survivor;
    match request {
        RecoverRequest::State => reply(&survivor.state().await),
        RecoverRequest::Fence { incarnation, attempt, history, lost_orders_in } => {
            reply(&survivor.fence(incarnation, attempt, history, lost_orders_in).await)
        }
        RecoverRequest::Resume { attempt, groups } => {
            reply(&survivor.resume(attempt, groups).await)
        }
    }
}
