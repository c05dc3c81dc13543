//! Sends requests to the leader of the meta group, and handles them there.
//!
//! Invariant: a change is made only in the incarnation (cluster epoch) in which it was requested.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::audit::{Requester, is_audited};
use crate::cluster::desired_state::{ClusterChange, ClusterRefusal};
use crate::cluster::member::NodeInfo;
use crate::cluster::state::{EntryOutcome, MetaCommand};
use crate::group::raft::GroupRaft;
use crate::lease::leadership::Leadership;
use crate::log::group_id::META_GROUP;
use crate::log::types::Payload;
use crate::node::Node;
use crate::node::messages::{MetaRequest, MetaResponse};
use crate::peer::rpc::{self, MessageKind};

/// Timeout of a change request to the meta leader.
const META_TIMEOUT: Duration = Duration::from_secs(5);

/// Delay before retrying a request to the meta leader.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

impl Node {
    /// Sends a request to the meta leader, which may be this node.
    pub(super) async fn call_meta_leader(&self, request: MetaRequest) -> MetaResponse {
        self.call_meta_leader_in(self.incarnation(), request).await
    }

    /// Like [`Node::call_meta_leader`], but gives up when the cluster leaves `incarnation`.
    pub(super) async fn call_meta_leader_in(
        &self,
        incarnation: u64,
        request: MetaRequest,
    ) -> MetaResponse {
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

    /// Handles a meta request from node `from`. If the sender announces its own new address, a
    /// follower forwards the request to the leader. The sender may be unable to reach the leader
    /// directly, because each may have an outdated address for the other.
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
            MetaRequest::PutConfig { .. } if self.groups().shards.permit.is_refused() => {
                MetaResponse::NotLeader { leader: None }
            }
            MetaRequest::PutConfig { expected, next } => {
                let put = MetaCommand::PutConfig { expected, next };
                match self.propose_meta(&self.audited(put, requester, None)).await {
                    MetaResponse::Done(_) if !self.wait_for_both_sites(META_TIMEOUT).await => {
                        MetaResponse::Unknown
                    }
                    response => response,
                }
            }
            MetaRequest::FinalizeUpgrade => self.handle_finalize_upgrade().await,
            MetaRequest::Lineage(change) => self.propose_meta(&MetaCommand::Lineage(change)).await,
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
                    | ClusterChange::SetPrimary { .. }
                    | ClusterChange::ClearPrimary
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
                    let requester = requester.filter(|_| is_audited(&change, &cluster, &next));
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

    pub(super) fn incarnation(&self) -> u64 {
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
}
