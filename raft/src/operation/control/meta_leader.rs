//! Sends requests to the leader of the meta group, and handles them there.
//!
//! Invariant: a change is made only in the incarnation (cluster epoch) in which it was requested.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep};

use crate::base::cluster::audit::{AuditedMetaCommand, Requester, is_audited};
use crate::base::cluster::desired_state::{ClusterChange, ClusterRefusal};
use crate::base::cluster::member::NodeInfo;
use crate::base::cluster::number_reservations::NumberReservations;
use crate::base::cluster::state::MetaCommand;
use crate::base::peer::rpc::{self, MessageKind};
use crate::operation::control::meta_log::{
    META_TIMEOUT, meta_redirect, propose_meta, wait_for_both_sites,
};
use crate::operation::control::node_replacement::replacement_blocker;
use crate::operation::control::upgrade::Upgrade;
use crate::operation::messages::{MetaRequest, MetaResponse};
use crate::operation::status::Reporter;
use crate::replication::clock::agreed_time::AgreedTime;
use crate::replication::group::groups::Groups;
use crate::replication::log::group_id::META_GROUP;

/// Delay before retrying a request to the meta leader.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The way to the meta leader, and the leader's handler of requests.
#[derive(Clone)]
pub struct MetaLeader {
    pub(super) groups: Arc<Groups>,
    pub(super) clock: AgreedTime,
    pub(super) status: Arc<Reporter>,
    pub(super) upgrade: Arc<Upgrade>,
    /// Numbers that this node has assigned to joining nodes.
    pub(super) number_reservations: Arc<Mutex<NumberReservations>>,
    /// The client that this handle acts for, if any. The audit trail names it.
    pub(super) requester: Option<Requester>,
}

/// Those of `nodes` that can keep or take over a vote.
pub(super) fn with_working_disks(
    groups: &Groups,
    nodes: impl IntoIterator<Item = u64>,
) -> BTreeSet<u64> {
    let works = |id: &u64| !groups.health_of(*id).disk.is_failing();
    nodes.into_iter().filter(works).collect()
}

impl MetaLeader {
    /// Changes the desired state and returns the new revision.
    pub(super) async fn change_cluster(&self, change: ClusterChange) -> Result<u64, MetaResponse> {
        self.change_cluster_in(self.groups.incarnation(), change).await
    }

    /// Like [`MetaLeader::change_cluster`], but only while the cluster is in `incarnation`.
    pub(super) async fn change_cluster_in(
        &self,
        incarnation: u64,
        change: ClusterChange,
    ) -> Result<u64, MetaResponse> {
        let request = MetaRequest::Change(change);
        match self.call_in(incarnation, request).await {
            MetaResponse::Done(revision) => Ok(revision),
            answer => Err(answer),
        }
    }

    /// Sends a request to the meta leader, which may be this node.
    pub(super) async fn call(&self, request: MetaRequest) -> MetaResponse {
        self.call_in(self.groups.incarnation(), request).await
    }

    /// Like [`MetaLeader::call`], but gives up when the cluster leaves `incarnation`.
    pub(super) async fn call_in(&self, incarnation: u64, request: MetaRequest) -> MetaResponse {
        let until = Instant::now() + META_TIMEOUT;
        let request = self.with_requester(request);
        let mut hint = None;

        loop {
            if self.groups.incarnation() != incarnation {
                return MetaResponse::NotLeader { leader: None };
            }

            let known_leader =
                || self.groups.raft(META_GROUP)?.with_metrics(|metrics| metrics.current_leader);
            let peers = &self.groups.peers;
            let answer = match hint.take().or_else(known_leader) {
                Some(leader) if leader == self.groups.node_id => self.handle(request.clone()).await,
                Some(leader) => {
                    match peers.request(leader, MessageKind::Meta, &request, META_TIMEOUT).await {
                        Ok(answer) => answer,
                        Err(rpc::RpcError::Call(crate::base::peer::CallError::NotSent(_))) => {
                            MetaResponse::NotLeader { leader: None }
                        }
                        Err(_) => MetaResponse::Unknown,
                    }
                }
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
    pub(crate) async fn handle_from(&self, from: u64, request: MetaRequest) -> MetaResponse {
        let is_sender_address = matches!(
            &request,
            MetaRequest::Change(ClusterChange::Readdress { node_id, .. }) if *node_id == from
        );

        if is_sender_address && meta_redirect(&self.groups).is_some() {
            self.call(request).await
        } else {
            self.handle(request).await
        }
    }

    /// Announces this node's addresses to the cluster, through any node that it can reach.
    pub(crate) async fn announce_address(&self, info: NodeInfo) -> MetaResponse {
        let change = ClusterChange::Readdress { node_id: self.groups.node_id, info };
        let request = MetaRequest::Change(change);
        let is_final = |response: &MetaResponse| {
            matches!(response, MetaResponse::Done(_) | MetaResponse::Refused(_))
        };

        let response = self.handle(request.clone()).await;
        if is_final(&response) {
            return response;
        }

        let peers = &self.groups.peers;
        let ask = |node| peers.request(node, MessageKind::Meta, &request, META_TIMEOUT);
        let mut answers: FuturesUnordered<_> =
            self.groups.other_nodes().into_iter().map(ask).collect();
        while let Some(answer) = answers.next().await {
            if let Some(response) = answer.ok().filter(is_final) {
                return response;
            }
        }
        MetaResponse::Unknown
    }

    /// Handles a meta request on this node, which must be the meta leader.
    pub(crate) async fn handle(&self, request: MetaRequest) -> MetaResponse {
        match request {
            MetaRequest::Audited(requester, request) => {
                self.handle_for(Some(&requester), *request).await
            }
            request => self.handle_for(None, request).await,
        }
    }

    async fn handle_for(
        &self,
        requester: Option<&Requester>,
        request: MetaRequest,
    ) -> MetaResponse {
        match request {
            MetaRequest::Audited(..) => {
                MetaResponse::Refused("the request names two requesters".to_owned())
            }

            MetaRequest::PutConfig { .. } if self.groups.shards.permit.is_refused() => {
                MetaResponse::NotLeader { leader: None }
            }
            MetaRequest::PutConfig { expected, next } => {
                let put = MetaCommand::PutConfig { expected, next };
                match propose_meta(&self.groups, &self.audited(put, requester, None)).await {
                    MetaResponse::Done(_)
                        if !wait_for_both_sites(&self.groups, META_TIMEOUT).await =>
                    {
                        MetaResponse::Unknown
                    }
                    response => response,
                }
            }

            MetaRequest::FinalizeUpgrade => {
                let newest = self.upgrade.newest_protocol();
                let switch = MetaCommand::SetProtocol { protocol: newest };
                let switch = self.audited(switch, requester, None);
                self.upgrade.handle_finalize(&switch).await
            }

            MetaRequest::Lineage(change) => {
                // Only a take-over has a requester.
                let command = self.audited(MetaCommand::Lineage(change), requester, None);
                propose_meta(&self.groups, &command).await
            }

            MetaRequest::Number(address) => meta_redirect(&self.groups)
                .unwrap_or_else(|| MetaResponse::Done(self.assign_number_locally(&address))),
            MetaRequest::Change(change) => self.handle_change(requester, change).await,
        }
    }

    /// Validates a change against the desired state, and proposes the next revision.
    async fn handle_change(
        &self,
        requester: Option<&Requester>,
        change: ClusterChange,
    ) -> MetaResponse {
        let incarnation = self.groups.incarnation();
        let alive = match &change {
            ClusterChange::Replace { .. } | ClusterChange::Remove { .. } => {
                with_working_disks(&self.groups, self.status.alive().await)
            }
            ClusterChange::Add { .. }
            | ClusterChange::Drain { .. }
            | ClusterChange::PreferDc { .. }
            | ClusterChange::SetPrimary { .. }
            | ClusterChange::ClearPrimary
            | ClusterChange::Rebalance => self.status.alive().await,
            _ => BTreeSet::new(),
        };

        loop {
            if let Some(redirect) = meta_redirect(&self.groups) {
                return redirect;
            }

            // A new node would not know that the next generation must wait, and might create it.
            let identity = self.groups.store.identity();
            if matches!(change, ClusterChange::Add { .. })
                && self.groups.meta_state.borrow().lineage.predates_lost_orders(&identity)
            {
                return MetaResponse::NotLeader { leader: None };
            }

            let cluster = self.groups.cluster();
            let next = match cluster.decide(&change, &alive) {
                Ok(next) => next,
                Err(ClusterRefusal::NotFounded) => {
                    return MetaResponse::NotLeader { leader: None };
                }
                // A deposed leader may lack newer changes, so its rejection may be wrong.
                Err(_) if !self.groups.is_confirmed_meta_leader() => {
                    return MetaResponse::NotLeader { leader: None };
                }

                // The request is repeated, and the node has been added already.
                Err(_) if cluster.has_added(&change) => {
                    return MetaResponse::Done(cluster.revision);
                }
                Err(refusal) => return MetaResponse::Refused(refusal.to_string()),
            };

            let requester = match requester {
                Some(requester) if is_audited(&change, &cluster, &next) => Some(requester),
                _ => None,
            };

            if let ClusterChange::Add { node_id, .. } = &change
                && let Some(why) = replacement_blocker(&self.groups, *node_id).await
            {
                return MetaResponse::Refused(why);
            }
            if self.groups.incarnation() != incarnation {
                return MetaResponse::NotLeader { leader: None };
            }

            let put = self.audited(MetaCommand::PutCluster { next }, requester, Some(&change));
            match propose_meta(&self.groups, &put).await {
                // A concurrent change won. Validate again against the new revision.
                MetaResponse::Conflict(_) => sleep(RETRY_INTERVAL).await,
                answer => return answer,
            }
        }
    }

    /// Adds this handle's requester, if any, to a request.
    fn with_requester(&self, request: MetaRequest) -> MetaRequest {
        match &self.requester {
            Some(requester) => MetaRequest::Audited(requester.clone(), Box::new(request)),
            None => request,
        }
    }

    /// On the meta leader: adds the requester, if any, to a command. `request` is the change of the
    /// desired state that led to the command.
    pub(super) fn audited(
        &self,
        command: MetaCommand,
        requester: Option<&Requester>,
        request: Option<&ClusterChange>,
    ) -> MetaCommand {
        match requester {
            Some(requester) => MetaCommand::Audited(Box::new(AuditedMetaCommand {
                requester: requester.clone(),
                at: self.clock.now(),
                request: request.cloned(),
                command,
            })),
            None => command,
        }
    }
}
