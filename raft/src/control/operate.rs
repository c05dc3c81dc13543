//! What operators ask of the cluster, from any node: changes of its document and of its
//! configuration, which the leader of the meta group makes, and the state of every node.
//!
//! Invariant: a change is made in the incarnation in which it was asked for, or not at all. A node
//! that waited to be added while the cluster recovered would stay behind in the past for ever.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use qiang_engine::promotion::Promotion;
use qiang_engine::{PromotionId, codec};
use qiang_storage::{new_node_id, node_number};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::document::{ClusterChange, ClusterRefusal};
use crate::cluster::member::NodeInfo;
use crate::cluster::state::{ConfigRefusal, ConfigVersion, EntryOutcome, MetaCommand};
use crate::group::raft::GroupRaft;
use crate::lease::leadership::Leadership;
use crate::log::group_id::{GROUPS, META_GROUP, SALES};
use crate::log::types::Payload;
use crate::node::Node;
use crate::node::messages::{Introduction, MetaAnswer, MetaRequest, NodeReport, ShardRequest};
use crate::peer::Lane;
use crate::peer::rpc::{self, Kind};
use crate::world::random_u64;

/// How long a node is asked for its state before it counts as unreachable.
pub(super) const REPORT_TIMEOUT: Duration = Duration::from_millis(700);

/// How long the leader of the meta group is asked for a change.
const META_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a node that is to join may take to answer.
const NEWCOMER_TIMEOUT: Duration = Duration::from_secs(3);

/// The pause before the leader of the meta group is looked for again.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// What a promotion's replica knows, and how far behind it may be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stale {
    /// The promotion as of the last entry applied here; `None` if it is not known here.
    pub promotion: Option<Promotion>,
    /// The last entry applied.
    pub applied_index: u64,
    /// Entries known here to be committed and not applied yet.
    pub lag_entries: u64,
    /// How long ago this replica last heard of its leader, in milliseconds;
    /// `None` if it has not, or leads.
    pub leader_heard_ms: Option<u64>,
}

impl Node {
    /// Puts `document` in the place of version `expected` of the configuration.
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
        match self.ask_meta(request).await {
            MetaAnswer::Done(version) => Ok(ConfigVersion { version, ..next }),
            MetaAnswer::Conflict(current) => Err(ConfigRefusal::Conflict { current }),
            MetaAnswer::Refused(_) | MetaAnswer::Elsewhere { .. } => {
                Err(ConfigRefusal::Unavailable)
            }
            MetaAnswer::Unknown => Err(ConfigRefusal::OutcomeUnknown),
        }
    }

    /// Changes the cluster; the revision that did.
    pub async fn change_cluster(&self, change: ClusterChange) -> Result<u64, MetaAnswer> {
        self.change_cluster_in(self.incarnation(), change).await
    }

    async fn change_cluster_in(
        &self,
        incarnation: u64,
        change: ClusterChange,
    ) -> Result<u64, MetaAnswer> {
        let request = MetaRequest::Change(change);
        match self.ask_meta_in(incarnation, request).await {
            MetaAnswer::Done(revision) => Ok(revision),
            answer => Err(answer),
        }
    }

    /// Adds the node that listens at `address`, after making sure that it is who it is said to be.
    /// Where another had its `number` and is silent, it takes that one's place.
    pub async fn add_node(
        &self,
        number: u64,
        address: &str,
        dc: &str,
        learner: bool,
    ) -> Result<u64, MetaAnswer> {
        let refused = |why: String| Err(MetaAnswer::Refused(why));
        let info = NodeInfo {
            peer_address: address.to_owned(),
            dc: dc.to_owned(),
            ..NodeInfo::default()
        };
        // What is wrong with the request itself is said before the newcomer is asked.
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
        {
            return refused(refusal.to_string());
        }
        let peers = &self.groups().peers;
        let asked = peers
            .ask_stranger(address, Kind::Introduce as u8, &[], NEWCOMER_TIMEOUT)
            .await;
        let (who, introduction) = match asked {
            Ok(answer) => answer,
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                return refused(format!(
                    "the node at {address} turns this one away: {error}. If it was started before a recovery, or for another cluster: stop it, empty its data directory, and start it with --join"
                ));
            }
            Err(error) => {
                return refused(format!(
                    "no node answers at {address}: {error}. Start it first, with --join and the peer address of a node of this cluster; if it runs already, on an empty data directory"
                ));
            }
        };
        let introduction: Introduction = match rpc::answer(Ok(introduction)) {
            Ok(introduction) => introduction,
            Err(error) => return refused(format!("what answers at {address} is no node: {error}")),
        };
        let node_id = introduction.node_id;
        if node_number(node_id) != number {
            return refused(format!(
                "the node at {address} is node {}, not {number}",
                node_number(node_id)
            ));
        }
        let own = peers.credentials().who();
        if who.cluster_id != own.cluster_id {
            return refused(format!(
                "node {number} belongs to another cluster, {}",
                who.cluster_id
            ));
        }
        if introduction.info.dc != dc {
            return refused(format!(
                "node {number} says that it is in data centre {:?}, not {dc:?}",
                introduction.info.dc
            ));
        }
        let own = &introduction.info.peer_address;
        if own != address && !self.answers_at(node_id, own).await {
            return refused(format!(
                "node {number} has others look for it at {own}, where it does not answer: correct its peer.advertise or peer.listen"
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

    /// Whether a node that is not known yet answers at an address.
    async fn answers_at(&self, node_id: u64, address: &str) -> bool {
        let peers = &self.groups().peers;
        let asked = peers.ask_stranger(address, Kind::Introduce as u8, &[], NEWCOMER_TIMEOUT);
        let introduction = match asked.await {
            Ok((_, answer)) => rpc::answer::<Introduction>(Ok(answer)).ok(),
            Err(_) => None,
        };
        introduction.is_some_and(|introduction| introduction.node_id == node_id)
    }

    /// Every node of the cluster with its report, or none where it does not answer.
    pub async fn survey(&self) -> BTreeMap<u64, (NodeInfo, Option<NodeReport>)> {
        let cluster = self.cluster();
        let mut known: BTreeMap<u64, NodeInfo> = cluster
            .nodes
            .iter()
            .map(|(id, member)| (*id, member.info.clone()))
            .collect();
        // A node that is not, or no longer, part of the cluster still knows itself.
        known
            .entry(self.node_id())
            .or_insert_with(|| self.groups().info.clone());
        let asked = known.into_iter().map(|(id, info)| async move {
            let report = if id == self.node_id() {
                Some(self.report())
            } else {
                self.ask_report(id).await
            };
            (id, (info, report))
        });
        join_all(asked).await.into_iter().collect()
    }

    /// The nodes that can commit. One that stands still, as with a full disk, answers, too.
    async fn alive(&self) -> BTreeSet<u64> {
        let survey = self.survey().await.into_iter();
        let alive =
            survey.filter(|(_, (_, report))| report.as_ref().is_some_and(NodeReport::can_commit));
        alive.map(|(id, _)| id).collect()
    }

    /// What another node says of itself; `None` if it does not answer.
    pub(crate) async fn ask_report(&self, node: u64) -> Option<NodeReport> {
        let asked = self.ask_node(node, Kind::Report, &(), REPORT_TIMEOUT);
        asked.await.ok()
    }

    pub(crate) async fn ask_node<T: DeserializeOwned>(
        &self,
        node: u64,
        kind: Kind,
        what: &impl Serialize,
        patience: Duration,
    ) -> Result<T, rpc::Error> {
        let payload = codec::encode(what);
        let call = self
            .groups()
            .peers
            .call(node, Lane::Control, kind as u8, &payload);
        rpc::answer(call.within(patience).await)
    }

    /// Has the leader of the meta group answer, wherever it is.
    pub(super) async fn ask_meta(&self, request: MetaRequest) -> MetaAnswer {
        self.ask_meta_in(self.incarnation(), request).await
    }

    /// The same, for as long as the cluster lives in this incarnation.
    async fn ask_meta_in(&self, incarnation: u64, request: MetaRequest) -> MetaAnswer {
        let until = Instant::now() + META_TIMEOUT;
        let mut hint = None;
        loop {
            if self.incarnation() != incarnation {
                return MetaAnswer::Elsewhere { leader: None };
            }
            let known = || {
                self.groups()
                    .raft(META_GROUP)?
                    .look(|metrics| metrics.current_leader)
            };
            let answer = match hint.take().or_else(known) {
                Some(leader) if leader == self.node_id() => self.answer_meta(request.clone()).await,
                Some(leader) => match self
                    .ask_node(leader, Kind::Meta, &request, META_TIMEOUT)
                    .await
                {
                    Ok(answer) => answer,
                    Err(rpc::Error::Call(crate::peer::CallError::NotSent(_))) => {
                        MetaAnswer::Elsewhere { leader: None }
                    }
                    Err(_) => MetaAnswer::Unknown,
                },
                None => MetaAnswer::Elsewhere { leader: None },
            };
            let MetaAnswer::Elsewhere { leader } = answer else {
                return answer;
            };
            if Instant::now() + LOOK_AGAIN >= until {
                return answer;
            }
            hint = leader;
            sleep(LOOK_AGAIN).await;
        }
    }

    /// The answer to a question that node `from` has for the leader of the meta group. What it says
    /// of its own address is passed on: neither may look for the other where that is now.
    pub(crate) async fn answer_meta_of(&self, from: u64, request: MetaRequest) -> MetaAnswer {
        let is_own = matches!(
            &request,
            MetaRequest::Change(ClusterChange::Readdress { node_id, .. }) if *node_id == from
        );
        if is_own && self.meta_is_elsewhere().is_some() {
            self.ask_meta(request).await
        } else {
            self.answer_meta(request).await
        }
    }

    /// Has the cluster know this node's address, with the help of whoever it can reach.
    pub(crate) async fn tell_address(&self, info: NodeInfo) -> MetaAnswer {
        let change = ClusterChange::Readdress {
            node_id: self.node_id(),
            info,
        };
        let request = MetaRequest::Change(change);
        let is_told =
            |told: &MetaAnswer| matches!(told, MetaAnswer::Done(_) | MetaAnswer::Refused(_));
        let told = self.answer_meta(request.clone()).await;
        if is_told(&told) {
            return told;
        }
        let ask = |node| self.ask_node(node, Kind::Meta, &request, META_TIMEOUT);
        let mut answers: FuturesUnordered<_> = self.other_nodes().into_iter().map(ask).collect();
        while let Some(answer) = answers.next().await {
            if let Some(told) = answer.ok().filter(is_told) {
                return told;
            }
        }
        MetaAnswer::Unknown
    }

    /// The answer to a question for the leader of the meta group.
    pub(crate) async fn answer_meta(&self, request: MetaRequest) -> MetaAnswer {
        match request {
            MetaRequest::PutConfig { expected, next } => {
                self.propose_meta(&MetaCommand::PutConfig { expected, next })
                    .await
            }
            MetaRequest::Number(address) => self
                .meta_is_elsewhere()
                .unwrap_or_else(|| MetaAnswer::Done(self.number_here(&address))),
            MetaRequest::Change(change) => {
                let incarnation = self.incarnation();
                let alive = match &change {
                    ClusterChange::Add { .. }
                    | ClusterChange::Remove { .. }
                    | ClusterChange::Replace { .. } => self.alive().await,
                    _ => BTreeSet::new(),
                };
                loop {
                    if let Some(elsewhere) = self.meta_is_elsewhere() {
                        return elsewhere;
                    }
                    let next = match self.cluster().decide(&change, &alive) {
                        Ok(next) => next,
                        Err(ClusterRefusal::NotFounded) => {
                            return MetaAnswer::Elsewhere { leader: None };
                        }
                        // Others may have made what this one lacks.
                        Err(_) if !self.leads_meta_surely() => {
                            return MetaAnswer::Elsewhere { leader: None };
                        }
                        Err(refusal) => return MetaAnswer::Refused(refusal.to_string()),
                    };
                    if let ClusterChange::Add { node_id, .. } = &change
                        && let Some(why) = self.why_not_gone(*node_id).await
                    {
                        return MetaAnswer::Refused(why);
                    }
                    if self.incarnation() != incarnation {
                        return MetaAnswer::Elsewhere { leader: None };
                    }
                    match self.propose_meta(&MetaCommand::PutCluster { next }).await {
                        // Another change came first: what it has done is looked at anew.
                        MetaAnswer::Conflict(_) => sleep(LOOK_AGAIN).await,
                        answer => return answer,
                    }
                }
            }
        }
    }

    fn incarnation(&self) -> u64 {
        self.groups().peers.credentials().who().incarnation
    }

    /// Whether a quorum agrees that this node leads the meta group.
    pub(super) fn leads_meta_surely(&self) -> bool {
        let lease = self.timing().lease();
        let leads = |raft: &GroupRaft| raft.look(|metrics| Leadership(metrics).hears_quorum(lease));
        self.groups().raft(META_GROUP).as_ref().is_some_and(leads)
    }

    /// Where the meta group is led, if not here with everything applied.
    fn meta_is_elsewhere(&self) -> Option<MetaAnswer> {
        let Some(raft) = self.groups().raft(META_GROUP) else {
            return Some(MetaAnswer::Elsewhere { leader: None });
        };
        let leads = raft.is_leader() && raft.look(|metrics| Leadership(metrics).is_caught_up());
        let leader = || {
            self.groups()
                .raft(META_GROUP)?
                .look(|metrics| metrics.current_leader)
        };
        (!leads).then(|| MetaAnswer::Elsewhere {
            leader: leader().filter(|leader| *leader != self.node_id()),
        })
    }

    pub(super) async fn propose_meta(&self, command: &MetaCommand) -> MetaAnswer {
        let Some(raft) = self.groups().raft(META_GROUP) else {
            return MetaAnswer::Elsewhere { leader: None };
        };
        // Without a quorum there is no answer until there is one again.
        match timeout(META_TIMEOUT, raft.client_write(Payload(command.encode()))).await {
            Err(_) => MetaAnswer::Unknown,
            Ok(Ok(written)) => match written.data {
                EntryOutcome::Done(number) => MetaAnswer::Done(number),
                EntryOutcome::Conflict(current) => MetaAnswer::Conflict(current),
            },
            Ok(Err(error)) => match error.forward_to_leader() {
                Some(forward) => MetaAnswer::Elsewhere {
                    leader: forward.leader_id,
                },
                None => MetaAnswer::Unknown,
            },
        }
    }

    /// The first node of a new cluster writes the cluster's first
    /// revision, once all its groups run.
    pub(crate) async fn found_if_alone(&self) {
        let own = self.node_id();
        if !self.groups().votes_alone(META_GROUP)
            || self.meta_is_elsewhere().is_some()
            || self.cluster().revision > 0
        {
            return;
        }
        for group in GROUPS {
            let begun = match self.groups().start(group).await {
                Ok(_) => self.groups().lead_alone(group, true).await,
                Err(error) => Err(error),
            };
            if let Err(error) = begun {
                tracing::error!(%error, "a group of the new cluster does not begin");
                return;
            }
        }
        // A new cluster has no older node to wait for.
        self.agree_on_protocol(&self.cluster()).await;
        let info = self.groups().info.clone();
        if let Err(answer) = self
            .change_cluster(ClusterChange::Found { node_id: own, info })
            .await
        {
            tracing::debug!(?answer, "the cluster's first revision is not written yet");
        }
    }

    /// A promotion as some replica has it: this node's, or, where it has none, another's.
    pub async fn stale_promotion(&self, promotion_id: &PromotionId) -> Option<Stale> {
        if self.groups().shards.is_alive() {
            return self.stale_here(promotion_id);
        }
        let voters = self.cluster().voters().to_vec();
        for node in voters {
            let request = ShardRequest::Stale {
                promotion_id: promotion_id.clone(),
            };
            if let Ok(Some(stale)) = self
                .ask_node(node, Kind::Shard, &request, REPORT_TIMEOUT)
                .await
            {
                return Some(stale);
            }
        }
        None
    }

    /// A promotion as this node's replica has it; `None` where it has none.
    pub(crate) fn stale_here(&self, promotion_id: &PromotionId) -> Option<Stale> {
        let group = &self.groups().shards;
        let raft = group.raft().filter(|_| group.is_alive())?;
        let applied_index = *group.applied.borrow();
        let committed = raft.look(|metrics| {
            metrics
                .local_committed
                .map_or(0, |committed| committed.index)
        });
        let heard = self.groups().heard(SALES).filter(|_| !raft.is_leader());
        let heard = heard.map(|heard| u64::try_from(heard.as_millis()).unwrap_or(u64::MAX));
        Some(Stale {
            promotion: self.board().get(promotion_id),
            applied_index,
            lag_entries: committed.saturating_sub(applied_index),
            leader_heard_ms: heard,
        })
    }
}
