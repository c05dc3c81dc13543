//! openraft's network adapter: it sends a group's RPCs over the node's peer links. `appends` tracks
//! the entries in flight, `heartbeats` sends heartbeats, and `snapshot` sends snapshots.
//!
//! Invariant: every request has a timeout here, because openraft waits until a request returns.

mod appends;
mod heartbeats;
mod snapshot;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::error::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{AnyError, OptionalSend, RaftNetworkFactory};
use qiang_engine::codec;
use qiang_storage::GroupId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout};

use self::appends::{AppendResult, InFlight, coalesce_commits};
use crate::base::cluster::member::NodeInfo;
use crate::base::peer::rpc::{self, GroupMessage, MessageKind};
use crate::base::peer::{Call, CallError, Peers, TrafficClass};
use crate::base::runtime::yield_to_others;
use crate::replication::group::messages::RequestVote;
use crate::replication::group::site_gate::SiteGate;
use crate::replication::group::vote_guard::VoteGuard;
use crate::replication::log::election_hold::{ElectionHold, VOTE_STORED_WITHIN};
use crate::replication::log::types::TypeConfig;
use crate::replication::snapshot::SnapshotFile;

/// After an append of this size, the task yields to others on its thread.
const LARGE_APPEND_BYTES: usize = 256 << 10;

/// How long to wait for the response to an append. The wait starts at the previous response, and is
/// extended by the request's transfer time. The value is longer than a slow fsync, and equals the
/// timeout for a silent connection.
const APPEND_TIMEOUT: Duration = Duration::from_secs(2);

/// Delay before retrying an unreachable follower. While a link is down, its requests fail at once,
/// so this is the only delay between attempts.
const BACKOFF: Duration = Duration::from_millis(50);

/// Delay before retrying a snapshot transfer.
const SNAPSHOT_BACKOFF: Duration = Duration::from_secs(1);

/// The connection factory of one group.
#[derive(Clone)]
pub struct Network {
    pub group: GroupId,
    pub peers: Peers,
    /// Decides which commit index the followers get. Only the sales group has one.
    pub sites: Option<Arc<SiteGate>>,
    pub election_hold: ElectionHold,
    pub vote_guard: VoteGuard,
}

/// One group's connection to one peer, on one traffic class. A traffic class is a separate
/// connection for one kind of traffic.
pub struct RaftConnection {
    group: GroupId,
    peers: Peers,
    sites: Option<Arc<SiteGate>>,
    election_hold: ElectionHold,
    vote_guard: VoteGuard,
    target: u64,
    class: TrafficClass,
    /// When the last heartbeat that got no response was sent.
    heartbeat_missed_at: Option<Instant>,
}

impl Network {
    fn connection(&self, target: u64, node: &NodeInfo, class: TrafficClass) -> RaftConnection {
        self.peers.set_address(target, &node.peer_address);
        RaftConnection {
            group: self.group,
            peers: self.peers.clone(),
            sites: self.sites.clone(),
            election_hold: self.election_hold.clone(),
            vote_guard: self.vote_guard.clone(),
            target,
            class,
            heartbeat_missed_at: None,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = RaftConnection;

    async fn new_client(&mut self, target: u64, node: &Arc<NodeInfo>) -> RaftConnection {
        self.connection(target, node, TrafficClass::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Arc<NodeInfo>) -> RaftConnection {
        self.connection(target, node, TrafficClass::Control)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Arc<NodeInfo>) -> RaftConnection {
        self.connection(target, node, TrafficClass::Bulk)
    }
}

/// Wraps an error as `Unreachable`, which makes openraft back off before it retries.
fn unreachable(error: &(impl std::error::Error + 'static)) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(&AnyError::error(error.to_string())))
}

fn rpc_error(error: &CallError) -> RPCError<TypeConfig> {
    match error {
        CallError::NotSent(_) => unreachable(error),
        CallError::Broken | CallError::TimedOut => RPCError::Network(NetworkError::new(error)),
    }
}

/// Decodes a response, or the error that the peer returned.
fn response<T: DeserializeOwned>(
    received: Result<Bytes, CallError>,
) -> Result<T, RPCError<TypeConfig>> {
    rpc::decode_response(received).map_err(|error| match error {
        rpc::RpcError::Call(error) => rpc_error(&error),
        rpc::RpcError::Refused(_) | rpc::RpcError::Malformed(_) => unreachable(&error),
    })
}

impl RaftConnection {
    fn call(&self, class: TrafficClass, kind: MessageKind, what: &impl Serialize) -> Call {
        let payload = codec::encode_message(&GroupMessage { group: self.group.0, what });
        self.peers.call(self.target, class, kind as u8, &payload)
    }

    async fn request<T: DeserializeOwned>(
        &self,
        kind: MessageKind,
        message: &impl Serialize,
        response_timeout: Duration,
    ) -> Result<T, RPCError<TypeConfig>> {
        response(self.call(self.class, kind, message).with_timeout(response_timeout).await)
    }

    async fn request_vote(
        &mut self,
        kind: MessageKind,
        request: &VoteRequest<TypeConfig>,
        response_timeout: Duration,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.class = TrafficClass::Control;
        let message = RequestVote::of(request);
        self.request(kind, &message, response_timeout).await
    }
}

impl RaftNetworkV2<TypeConfig> for RaftConnection {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> AppendResult {
        let response = self.append(self.class, &request).response();
        timeout(option.soft_ttl(), response)
            .await
            .unwrap_or_else(|_| Err(rpc_error(&CallError::TimedOut)))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendResult>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        // A heartbeat times out after one heartbeat interval. A stream of appends continues for as
        // long as responses keep arriving.
        if self.class == TrafficClass::Control {
            let responses = self.stream_heartbeats(input, option.hard_ttl());
            return Box::pin(async move { Ok(Box::pin(responses) as BoxStream<'s, _>) });
        }

        let requests = Box::pin(coalesce_commits(input).fuse());
        let state = Some((&*self, requests, InFlight::new(APPEND_TIMEOUT)));
        let responses = stream::unfold(state, move |state| async move {
            let (connection, mut input, mut in_flight) = state?;
            loop {
                let response = tokio::select! {
                    biased;
                    Some(response) = in_flight.next() => response,
                    request = input.next(), if in_flight.has_capacity() => {
                        let Some(request) = request else {
                            let response = in_flight.next().await?;
                            let has_failed = !matches!(response, Ok(Ok(_)));
                            return Some((response, (!has_failed).then_some((connection, input, in_flight))));
                        };

                        let append = connection.append(connection.class, &request);
                        let is_large = append.bytes >= LARGE_APPEND_BYTES;
                        in_flight.add(append);
                        if is_large {
                            yield_to_others().await;
                        }
                        continue;
                    }
                };

                let has_failed = !matches!(response, Ok(Ok(_)));
                return Some((response, (!has_failed).then_some((connection, input, in_flight))));
            }
        });

        Box::pin(async move { Ok(Box::pin(responses) as BoxStream<'s, _>) })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        // A voter responds after it has synced its vote. Raft ignores a response that comes after
        // the election has been replaced.
        let response_timeout = option.soft_ttl().max(VOTE_STORED_WITHIN);
        self.request_vote(MessageKind::Vote, &request, response_timeout).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.election_hold.check_released().map_err(|error| unreachable(&error))?;
        let response = self.request_vote(MessageKind::PreVote, &request, option.soft_ttl()).await?;

        // Discard the grant, and not the request. From that, a witness learns that it must lead.
        if response.vote_granted {
            self.vote_guard.check(request.last_log_id).map_err(|error| unreachable(&error))?;
        }
        Ok(response)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.class = TrafficClass::Control;
        self.request(MessageKind::TransferLeader, &request, option.soft_ttl()).await
    }

    fn backoff(&self) -> Option<Backoff> {
        let pause = match self.class {
            TrafficClass::Bulk => SNAPSHOT_BACKOFF,
            _ => BACKOFF,
        };
        Some(Backoff::new(std::iter::repeat(pause)))
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot) => sent,
        }
    }
}
