//! The two Raft groups of this node. A group starts if it has local data, or when its leader first
//! sends a message.
//!
//! Invariant: groups start and stop one at a time. A stopped group delivers all its log events to
//! the sequencer before the sequencer is reset.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

use openraft::{Config, Raft};
use qiang_storage::{GroupId, GroupLog, OpenError, Store, node_number};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::base::cluster::member::{NodeInfo, WITNESS_DC};
use crate::base::cluster::state::MetaState;
use crate::base::options::{StartError, Timing};
use crate::base::peer::Peers;
use crate::base::runtime::{NodeRuntime, blocking, watch};
use crate::replication::group::backup_slot::BackupSlot;
use crate::replication::group::catch_up::ReplicationLags;
use crate::replication::group::divergence_state::DivergenceState;
use crate::replication::group::meta_machine::MetaMachine;
use crate::replication::group::network::Network;
use crate::replication::group::raft::GroupRaft;
use crate::replication::group::shard_group::ShardGroup;
use crate::replication::group::snapshot_progress::SnapshotProgress;
use crate::replication::group::state_machine::{Machine, StateMachine, ToSequencer};
use crate::replication::group::sync_progress::SyncProgress;
use crate::replication::group::vote_guard::VoteGuard;
use crate::replication::lease::liveness::{Lease, Liveness};
use crate::replication::log::election_hold::ElectionHold;
use crate::replication::log::group_id::{GROUPS, META_GROUP, SALES_GROUP, name};
use crate::replication::log::log_store::LogStore;
use crate::replication::log::types::{LogId, StoredMembership};
use crate::replication::snapshot;

/// The Raft groups of a node, and what they share.
pub struct Groups {
    pub node_id: u64,
    pub info: NodeInfo,
    pub store: Store,
    pub peers: Peers,
    /// The sales group, which replicates all shards.
    pub shards: Arc<ShardGroup>,
    pub meta_state: watch::Sender<MetaState>,
    pub liveness: Liveness,
    pub backups: BackupSlot,
    pub snapshot_progress: SnapshotProgress,
    pub sync_progress: SyncProgress,
    pub(super) lags: ReplicationLags,
    sales_divergence: DivergenceState,
    meta_divergence: DivergenceState,
    sales_vote_guard: VoteGuard,
    meta_vote_guard: VoteGuard,
    config: Arc<Config>,
    pub timing: Timing,
    /// When the last message from each group's leader arrived. Unlike openraft's metric, this time
    /// outlasts an election.
    leader_contacts: Mutex<BTreeMap<GroupId, Instant>>,
    meta: RwLock<Option<GroupRaft>>,
    /// The runtime on which groups run, whichever thread starts them.
    pub node_runtime: NodeRuntime,
    /// Held while a group is started or stopped.
    lifecycle: tokio::sync::Mutex<Lifecycle>,
    /// Set while a disaster recovery has stopped all groups on this node. Each step of the recovery
    /// holds this lock.
    pub recovery_fence: tokio::sync::RwLock<Option<RecoveryFence>>,
}

/// The voter sets of each group, by group number.
pub type Voters = BTreeMap<u16, Vec<Vec<u64>>>;

/// Records that a recovery attempt has stopped all groups.
pub struct RecoveryFence {
    /// The id of the attempt.
    pub attempt: u64,
    /// The voters of each group that was running.
    pub voters: Voters,
}

/// Whether groups may start, and which state machines exist.
struct Lifecycle {
    /// Whether groups may start.
    is_open: bool,
    /// For each state machine, a channel that closes when it is dropped.
    ends: BTreeMap<GroupId, oneshot::Receiver<!>>,
}

/// Signals that a state machine has ended. The state machine owns this guard, and dropping the
/// guard closes a channel. Raft's shutdown is not enough of a signal: it can return while the state
/// machine is still delivering entries.
#[derive(Debug)]
pub struct AliveGuard {
    _end: oneshot::Sender<!>,
}

impl AliveGuard {
    /// Returns the guard and a channel that closes when the guard is dropped.
    pub fn new() -> (Self, oneshot::Receiver<!>) {
        let (sender, receiver) = oneshot::channel();
        (AliveGuard { _end: sender }, receiver)
    }
}

impl Groups {
    pub fn new(
        node_id: u64,
        info: NodeInfo,
        store: Store,
        peers: Peers,
        shards: Arc<ShardGroup>,
        config: Arc<Config>,
        lease: Lease,
    ) -> Self {
        let timing = lease.timing();
        Groups {
            node_id,
            info,
            store,
            peers,
            shards,
            meta_state: watch::Sender::new(MetaState::default()),
            liveness: Liveness::new(lease),
            backups: BackupSlot::default(),
            snapshot_progress: SnapshotProgress::default(),
            sync_progress: SyncProgress::default(),
            lags: ReplicationLags::default(),
            sales_divergence: DivergenceState::default(),
            meta_divergence: DivergenceState::default(),
            sales_vote_guard: VoteGuard::default(),
            meta_vote_guard: VoteGuard::default(),
            config,
            timing,
            leader_contacts: Mutex::default(),
            meta: RwLock::default(),
            node_runtime: NodeRuntime::current(),
            lifecycle: tokio::sync::Mutex::new(Lifecycle { is_open: true, ends: BTreeMap::new() }),
            recovery_fence: tokio::sync::RwLock::default(),
        }
    }

    /// The shard group, if `group` is the sales group.
    pub fn shard_group(&self, group: GroupId) -> Option<&Arc<ShardGroup>> {
        (group == SALES_GROUP).then_some(&self.shards)
    }

    /// This node's record of leaders that contradict its log of `group`.
    pub fn divergence(&self, group: GroupId) -> &DivergenceState {
        match group {
            META_GROUP => &self.meta_divergence,
            _ => &self.sales_divergence,
        }
    }

    /// Which logs of `group` this node may help to elect after its start.
    pub fn vote_guard(&self, group: GroupId) -> &VoteGuard {
        match group {
            META_GROUP => &self.meta_vote_guard,
            _ => &self.sales_vote_guard,
        }
    }

    /// Records a message from the group's leader.
    pub fn record_leader_contact(&self, group: GroupId) {
        self.leader_contacts().insert(group, Instant::now());
    }

    /// Time since the last message from the group's leader.
    pub fn since_leader_contact(&self, group: GroupId) -> Option<Duration> {
        self.leader_contacts().get(&group).map(Instant::elapsed)
    }

    fn leader_contacts(&self) -> MutexGuard<'_, BTreeMap<GroupId, Instant>> {
        self.leader_contacts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A group's Raft instance, if it runs here.
    pub fn raft(&self, group: GroupId) -> Option<GroupRaft> {
        match group {
            SALES_GROUP => self.shards.raft(),
            META_GROUP => self.meta.read().unwrap_or_else(PoisonError::into_inner).clone(),
            _ => None,
        }
    }

    fn set_raft(&self, group: GroupId, raft: Option<GroupRaft>) {
        match self.shard_group(group) {
            Some(shards) => shards.set_raft(raft),
            None => *self.meta.write().unwrap_or_else(PoisonError::into_inner) = raft,
        }
    }

    /// The groups that have data on this node.
    pub fn stored_groups(&self) -> Result<BTreeSet<GroupId>, StartError> {
        let groups = self.store.groups().map_err(|error| group_error("of this node", &error))?;
        // Skip the legacy logs, from versions that spread the shards over several logs. They are
        // not Raft groups, and are kept only for flow readers.
        Ok(groups.into_iter().filter(|id| GROUPS.contains(id)).collect())
    }

    /// Fails if the data directory has lost its groups. The node that bootstrapped the cluster must
    /// have the meta group. A node that joined must have some state of either group. Even if it has
    /// left both groups, its stored vote remains.
    pub fn check_data_present(&self) -> Result<(), StartError> {
        let identity = self.store.identity();
        if !identity.has_history {
            return Ok(());
        }

        let mut expected: Vec<GroupId> = vec![META_GROUP];
        if identity.joined {
            expected.push(SALES_GROUP);
        }
        for group in expected {
            let log = self.store.log(group).map_err(|error| group_error(&name(group), &error))?;
            if LogStore::new(log).has_any_state() {
                return Ok(());
            }
        }

        Err(StartError::Open(OpenError::Corrupt {
            file: self.store.dir().to_path_buf(),
            detail: format!(
                "node {} was a member of cluster {:?}, but its Raft groups are missing",
                node_number(identity.node_id),
                identity.cluster_id
            ),
        }))
    }

    /// Records in the identity file that this node has groups. From then on, a directory without
    /// groups counts as data loss.
    pub async fn mark_initialized(&self) -> Result<(), StartError> {
        if self.store.identity().has_history {
            return Ok(());
        }

        let log =
            self.store.log(META_GROUP).map_err(|error| group_error(&name(META_GROUP), &error))?;
        let store = self.store.clone();
        let remember = async {
            // The groups must be durable before the identity file claims that they exist.
            LogStore::new(log).wait_until_durable().await?;
            blocking(move || store.set_has_history().map_err(io::Error::other)).await?
        };
        let doing = "record that the node has groups";
        remember.await.map_err(|source| StartError::System { doing, source })
    }

    /// Returns a group's Raft instance, and starts it if necessary. Called for a leader's message.
    pub async fn get_or_start(&self, group: GroupId) -> Result<GroupRaft, StartError> {
        if let Some(raft) = self.raft(group) {
            return Ok(raft);
        }

        // The future of a start is large. Without the box, every append would copy it.
        Box::pin(self.start(group)).await
    }

    /// Starts a group from its data on disk. Does nothing if it is already running.
    pub async fn start(&self, group: GroupId) -> Result<GroupRaft, StartError> {
        let mut lifecycle = self.lifecycle.lock().await;
        if let Some(raft) = self.raft(group) {
            return Ok(raft);
        }
        if !lifecycle.is_open || !GROUPS.contains(&group) {
            return Err(group_error(&name(group), &"it does not run on this node"));
        }

        self.clear_orphans(group).await.map_err(|error| group_error(&name(group), &error))?;
        let (alive_guard, end) = AliveGuard::new();
        let raft = self.node_runtime.enter_async(self.start_instance(group, alive_guard)).await?;
        lifecycle.ends.insert(group, end);

        if self.info.dc == WITNESS_DC {
            raft.runtime_config().elect(false);
        }
        Ok(raft)
    }

    /// If this node is the group's only voter, triggers an election without waiting for the
    /// timeout. With `bootstrap`, initializes an empty group with this node as its only member.
    pub async fn lead_as_sole_voter(
        &self,
        group: GroupId,
        bootstrap: bool,
    ) -> Result<(), StartError> {
        let Some(raft) = self.raft(group) else {
            return Ok(());
        };
        // Raft could not read its log. The node still starts, and reports the error.
        if raft.with_metrics(|metrics| metrics.running_state.is_err()) {
            return Ok(());
        }

        let to_error = |error: &dyn std::fmt::Display| group_error(&name(group), &error);
        if raft.is_initialized().await.map_err(|error| to_error(&error))? {
            if self.is_sole_voter(group) {
                raft.trigger().elect(false).await.map_err(|error| to_error(&error))?;
            }
        } else if bootstrap {
            let members = BTreeMap::from([(self.node_id, Arc::new(self.info.clone()))]);
            raft.initialize(members).await.map_err(|error| to_error(&error))?;
        }
        Ok(())
    }

    /// Deletes a group's snapshots if the group has no local log. Such snapshots remain if the node
    /// crashed while it was joining the group. Raft would resume from them with an outdated
    /// membership.
    async fn clear_orphans(&self, group: GroupId) -> io::Result<()> {
        let log = self.store.log(group).map_err(io::Error::other)?;
        if LogStore::new(log).last()?.is_some() {
            return Ok(());
        }

        let snapshots = self.store.snapshots(group);
        blocking(move || snapshots.clear().map_err(io::Error::other)).await?
    }

    async fn start_instance(
        &self,
        group: GroupId,
        alive_guard: AliveGuard,
    ) -> Result<GroupRaft, StartError> {
        let to_error = |error: &dyn std::fmt::Display| group_error(&name(group), &error);
        let log = self.store.log(group).map_err(|error| to_error(&error))?;
        let election_hold = ElectionHold::default();
        let log_store = LogStore::new(log.clone()).with_election_hold(election_hold.clone());

        self.repair_snapshot(group, &log_store, &log).await.map_err(|error| to_error(&error))?;

        let vote = log_store.vote().map_err(|error| to_error(&error))?;
        let shards = self.shard_group(group);
        let state = if let Some(shards) = shards {
            let committed = log.committed().map(|(index, _)| index);
            let replay_end = committed.min(log.last_index()).unwrap_or_default();
            shards.replay_end.store(replay_end, Ordering::Release);
            self.forget_caught_up_index();

            let to_sequencer = ToSequencer {
                node_id: self.node_id,
                mailbox: shards.mailbox.clone(),
                inherited_term: vote.map_or(0, |vote| vote.leader_id.term),
                growth: shards.growth.clone(),
                sites: shards.sites.clone(),
                memory: shards.memory.clone(),
            };
            Machine::Sales(to_sequencer)
        } else {
            Machine::Meta(Box::new(MetaMachine::new(self.meta_state.clone())))
        };

        let machine = StateMachine {
            state,
            log,
            snapshots: self.store.snapshots(group),
            executor: self.shards.threads.snapshots.clone(),
            applied: None,
            membership: StoredMembership::default(),
            alive_guard,
        };

        let network = Network {
            group,
            peers: self.peers.clone(),
            sites: shards.map(|shards| shards.sites.clone()),
            election_hold: election_hold.clone(),
            vote_guard: self.vote_guard(group).clone(),
        };

        let config = self.config.clone();
        #[cfg(test)]
        validit::enable();
        let raft = Raft::new(self.node_id, config, network, log_store, machine)
            .await
            .map_err(|error| to_error(&error))?;
        let raft = GroupRaft::new(raft, election_hold);

        // Wait until Raft has published its membership. The result can be ignored: if Raft cannot
        // read the log, its metrics report the error.
        let _ = raft.is_initialized().await;
        self.set_raft(group, Some(raft.clone()));
        Ok(raft)
    }

    /// Ensures that an intact snapshot covers all entries that Raft has purged.
    async fn repair_snapshot(
        &self,
        group: GroupId,
        log_store: &LogStore,
        log: &GroupLog,
    ) -> io::Result<()> {
        let Some(floor) = log_store.floor()? else {
            return Ok(());
        };

        let log = log.clone();
        let snapshots = self.store.snapshots(group);
        let executor = self.shards.threads.snapshots.clone();
        blocking(move || snapshot::repair(&log, &snapshots, floor, executor)).await?
    }

    /// Stops a group; its data stays.
    async fn stop_one(&self, group: GroupId, lifecycle: &mut Lifecycle) {
        let Some(raft) = self.raft(group) else {
            return;
        };

        // Remove the shared handle before stopping the instance. Otherwise a caller could find the
        // stopped instance, and would treat that as a fault.
        self.set_raft(group, None);
        // This fails only if Raft has already stopped because of a fault.
        let _ = raft.shutdown().await;

        if let Some(end) = lifecycle.ends.remove(&group) {
            let _ = end.await;
        }
        if let Some(shards) = self.shard_group(group) {
            shards.sites.reset();
        }
    }

    /// Whether this node once had a longer log than an election candidate. If so, this node must
    /// not vote for the candidate. `candidate` is the id of the candidate's last entry.
    ///
    /// Older versions deleted a group's log when the node left the group, and kept only the last
    /// log id (the tombstone). The node had acknowledged the deleted entries, so a candidate must
    /// still have them.
    pub fn had_longer_log(&self, group: GroupId, candidate: Option<LogId>) -> io::Result<bool> {
        let log = self.store.log(group).map_err(io::Error::other)?;
        Ok(LogStore::new(log).tombstone()? > candidate)
    }

    /// Stops every group. None starts again until [`Groups::reopen`].
    pub async fn stop_all(&self) {
        let mut lifecycle = self.lifecycle.lock().await;
        lifecycle.is_open = false;
        for group in GROUPS {
            self.stop_one(group, &mut lifecycle).await;
        }
    }

    /// Whether a disaster recovery has stopped the groups, or is stopping or restarting them now.
    pub fn is_in_recovery(&self) -> bool {
        !self.recovery_fence.try_read().is_ok_and(|fence| fence.is_none())
    }

    /// Lets groups start again.
    pub async fn reopen(&self) {
        self.lifecycle.lock().await.is_open = true;
    }
}

pub fn group_error(group: &str, why: &dyn std::fmt::Display) -> StartError {
    StartError::Group { group: group.to_owned(), why: why.to_string() }
}

#[cfg(test)]
mod tests;
