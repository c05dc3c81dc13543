//! The node's API for the rest of the process: commands, flows, the read view, the configuration,
//! the cluster state and shutdown.

mod memory;
pub mod messages;
pub(crate) mod readers;
pub mod redundancy;
mod report;
pub mod sites;
pub mod survey;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use openraft::async_runtime::watch::WatchSender;
use qiang_engine::{Answer, Command, Refusal, ShardId, UnixMs};
use qiang_storage::{GroupId, Store, node_number};
use tokio::task::JoinHandle as Task;
use tokio::time::Instant;

use crate::clock::agreed_time::AgreedTime;
use crate::clock::uptime::{ExpiryHold, Uptime};
use crate::cluster::audit::Requester;
use crate::cluster::desired_state::Cluster;
use crate::cluster::number_reservations::NumberReservations;
use crate::cluster::state::MetaState;
use crate::commands::read_view::ReadView;
use crate::commands::router::Router;
use crate::discovery::MemberDiscovery;
use crate::flows::compactor::disk_need;
use crate::flows::error::FlowError;
use crate::flows::reader::FlowReader;
use crate::group::groups::Groups;
use crate::group::shard_group::ShardLoad;
use crate::lineage::Lineage;
use crate::mailbox::command_list::{CommandList, CommandResult, PerCommand, only_result};
use crate::options::{NodeOptions, Policy, PolicyCell, Timing};
use crate::peer::Tls;
use crate::runtime::watch;

/// A running node. Clones share it.
#[derive(Clone)]
pub struct Node {
    pub(crate) inner: Arc<NodeState>,
    /// The client that this handle [acts for](Node::acting_for), if any.
    pub(crate) requester: Option<Arc<Requester>>,
}

/// Handles another node's timeline request. It may block.
pub(crate) type TimelineHandler = Box<dyn Fn(&[u8]) -> Option<bytes::Bytes> + Send + Sync>;

/// What the clones of a node share.
pub(crate) struct NodeState {
    pub options: NodeOptions,
    pub clock: AgreedTime,
    pub uptime: Uptime,
    pub tls: Option<Tls>,
    pub discovery: MemberDiscovery,
    pub groups: Arc<Groups>,
    pub router: Arc<Router>,
    pub flows: Vec<FlowReader>,
    pub read_view: ReadView,
    /// Serves this node's timeline counts to other nodes.
    pub timeline: std::sync::OnceLock<TimelineHandler>,
    /// Where this node serves Redis clients, if it does.
    pub redis_address: std::sync::OnceLock<String>,
    pub policy: PolicyCell,
    /// Groups whose membership or leadership is being changed.
    pub changing: Mutex<BTreeSet<GroupId>>,
    /// Numbers that this node has assigned to joining nodes.
    pub number_reservations: Mutex<NumberReservations>,
    pub draining: AtomicBool,
    pub lineage: Lineage,
    /// Whether an operator has allowed the primary data centre to continue alone.
    pub confirmation: sites::Confirmation,
    /// Set when this node halts because another cluster has the same stock. Holds the evidence.
    pub second_cluster: watch::Sender<Option<String>>,
    pub started_at: UnixMs,
    /// When this process first became ready during an upgrade. The upgrade delay starts then.
    pub ready_since: std::sync::OnceLock<Instant>,
    pub certificates: std::sync::OnceLock<redundancy::CertificateSource>,
    pub sinks: readers::KnownReaders,
    pub archivers: readers::KnownReaders,
    pub stop: Arc<AtomicBool>,
    pub stopped: watch::Sender<bool>,
    pub sequencer: Mutex<Option<Task<()>>>,
    pub tasks: Mutex<Vec<Task<()>>>,
}

impl Node {
    /// The sinks that report to this node.
    pub fn sinks(&self) -> &readers::KnownReaders {
        &self.inner.sinks
    }

    /// The archivers that report to this node.
    pub fn archivers(&self) -> &readers::KnownReaders {
        &self.inner.archivers
    }

    pub(crate) fn add_task(&self, task: Task<()>) {
        let mut tasks = self
            .inner
            .tasks
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        tasks.push(task);
    }

    /// Executes a command for `shard` on the leader. Waits for a leader until `deadline`.
    pub async fn execute(
        &self,
        shard: ShardId,
        command: Command,
        deadline: Instant,
    ) -> Result<Answer, Refusal> {
        let list = CommandList::new([command]);
        only_result(self.execute_list(shard, &list, deadline).await)
    }

    /// Executes each command of `list`, like [`Node::execute`].
    pub async fn execute_list(
        &self,
        shard: ShardId,
        list: &Arc<CommandList>,
        deadline: Instant,
    ) -> PerCommand<CommandResult> {
        self.inner.router.execute(shard, list, deadline).await
    }

    /// Executes commands for any shards on the leader, in order.
    pub async fn execute_in_order(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> PerCommand<CommandResult> {
        self.inner.router.execute_in_order(commands, deadline).await
    }

    /// Like [`Node::execute_in_order`], but grabs can be refused early. So the commands may take
    /// effect at different times, with the changes of other clients between them.
    pub async fn execute_batch(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> PerCommand<CommandResult> {
        self.inner.router.execute_batch(commands, deadline).await
    }

    /// Like [`Node::execute_batch`], but without a waiting task. `on_complete` receives all
    /// results, on the thread that produces the last one.
    ///
    /// If the sequencer never responds, the callback is never called. So the caller must enforce
    /// the deadline too.
    pub fn submit(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
        on_complete: impl FnOnce(PerCommand<CommandResult>) + Send + 'static,
    ) {
        self.inner.router.submit(commands, deadline, on_complete);
    }

    /// Refuses a grab or reads a promotion without involving the sequencer. Returns `None` unless
    /// this node is the leader and the result is certain. `unsubmitted` holds earlier commands that
    /// the caller has yet to [submit](Node::submit). A grab is refused only if those commands
    /// cannot change the refusal. A read ignores them.
    pub fn answer_early(
        &self,
        command: &Command,
        unsubmitted: &[Command],
    ) -> Option<CommandResult> {
        self.inner.router.answer_early(command, unsubmitted)
    }

    /// The id of the sales leader, as far as this node knows.
    pub fn leader(&self) -> Option<u64> {
        self.inner.groups.shards.leader()
    }

    /// The HTTP address of the sales leader. `None` if the leader is unknown or is this node.
    pub fn leader_elsewhere(&self) -> Option<String> {
        let groups = &self.inner.groups;
        let leader = self.leader().filter(|id| *id != groups.node_id)?;
        let state = groups.meta_state.borrow();
        let member = state.cluster.nodes.get(&leader)?;
        Some(member.info.http_address.clone())
    }

    /// The agreed time. This is the node's own clock, unless that clock has just jumped or
    /// disagrees with most other clocks.
    pub fn now(&self) -> UnixMs {
        self.inner.clock.now()
    }

    /// Clock skew by node number: how many milliseconds each clock is ahead of the agreed time.
    /// Covers this node and the members with a recent reading.
    pub fn clock_offsets_ms(&self) -> BTreeMap<u64, i64> {
        let offsets = self.inner.clock.offsets_ms().into_iter();
        offsets.map(|(id, ms)| (node_number(id), ms)).collect()
    }

    /// The hold of expiry that is in effect, as far as this node knows.
    pub fn expiry_hold(&self) -> Option<ExpiryHold> {
        let policy = self.inner.policy.get().expiry?;
        self.inner.uptime.hold(policy, self.now())
    }

    /// The free disk space that this node needs to go on without new grabs, and to delete all
    /// expired flows. Blocks on the disk.
    pub fn disk_needed_bytes(&self) -> u64 {
        disk_need(self.groups()).total_bytes()
    }

    /// Whether new grabs are refused because too few nodes have disk space.
    pub fn are_disks_full(&self) -> bool {
        self.groups().shards.disk.refuses_grabs()
    }

    /// The node's timing settings.
    pub(crate) fn timing(&self) -> Timing {
        self.inner.options.timing
    }

    /// The node's id, which contains its number ([`qiang_storage::node_number`]).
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

    /// The committed counters of all promotions on this replica.
    pub fn read_view(&self) -> &ReadView {
        &self.inner.read_view
    }

    /// The number of order ids, pins and IP addresses in the Bloom filters for early refusals.
    pub fn filter_keys(&self) -> u64 {
        self.groups().shards.known_keys.filters().keys()
    }

    /// The work of each shard's actor on this node, in the order of the shards.
    pub fn shard_loads(&self) -> Vec<ShardLoad> {
        self.inner.groups.shards.loads().collect()
    }

    /// Replaces the policy in effect.
    pub fn set_policy(&self, policy: Policy) {
        self.inner.policy.set(policy);
    }

    /// Subscribes to the meta state: the configuration versions and the desired state.
    pub fn meta_state(&self) -> watch::Receiver<MetaState> {
        self.inner.groups.meta_state.subscribe()
    }

    /// The version of the configuration that this node knows.
    pub fn config_version(&self) -> u64 {
        self.inner.groups.meta_state.borrow().config_version()
    }

    /// This node's copy of the desired state.
    pub fn cluster(&self) -> Cluster {
        self.inner
            .groups
            .meta_state
            .borrow()
            .cluster
            .as_ref()
            .clone()
    }

    /// The reader of a shard's flows in the local log.
    pub(crate) fn flow_reader(&self, shard: ShardId) -> Result<&FlowReader, FlowError> {
        let reader = self.inner.flows.get(usize::from(shard.0));
        reader.ok_or(FlowError::Unavailable)
    }

    /// Marks a group as being changed. Returns false if a change is already running.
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

    /// The cluster's active protocol. No message of a newer protocol may be sent.
    pub fn protocol_version(&self) -> u16 {
        self.inner.groups.peers.credentials().active_protocol()
    }

    /// Updates the protocol, peer addresses and member lists from the meta state.
    pub(crate) fn apply_meta_state(&self, state: &MetaState) {
        let (peers, cluster) = (&self.inner.groups.peers, &state.cluster);
        self.inner
            .groups
            .shards
            .upgrade_protocol(self.protocol_version());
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

    /// Whether this node knows `node` as a member of the cluster.
    pub(crate) fn has_member(&self, node: u64) -> bool {
        self.inner.groups.peers.credentials().is_member(node)
    }

    /// The options with which the node was started.
    pub fn options(&self) -> &NodeOptions {
        &self.inner.options
    }

    pub fn store(&self) -> &Store {
        &self.inner.groups.store
    }

    /// Starts a graceful shutdown: reports the node as draining and transfers its leaderships.
    pub async fn drain(&self) {
        self.inner.draining.store(true, Ordering::Release);
        self.transfer_all().await;
    }

    /// Whether the node is shutting down.
    pub fn is_draining(&self) -> bool {
        self.inner.draining.load(Ordering::Acquire)
    }
}
