//! A node as the rest of the process uses it: commands, flows, the board, the
//! configuration, the cluster, and its end.

pub mod messages;
mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use openraft::async_runtime::watch::WatchSender;
use qiang_engine::command::Grab;
use qiang_engine::{Answer, Command, Refusal, Rejection, ShardId, UnixMs};
use qiang_storage::{GroupId, Store, node_number};
use tokio::task::JoinHandle as Task;
use tokio::time::Instant;

use crate::clock::agreed_time::AgreedTime;
use crate::cluster::desired_state::Cluster;
use crate::cluster::number_reservations::NumberReservations;
use crate::cluster::state::MetaState;
use crate::commands::read_view::ReadView;
use crate::commands::router::Router;
use crate::flows::reader::{FlowError, FlowReader};
use crate::group::groups::Groups;
use crate::mailbox::command_batch::{CommandBatch, CommandResult, PerCommand, only_result};
use crate::node::messages::SplitBrain;
use crate::options::{NodeOptions, Policy, PolicyCell, Timing};
use crate::peer::Tls;
use crate::runtime::watch;

/// A running node. Clones share it.
#[derive(Clone)]
pub struct Node {
    pub(crate) inner: Arc<Inner>,
}

/// Answers another node's question. It may block.
pub(crate) type TimelineHandler = Box<dyn Fn(&[u8]) -> Option<bytes::Bytes> + Send + Sync>;

/// What the clones of a node share.
pub(crate) struct Inner {
    pub options: NodeOptions,
    pub clock: AgreedTime,
    pub tls: Option<Tls>,
    pub groups: Arc<Groups>,
    pub router: Arc<Router>,
    pub flows: Vec<FlowReader>,
    pub read_view: ReadView,
    /// Who tells other nodes what this one has counted of sales.
    pub timeline: std::sync::OnceLock<TimelineHandler>,
    pub policy: PolicyCell,
    /// Groups whose membership or leadership is being changed.
    pub changing: Mutex<BTreeSet<GroupId>>,
    /// Who was given a number here, and waits to be added.
    pub number_reservations: Mutex<NumberReservations>,
    pub draining: AtomicBool,
    /// Where this cluster lives once more, if it was seen to.
    pub split_brain: Mutex<Option<SplitBrain>>,
    pub started_at: UnixMs,
    pub stop: Arc<AtomicBool>,
    pub stopped: watch::Sender<bool>,
    pub actor: Mutex<Option<Task<()>>>,
    pub tasks: Mutex<Vec<Task<()>>>,
}

impl Node {
    pub(crate) fn add_task(&self, task: Task<()>) {
        let mut tasks = self
            .inner
            .tasks
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        tasks.push(task);
    }

    /// Has the leader answer a command for `shard`; waits for a leader until `deadline`.
    pub async fn execute(
        &self,
        shard: ShardId,
        command: Command,
        deadline: Instant,
    ) -> Result<Answer, Refusal> {
        let batch = CommandBatch::new([command]);
        only_result(self.execute_batch(shard, &batch, deadline).await)
    }

    /// Has the leader answer each command of `question`, as [`Node::execute`] would.
    pub async fn execute_batch(
        &self,
        shard: ShardId,
        batch: &Arc<CommandBatch>,
        deadline: Instant,
    ) -> PerCommand<CommandResult> {
        self.inner.router.execute(shard, batch, deadline).await
    }

    /// Has the leader answer grabs of any shards, in their order.
    pub async fn execute_grabs(
        &self,
        grabs: Vec<Command>,
        deadline: Instant,
    ) -> PerCommand<CommandResult> {
        self.inner.router.execute_grabs(grabs, deadline).await
    }

    /// The same without a task that waits: `told` is given all outcomes on whatever thread has the
    /// last.
    ///
    /// Where nobody answers, nor does this: whoever asks has to keep the deadline, too.
    pub fn submit(
        &self,
        grabs: Vec<Command>,
        deadline: Instant,
        on_complete: impl FnOnce(PerCommand<CommandResult>) + Send + 'static,
    ) {
        self.inner.router.submit(grabs, deadline, on_complete);
    }

    /// Refuses a grab at once, if this node leads and the refusal is certain. It is not for one
    /// that came after grabs which are still to be [submitted](Node::submit).
    pub fn refuse_early(&self, grab: &Grab) -> Option<Rejection> {
        self.inner.router.refuse_early(grab)
    }

    /// The HTTP address of the node that leads the shards, as far as is known here, if it is
    /// another one.
    pub fn leader_elsewhere(&self) -> Option<String> {
        let groups = &self.inner.groups;
        let leader = groups.shards.with_metrics(|metrics| metrics.current_leader);
        let leader = leader.flatten().filter(|id| *id != groups.node_id)?;
        let state = groups.meta_state.borrow();
        let member = state.cluster.nodes.get(&leader)?;
        Some(member.info.http_address.clone())
    }

    /// The time: by this node's clock, unless that has just jumped or most others disagree.
    pub fn now(&self) -> UnixMs {
        self.inner.clock.now()
    }

    /// How far clocks are ahead of that time, in milliseconds, by the numbers of the nodes: this
    /// one and the members that it has heard lately.
    pub fn clock_offsets_ms(&self) -> BTreeMap<u64, i64> {
        let offsets = self.inner.clock.offsets_ms().into_iter();
        offsets.map(|(id, ms)| (node_number(id), ms)).collect()
    }

    /// How long it waits for others.
    pub(crate) fn timing(&self) -> Timing {
        self.inner.options.timing
    }

    /// Its id, which has its number in it ([`qiang_storage::node_number`]).
    pub fn node_id(&self) -> u64 {
        self.inner.groups.node_id
    }

    /// Ids of the cluster's other nodes, as far as this node knows, ascending.
    pub(crate) fn other_nodes(&self) -> Vec<u64> {
        let state = self.inner.groups.meta_state.borrow();
        let nodes = state.cluster.nodes.keys().copied();
        nodes.filter(|id| *id != self.node_id()).collect()
    }

    pub(crate) fn groups(&self) -> &Arc<Groups> {
        &self.inner.groups
    }

    pub(crate) fn router(&self) -> &Router {
        &self.inner.router
    }

    /// The committed counters of all promotions, as this node's replica has them.
    pub fn read_view(&self) -> &ReadView {
        &self.inner.read_view
    }

    /// How many order ids, pins and addresses are in the filters that early refusals rest on.
    pub fn filter_keys(&self) -> u64 {
        self.groups().shards.met.filters().keys()
    }

    /// Puts a policy in force.
    pub fn set_policy(&self, policy: Policy) {
        self.inner.policy.set(policy);
    }

    /// The configuration's versions and the cluster as it should be, and word of changes.
    pub fn meta_state(&self) -> watch::Receiver<MetaState> {
        self.inner.groups.meta_state.subscribe()
    }

    /// The version of the configuration that this node knows.
    pub fn config_version(&self) -> u64 {
        self.inner.groups.meta_state.borrow().config_version()
    }

    /// The cluster as it should be, as far as this node knows.
    pub fn cluster(&self) -> Cluster {
        self.inner
            .groups
            .meta_state
            .borrow()
            .cluster
            .as_ref()
            .clone()
    }

    /// Reads the flows that this node's log has of a shard.
    pub(crate) fn flow_reader(&self, shard: ShardId) -> Result<&FlowReader, FlowError> {
        let reader = self.inner.flows.get(usize::from(shard.0));
        reader.ok_or(FlowError::Unavailable)
    }

    /// Begins to change a group, unless it is being changed already.
    pub(crate) fn begin_change(&self, group: GroupId) -> bool {
        let mut changing = self
            .inner
            .changing
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        changing.insert(group)
    }

    pub(crate) fn is_changing(&self, group: GroupId) -> bool {
        let changing = self
            .inner
            .changing
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        changing.contains(&group)
    }

    pub(crate) fn end_change(&self, group: GroupId) {
        let mut changing = self
            .inner
            .changing
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        changing.remove(&group);
    }

    /// The protocol that the cluster is known to speak: nothing of a later one may be sent.
    pub fn protocol(&self) -> u16 {
        self.inner.groups.peers.credentials().active_protocol()
    }

    /// Takes in what the cluster's own state says of nodes.
    pub(crate) fn apply_meta_state(&self, state: &MetaState) {
        let (peers, cluster) = (&self.inner.groups.peers, &state.cluster);
        self.inner.groups.shards.upgrade_protocol(self.protocol());
        for (id, member) in &cluster.nodes {
            peers.set_address(*id, &member.info.peer_address);
        }
        let members = cluster.nodes.keys().copied().collect();
        let removed = cluster.removed.iter().copied().collect();
        let liveness = &self.inner.groups.liveness;
        liveness.retain(|node| !cluster.removed.contains(&node));
        self.inner
            .clock
            .retain(|node| cluster.nodes.contains_key(&node));
        peers.credentials().set_nodes(members, removed);
    }

    /// Whether another node is in the cluster, as far as is known here.
    pub(crate) fn has_member(&self, node: u64) -> bool {
        self.inner.groups.peers.credentials().is_member(node)
    }

    /// How the node was started.
    pub fn options(&self) -> &NodeOptions {
        &self.inner.options
    }

    /// The node's store.
    pub fn store(&self) -> &Store {
        &self.inner.groups.store
    }

    /// The node is about to stop: it says so, and its leaders go to others.
    pub async fn drain(&self) {
        self.inner.draining.store(true, Ordering::Release);
        self.transfer_all().await;
    }

    /// Whether the node is about to stop.
    pub fn is_draining(&self) -> bool {
        self.inner.draining.load(Ordering::Acquire)
    }
}
