//! The node's interface to the rest of the process: commands, the read view, the configuration, and
//! access to its parts.
//!
//! Invariant: no part holds the node. Each one has only the state that its struct lists.

mod memory;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use openraft::async_runtime::watch::WatchSender;
use qiang_engine::{Command, UnixMs};
use qiang_storage::{Store, node_number};
use tokio::task::JoinHandle as Task;
use tokio::time::Instant;

use crate::base::cluster::desired_state::Cluster;
use crate::base::cluster::history::EarlierHistory;
use crate::base::cluster::state::MetaState;
use crate::base::options::{NodeOptions, Policy, PolicyCell};
use crate::base::peer::Tls;
use crate::base::runtime::{is_simulated, watch};
use crate::operation::across_nodes::feed::ChangeFeed;
use crate::operation::across_nodes::flows::FlowReads;
use crate::operation::across_nodes::leader_reads::LeaderReads;
use crate::operation::across_nodes::redis_addresses::RedisAddresses;
use crate::operation::across_nodes::stale_reads::ReplicaReads;
use crate::operation::across_nodes::timeline::Timelines;
use crate::operation::control::ControlPlane;
use crate::operation::control::admin::Admin;
use crate::operation::control::audit::{AuditReader, AuditTrails};
use crate::operation::control::upgrade::Upgrade;
use crate::operation::status::Reporter;
use crate::replication::clock::agreed_time::AgreedTime;
use crate::replication::clock::uptime::{ExpiryHold, Uptime};
use crate::replication::commands::messages::ListKind;
use crate::replication::commands::read_view::ReadView;
use crate::replication::commands::router::Router;
use crate::replication::flows::compactor::disk_need;
use crate::replication::flows::cursor;
use crate::replication::group::groups::Groups;
use crate::replication::group::sales_permit::TakeOver;
use crate::replication::group::shard_group::ShardLoad;
use crate::replication::mailbox::LogEvent;
use crate::replication::mailbox::command_list::{CommandResult, PerCommand};

/// A running node. Clones share it.
#[derive(Clone)]
pub struct Node {
    pub(crate) inner: Arc<NodeState>,
}

/// What the clones of a node share.
pub(crate) struct NodeState {
    pub options: NodeOptions,
    pub clock: AgreedTime,
    pub uptime: Uptime,
    pub tls: Option<Tls>,
    pub groups: Arc<Groups>,
    pub router: Arc<Router>,
    pub read_view: ReadView,
    pub policy: PolicyCell,
    pub status: Arc<Reporter>,
    pub flows: FlowReads,
    pub feed: ChangeFeed,
    pub replica: ReplicaReads,
    pub leader_reads: LeaderReads,
    pub timelines: Timelines,
    pub redis_addresses: RedisAddresses,
    pub control: ControlPlane,
    /// Set when this node halts because another cluster has the same stock. Holds the evidence.
    pub second_cluster: watch::Sender<Option<String>>,
    pub stop: Arc<AtomicBool>,
    pub stopped: watch::Sender<bool>,
    pub sequencer: Mutex<Option<Task<()>>>,
    pub tasks: Mutex<Vec<Task<()>>>,
}

impl Node {
    /// The status of this node, and of the others.
    pub fn status(&self) -> &Reporter {
        &self.inner.status
    }

    /// The operator's commands.
    pub fn admin(&self) -> &Admin {
        &self.inner.control.admin
    }

    /// The switch to a newer protocol.
    pub fn upgrade(&self) -> &Upgrade {
        &self.inner.control.upgrade
    }

    /// Reads the flows of a shard.
    pub fn flows(&self) -> &FlowReads {
        &self.inner.flows
    }

    /// Reads the log for the change feed.
    pub fn feed(&self) -> &ChangeFeed {
        &self.inner.feed
    }

    /// Reads promotions from a replica, which may lag behind the leader.
    pub fn replica(&self) -> &ReplicaReads {
        &self.inner.replica
    }

    /// Reads from the leader of the sales log.
    pub fn leader_reads(&self) -> &LeaderReads {
        &self.inner.leader_reads
    }

    /// Supports the server's timeline.
    pub fn timelines(&self) -> &Timelines {
        &self.inner.timelines
    }

    /// Where the nodes serve Redis clients.
    pub fn redis_addresses(&self) -> &RedisAddresses {
        &self.inner.redis_addresses
    }

    /// Reads the audit trails. `None` if this node has no running replica.
    pub async fn audit_trails(&self) -> Option<AuditTrails> {
        let reader = AuditReader { groups: self.groups(), status: self.status() };
        reader.read().await
    }

    pub(crate) fn add_task(&self, task: Task<()>) {
        let mut tasks = self.inner.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        tasks.push(task);
    }

    /// Executes commands on the leader, in order. Waits for a leader until `deadline`.
    pub fn execute(
        &self,
        kind: ListKind,
        commands: impl Into<PerCommand<Command>>,
        deadline: Instant,
    ) -> impl Future<Output = PerCommand<CommandResult>> {
        self.inner.router.execute(kind, commands.into(), deadline)
    }

    /// Executes a [batch](ListKind::Batch) without a waiting task. `on_complete` receives all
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
        self.inner.clock.offsets_ms().into_iter().map(|(id, ms)| (node_number(id), ms)).collect()
    }

    /// The hold of expiry that is in effect, as far as this node knows. While the cluster waits
    /// for its take-over, the hold has no end, so it is reported only from then on.
    pub fn expiry_hold(&self) -> Option<ExpiryHold> {
        let policy = self.inner.policy.get().expiry?;
        let hold = self.inner.uptime.hold(policy, self.now())?;
        (hold.is_manual || self.take_over() != TakeOver::Awaited).then_some(hold)
    }

    /// Whether the cluster waits for its take-over, as far as this node knows.
    #[inline]
    pub fn take_over(&self) -> TakeOver {
        self.inner.groups.shards.permit.take_over.load()
    }

    /// Whether `cursor` may belong to an earlier change feed, because of a restore or a loss of
    /// committed entries. A cursor before the first entry means the same in every feed.
    pub fn is_ambiguous(&self, cursor: u64) -> bool {
        let groups = self.groups();
        let cluster = groups.meta_state.borrow().cluster.clone();
        let identity = groups.store.identity();
        let has_had_other_history = cluster.history.0.is_some()
            || cluster.restored_from.0.is_some()
            || identity.history() != identity.cluster_id;
        has_had_other_history && cursor > cursor::before(cursor::FIRST_ENTRY)
    }

    /// How far this cluster continues the history `id`, if it was restored from it.
    pub fn earlier_history(&self, id: &str) -> Option<EarlierHistory> {
        let cluster = self.groups().meta_state.borrow().cluster.clone();
        cluster.earlier_histories.0.iter().flatten().find(|earlier| earlier.id == id).cloned()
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

    /// The node's id, which contains its number ([`qiang_storage::node_number`]).
    pub fn node_id(&self) -> u64 {
        self.inner.groups.node_id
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
        self.groups().cluster()
    }

    /// The id of the change feed. While it stays the same, a cursor always names the same flow.
    pub fn history(&self) -> String {
        self.groups().history()
    }

    /// The cluster's active protocol. No message of a newer protocol may be sent.
    pub fn protocol_version(&self) -> u16 {
        self.groups().protocol_version()
    }

    /// The options with which the node was started.
    pub fn options(&self) -> &NodeOptions {
        &self.inner.options
    }

    pub fn store(&self) -> &Store {
        &self.inner.groups.store
    }

    /// In a simulation: stops the shards, as a damaged log entry does.
    ///
    /// # Panics
    /// Outside a simulation.
    pub fn stop_simulated_shards(&self) {
        assert!(is_simulated(), "only a simulation injects faults");
        let shards = &self.groups().shards;
        let index = *shards.applied.borrow() + 1;
        let damaged = LogEvent::ChangeSet { index, bytes: Bytes::new() };
        shards.mailbox.push_log(damaged);
    }

    /// Starts a graceful shutdown: reports the node as draining and transfers its leaderships.
    pub async fn drain(&self) {
        self.status().set_draining();
        self.inner.control.transfer.transfer_all().await;
    }
}
