//! Administrative operations, which any node accepts: changing the desired state or the
//! configuration, and reading the status of every node. The meta leader makes the changes.
//!
//! Invariant: a change is made only in the incarnation (cluster epoch) in which it was requested.
//! Otherwise a node that was waiting to be added during a recovery would stay in the old
//! incarnation for ever.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use qiang_engine::codec::Since;
use qiang_engine::promotion::{Promotion, PromotionView};
use qiang_engine::{PromotionId, codec};
use qiang_storage::{new_node_id, node_number};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::audit::Requester;
use crate::cluster::desired_state::{ClusterChange, ClusterRefusal};
use crate::cluster::member::NodeInfo;
use crate::cluster::placement::Move;
use crate::cluster::state::{ConfigRefusal, ConfigVersion, EntryOutcome, MetaCommand};
use crate::group::raft::GroupRaft;
use crate::lease::leadership::Leadership;
use crate::log::group_id::{META_GROUP, SALES_GROUP};
use crate::log::types::Payload;
use crate::node::Node;
use crate::node::messages::{Introduction, MetaRequest, MetaResponse, NodeReport, ShardRequest};
use crate::peer::TrafficClass;
use crate::peer::rpc::{self, MessageKind};
use crate::runtime::random_u64;

/// Timeout of a status request. After it, the node counts as unreachable.
pub(super) const REPORT_TIMEOUT: Duration = Duration::from_millis(700);

/// Timeout of a change request to the meta leader.
const META_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout of a request to a joining node.
const NEW_NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// Delay before retrying a request to the meta leader.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// A promotion read from a replica, and how far that replica may lag.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StaleRead {
    /// The promotion as of the last applied entry. `None` if the replica does not know it.
    pub promotion: Option<Promotion>,
    /// Index of the last applied entry.
    pub applied_index: u64,
    /// Entries that the replica knows to be committed but has not applied.
    pub lag_entries: u64,
    /// Milliseconds since the replica's last contact with its leader. `None` if there was no
    /// contact, or if it is the leader.
    pub leader_heard_ms: Option<u64>,
    /// As in [`PromotionView`].
    pub waiting: Since<14, u32>,
    /// As in [`PromotionView`].
    pub pool_remaining: Since<14, u64>,
}

impl Node {
    /// Replaces the configuration with `document` if its current version is `expected`.
    pub async fn put_config(
        &self,
        expected: u64,
        document: String,
    ) -> Result<ConfigVersion, ConfigRefusal> {
        let next = ConfigVersion {
            version: 0,
            at: self.now(),
            document,
        };
        let request = MetaRequest::PutConfig {
            expected,
            next: next.clone(),
        };
        match self.call_meta_leader(request).await {
            MetaResponse::Done(version) => Ok(ConfigVersion { version, ..next }),
            MetaResponse::Conflict(current) => Err(ConfigRefusal::Conflict { current }),
            MetaResponse::Refused(_) | MetaResponse::NotLeader { .. } => {
                Err(ConfigRefusal::Unavailable)
            }
            MetaResponse::Unknown => Err(ConfigRefusal::OutcomeUnknown),
        }
    }

    /// Changes the desired state and returns the new revision.
    pub async fn change_cluster(&self, change: ClusterChange) -> Result<u64, MetaResponse> {
        self.change_cluster_in(self.incarnation(), change).await
    }

    async fn change_cluster_in(
        &self,
        incarnation: u64,
        change: ClusterChange,
    ) -> Result<u64, MetaResponse> {
        let request = MetaRequest::Change(change);
        match self.call_meta_leader_in(incarnation, request).await {
            MetaResponse::Done(revision) => Ok(revision),
            answer => Err(answer),
        }
    }

    /// Adds the node at `address`, after verifying its identity. If an unreachable member has the
    /// same `number`, the new node replaces it. Repeating a request succeeds and changes nothing.
    pub async fn add_node(
        &self,
        number: u64,
        address: &str,
        dc: &str,
        learner: bool,
    ) -> Result<u64, MetaResponse> {
        let refused = |why: String| Err(MetaResponse::Refused(why));
        let info = NodeInfo {
            peer_address: address.to_owned(),
            dc: dc.to_owned(),
            ..NodeInfo::default()
        };
        // Validate the request before contacting the new node.
        let (known, alive) = (self.cluster(), self.alive().await);
        let there = known.find(number).ok().filter(|id| alive.contains(id));
        let change = ClusterChange::Add {
            node_id: there
                .or_else(|| new_node_id(number, random_u64()))
                .unwrap_or(number),
            info,
            learner,
        };
        if known.revision > 0
            && let Err(refusal) = known.decide(&change, &alive)
            && !self.is_repeated_add(&change).await
        {
            return refused(refusal.to_string());
        }
        let peers = &self.groups().peers;
        let response = peers
            .call_address(address, MessageKind::Introduce as u8, &[], NEW_NODE_TIMEOUT)
            .await;
        let (who, introduction) = match response {
            Ok(answer) => answer,
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                return refused(format!(
                    "the node at {address} rejects this node's connection: {error}. If it was started before a recovery, or for another cluster: stop it, empty its data directory, and start it with --join"
                ));
            }
            Err(error) => {
                return refused(format!(
                    "no node answers at {address}: {error}. Start it first, with --join and the peer address of a node of this cluster; if it is already running, restart it on an empty data directory"
                ));
            }
        };
        let introduction: Introduction = match rpc::decode_response(Ok(introduction)) {
            Ok(introduction) => introduction,
            Err(error) => {
                return refused(format!(
                    "the service at {address} is not a qiang node: {error}"
                ));
            }
        };
        let node_id = introduction.node_id;
        if node_number(node_id) != number {
            return refused(format!(
                "the node at {address} is node {}, not {number}",
                node_number(node_id)
            ));
        }
        let own = peers.credentials().identity();
        if who.cluster_id != own.cluster_id {
            return refused(format!(
                "node {number} belongs to another cluster, {}",
                who.cluster_id
            ));
        }
        if introduction.info.dc != dc {
            return refused(format!(
                "node {number} reports that it is in data centre {:?}, not {dc:?}",
                introduction.info.dc
            ));
        }
        let own = &introduction.info.peer_address;
        if own != address && !self.is_reachable_at(node_id, own).await {
            return refused(format!(
                "node {number} advertises the address {own}, where it does not answer: correct its peer.advertise or peer.listen"
            ));
        }
        let is_known = self.cluster().nodes.contains_key(&node_id);
        if !introduction.fresh && !is_known {
            return refused(format!(
                "node {number} holds data from an earlier membership: delete its data directory, then start it with --join"
            ));
        }
        let info = NodeInfo {
            peer_address: address.to_owned(),
            ..introduction.info
        };
        let change = ClusterChange::Add {
            node_id,
            info,
            learner,
        };
        self.change_cluster_in(who.incarnation, change).await
    }

    /// Whether `change` adds a member that has the requested role and responds at the given
    /// address.
    async fn is_repeated_add(&self, change: &ClusterChange) -> bool {
        let ClusterChange::Add { node_id, info, .. } = change else {
            return false;
        };
        self.cluster().has_added(change) && self.is_reachable_at(*node_id, &info.peer_address).await
    }

    /// Whether a node that may not be a member yet responds at `address`.
    async fn is_reachable_at(&self, node_id: u64, address: &str) -> bool {
        let peers = &self.groups().peers;
        let response =
            peers.call_address(address, MessageKind::Introduce as u8, &[], NEW_NODE_TIMEOUT);
        let introduction = match response.await {
            Ok((_, answer)) => rpc::decode_response::<Introduction>(Ok(answer)).ok(),
            Err(_) => None,
        };
        introduction.is_some_and(|introduction| introduction.node_id == node_id)
    }

    /// Every node of the cluster with its status report, or `None` if it does not respond.
    pub async fn survey(&self) -> BTreeMap<u64, (NodeInfo, Option<NodeReport>)> {
        let cluster = self.cluster();
        let mut known: BTreeMap<u64, NodeInfo> = cluster
            .nodes
            .iter()
            .map(|(id, member)| (*id, member.info.clone()))
            .collect();
        // Always include this node, even if it is not a member.
        known
            .entry(self.node_id())
            .or_insert_with(|| self.groups().info.clone());
        let response = known.into_iter().map(|(id, info)| async move {
            let report = if id == self.node_id() {
                Some(self.report())
            } else {
                self.fetch_report(id).await
            };
            (id, (info, report))
        });
        join_all(response).await.into_iter().collect()
    }

    /// The revision of the desired state, and what a rebalance would move in it.
    pub async fn planned_move(&self) -> (u64, Option<Move>) {
        let (alive, cluster) = (self.alive().await, self.cluster());
        (cluster.revision, cluster.planned_move(&alive))
    }

    /// The nodes that can commit. A response is not enough: a node with a full disk responds too.
    async fn alive(&self) -> BTreeSet<u64> {
        let survey = self.survey().await.into_iter();
        let alive =
            survey.filter(|(_, (_, report))| report.as_ref().is_some_and(NodeReport::can_commit));
        alive.map(|(id, _)| id).collect()
    }

    /// Fetches another node's status report. `None` if it does not respond.
    pub(crate) async fn fetch_report(&self, node: u64) -> Option<NodeReport> {
        let response = self.call_node(node, MessageKind::Report, &(), REPORT_TIMEOUT);
        response.await.ok()
    }

    pub(crate) async fn call_node<T: DeserializeOwned>(
        &self,
        node: u64,
        kind: MessageKind,
        what: &impl Serialize,
        timeout: Duration,
    ) -> Result<T, rpc::RpcError> {
        let payload = codec::encode(what);
        let call = self
            .groups()
            .peers
            .call(node, TrafficClass::Control, kind as u8, &payload);
        rpc::decode_response(call.with_timeout(timeout).await)
    }

    /// Sends a request to the meta leader, which may be this node.
    pub(super) async fn call_meta_leader(&self, request: MetaRequest) -> MetaResponse {
        self.call_meta_leader_in(self.incarnation(), request).await
    }

    /// Like [`Node::call_meta_leader`], but gives up when the cluster leaves `incarnation`.
    async fn call_meta_leader_in(&self, incarnation: u64, request: MetaRequest) -> MetaResponse {
        let until = Instant::now() + META_TIMEOUT;
        let (request, mut hint) = (self.with_requester(request), None);
        loop {
            if self.incarnation() != incarnation {
                return MetaResponse::NotLeader { leader: None };
            }
            let known = || {
                self.groups()
                    .raft(META_GROUP)?
                    .with_metrics(|metrics| metrics.current_leader)
            };
            let answer = match hint.take().or_else(known) {
                Some(leader) if leader == self.node_id() => self.handle_meta(request.clone()).await,
                Some(leader) => match self
                    .call_node(leader, MessageKind::Meta, &request, META_TIMEOUT)
                    .await
                {
                    Ok(answer) => answer,
                    Err(rpc::RpcError::Call(crate::peer::CallError::NotSent(_))) => {
                        MetaResponse::NotLeader { leader: None }
                    }
                    Err(_) => MetaResponse::Unknown,
                },
                None => MetaResponse::NotLeader { leader: None },
            };
            let MetaResponse::NotLeader { leader } = answer else {
                return answer;
            };
            if Instant::now() + RETRY_INTERVAL >= until {
                return answer;
            }
            hint = leader;
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Handles a meta request from node `from`. A follower forwards a change of the sender's own
    /// address, because the sender and the leader may both have outdated addresses for each other.
    pub(crate) async fn handle_meta_from(&self, from: u64, request: MetaRequest) -> MetaResponse {
        let is_own = matches!(
            &request,
            MetaRequest::Change(ClusterChange::Readdress { node_id, .. }) if *node_id == from
        );
        if is_own && self.meta_redirect().is_some() {
            self.call_meta_leader(request).await
        } else {
            self.handle_meta(request).await
        }
    }

    /// Announces this node's addresses to the cluster, through any node that it can reach.
    pub(crate) async fn announce_address(&self, info: NodeInfo) -> MetaResponse {
        let change = ClusterChange::Readdress {
            node_id: self.node_id(),
            info,
        };
        let request = MetaRequest::Change(change);
        let is_final = |response: &MetaResponse| {
            matches!(response, MetaResponse::Done(_) | MetaResponse::Refused(_))
        };
        let response = self.handle_meta(request.clone()).await;
        if is_final(&response) {
            return response;
        }
        let ask = |node| self.call_node(node, MessageKind::Meta, &request, META_TIMEOUT);
        let mut answers: FuturesUnordered<_> = self.other_nodes().into_iter().map(ask).collect();
        while let Some(answer) = answers.next().await {
            if let Some(response) = answer.ok().filter(is_final) {
                return response;
            }
        }
        MetaResponse::Unknown
    }

    /// Handles a meta request on this node, which must be the meta leader.
    pub(crate) async fn handle_meta(&self, request: MetaRequest) -> MetaResponse {
        match request {
            MetaRequest::Audited(requester, request) => {
                self.handle_meta_for(Some(&requester), *request).await
            }
            request => self.handle_meta_for(None, request).await,
        }
    }

    async fn handle_meta_for(
        &self,
        requester: Option<&Requester>,
        request: MetaRequest,
    ) -> MetaResponse {
        match request {
            MetaRequest::Audited(..) => {
                MetaResponse::Refused("the request names two requesters".to_owned())
            }
            MetaRequest::PutConfig { expected, next } => {
                let put = MetaCommand::PutConfig { expected, next };
                self.propose_meta(&self.audited(put, requester, None)).await
            }
            MetaRequest::Number(address) => self
                .meta_redirect()
                .unwrap_or_else(|| MetaResponse::Done(self.assign_number_locally(&address))),
            MetaRequest::Change(change) => {
                let incarnation = self.incarnation();
                let alive = match &change {
                    ClusterChange::Add { .. }
                    | ClusterChange::Remove { .. }
                    | ClusterChange::Replace { .. }
                    | ClusterChange::Drain { .. }
                    | ClusterChange::PreferDc { .. }
                    | ClusterChange::Rebalance => self.alive().await,
                    _ => BTreeSet::new(),
                };
                loop {
                    if let Some(elsewhere) = self.meta_redirect() {
                        return elsewhere;
                    }
                    let cluster = self.cluster();
                    let next = match cluster.decide(&change, &alive) {
                        Ok(next) => next,
                        Err(ClusterRefusal::NotFounded) => {
                            return MetaResponse::NotLeader { leader: None };
                        }
                        // A deposed leader may lack newer changes, so its rejection may be wrong.
                        Err(_) if !self.is_confirmed_meta_leader() => {
                            return MetaResponse::NotLeader { leader: None };
                        }
                        Err(_) if cluster.has_added(&change) => {
                            return MetaResponse::Done(cluster.revision);
                        }
                        Err(refusal) => return MetaResponse::Refused(refusal.to_string()),
                    };
                    if let ClusterChange::Add { node_id, .. } = &change
                        && let Some(why) = self.replacement_blocker(*node_id).await
                    {
                        return MetaResponse::Refused(why);
                    }
                    if self.incarnation() != incarnation {
                        return MetaResponse::NotLeader { leader: None };
                    }
                    let put = MetaCommand::PutCluster { next };
                    let put = self.audited(put, requester, Some(&change));
                    match self.propose_meta(&put).await {
                        // A concurrent change won. Validate again against the new revision.
                        MetaResponse::Conflict(_) => sleep(RETRY_INTERVAL).await,
                        answer => return answer,
                    }
                }
            }
        }
    }

    fn incarnation(&self) -> u64 {
        self.groups().peers.credentials().identity().incarnation
    }

    /// Whether this node leads the meta group and a quorum has recently acknowledged it.
    pub(crate) fn is_confirmed_meta_leader(&self) -> bool {
        let lease = self.timing().lease();
        let leads = |raft: &GroupRaft| {
            raft.with_metrics(|metrics| Leadership(metrics).has_recent_quorum(lease))
        };
        self.groups().raft(META_GROUP).as_ref().is_some_and(leads)
    }

    /// A redirect to the meta leader. `None` if this node is the leader and has caught up.
    pub(super) fn meta_redirect(&self) -> Option<MetaResponse> {
        let Some(raft) = self.groups().raft(META_GROUP) else {
            return Some(MetaResponse::NotLeader { leader: None });
        };
        let leads =
            raft.is_leader() && raft.with_metrics(|metrics| Leadership(metrics).is_caught_up());
        let leader = || {
            self.groups()
                .raft(META_GROUP)?
                .with_metrics(|metrics| metrics.current_leader)
        };
        (!leads).then(|| MetaResponse::NotLeader {
            leader: leader().filter(|leader| *leader != self.node_id()),
        })
    }

    pub(super) async fn propose_meta(&self, command: &MetaCommand) -> MetaResponse {
        let Some(raft) = self.groups().raft(META_GROUP) else {
            return MetaResponse::NotLeader { leader: None };
        };
        // Without a quorum, the write would block until the quorum is back.
        match timeout(META_TIMEOUT, raft.client_write(Payload(command.encode()))).await {
            Err(_) => MetaResponse::Unknown,
            Ok(Ok(written)) => match written.data {
                EntryOutcome::Done(number) => MetaResponse::Done(number),
                EntryOutcome::Conflict(current) => MetaResponse::Conflict(current),
            },
            Ok(Err(error)) => match error.forward_to_leader() {
                Some(forward) => MetaResponse::NotLeader {
                    leader: forward.leader_id,
                },
                None => MetaResponse::Unknown,
            },
        }
    }

    /// Reads a promotion from the local replica, or from another node if there is no local replica.
    pub async fn stale_promotion(&self, promotion_id: &PromotionId) -> Option<StaleRead> {
        if self.groups().shards.is_alive() {
            return self.local_stale_read(promotion_id);
        }
        let voters = self.cluster().voters().to_vec();
        for node in voters {
            let request = ShardRequest::StaleRead {
                promotion_id: promotion_id.clone(),
            };
            if let Ok(Some(stale)) = self
                .call_node(node, MessageKind::Shard, &request, REPORT_TIMEOUT)
                .await
            {
                return Some(stale);
            }
        }
        None
    }

    /// Reads a promotion from the local read view, and never contacts another node. Also returns a
    /// log index: the promotion includes at least the changes up to it.
    pub fn local_promotion(&self, promotion_id: &PromotionId) -> Option<(PromotionView, u64)> {
        let group = &self.groups().shards;
        let before = group.read_view_index.load(Ordering::Acquire);
        let promotion = self.read_view().view(promotion_id)?;
        // The index decreases if the group is reset during the read.
        let after = group.read_view_index.load(Ordering::Acquire);
        group.is_alive().then_some((promotion, before.min(after)))
    }

    /// Reads a promotion from the local replica. `None` if there is no local replica.
    pub(crate) fn local_stale_read(&self, promotion_id: &PromotionId) -> Option<StaleRead> {
        let group = &self.groups().shards;
        let raft = group.raft().filter(|_| group.is_alive())?;
        let applied_index = *group.applied.borrow();
        let committed = raft.with_metrics(|metrics| {
            metrics
                .local_committed
                .map_or(0, |committed| committed.index)
        });
        let since_contact = self
            .groups()
            .since_leader_contact(SALES_GROUP)
            .filter(|_| !raft.is_leader());
        let since_contact = since_contact
            .map(|since_contact| u64::try_from(since_contact.as_millis()).unwrap_or(u64::MAX));
        let view = self.read_view().view(promotion_id);
        Some(StaleRead {
            waiting: Since(view.as_ref().and_then(|view| view.waiting.0)),
            pool_remaining: Since(view.as_ref().and_then(|view| view.pool_remaining.0)),
            promotion: view.map(|view| view.promotion),
            applied_index,
            lag_entries: committed.saturating_sub(applied_index),
            leader_heard_ms: since_contact,
        })
    }
}
