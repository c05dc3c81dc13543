//! How a node comes up: the store is opened, the actor begins its task, and every group that
//! has data here begins or goes on.
//!
//! `store` opens the data directory, `join` asks a cluster what a new node must know of it, and
//! `listener` takes the connections of peers.

mod join;
mod listener;
mod store;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use openraft::async_runtime::watch::WatchSender;
use openraft::{Config, SnapshotPolicy, StepDownPolicy};
use qiang_engine::ShardId;
use qiang_engine::routing::SHARDS;
use tokio::task::JoinHandle;

use self::store::{bring_over, known_state, open_store};
use crate::across_nodes::backfill::run_backfill;
use crate::clock::agreed_time::AgreedTime;
use crate::clock::steady_time::Timekeeper;
use crate::cluster::document::Cluster;
use crate::commands::actor_task::{ActorContext, ActorTask, run_actor_task, run_clockwork};
use crate::commands::board::Board;
use crate::commands::early_refusal::EarlyRefusals;
use crate::commands::router::Router;
use crate::control::beats::{CLOCKS_PROTOCOL, run_beats};
use crate::control::reconcile::run_reconciler;
use crate::control::recover::second_life::run_search;
use crate::flows::keeper::run_keeper;
use crate::flows::reader::FlowReader;
use crate::group::deleted_flows::DeletedFlows;
use crate::group::groups::{Groups, group_error};
use crate::group::shard_group::ShardGroup;
use crate::lease::liveness::Lease;
use crate::legacy::old_logs::OldPart;
use crate::log::group_id::{GROUPS, SALES, name};
use crate::mailbox::Mailbox;
use crate::node::{Inner, Node};
use crate::options::{Begin, NodeOptions, Policy, PolicyCell, StartError, World};
use crate::peer::{Credentials, Peers};
use crate::world::{blocking, spawn, watch};

/// Entries in one replication message at most.
const PAYLOAD_ENTRIES_MAX: u64 = 1024;

impl Node {
    /// Opens the data directory and starts every group that has data in it. Returns when they run;
    /// they decide as soon as each has a leader.
    pub async fn start(
        options: NodeOptions,
        policy: Policy,
        world: World,
    ) -> Result<Self, StartError> {
        let store = open_store(&options, &world).await?;
        bring_over(&store).await?;
        let known = known_state(&store, &options).await?;
        let policy = PolicyCell::new(policy);
        let board = Board::default();
        let lease = Lease::of(options.timing);
        let clock = AgreedTime::new(store.identity().node_id, world.clock);
        let timekeeper = Timekeeper::new(store.dir(), clock.now());
        let around = ActorContext {
            board: board.clone(),
            policy: policy.clone(),
            lease: lease.clone(),
            clock: clock.clone(),
            waits_for_clocks: known.protocol >= CLOCKS_PROTOCOL,
            steady_time: timekeeper.time(),
        };
        let stop = Arc::new(AtomicBool::new(false));
        let (shards, actor) = start_actor(&around, &stop);
        *shards.deleted() = DeletedFlows::load(&store);
        let credentials = Credentials::of(&store);
        credentials.set_protocols(options.protocols.clone());
        let Cluster { nodes, removed, .. } = &*known.cluster;
        credentials.set_known(nodes.keys().chain(removed).copied().collect());
        let groups = Arc::new(Groups::new(
            store.identity().node_id,
            options.info.clone(),
            store.clone(),
            Peers::new(credentials, world.dial.clone()),
            shards,
            Arc::new(raft_config(&options)),
            lease.clone(),
        ));
        let begun = async {
            // Who did not join was told to found the cluster when the directory was made.
            let is_told = options.begin == Begin::Bootstrap || world.store.is_none();
            start_groups(&groups, is_told).await?;
            let readers = (0..SHARDS).map(|shard| reader(&groups, ShardId(shard)));
            readers.collect::<Result<Vec<_>, _>>()
        };
        let flows = match begun.await {
            Ok(flows) => flows,
            Err(error) => {
                groups.stop_all().await;
                stop_actor(&stop, &groups.shards, actor).await;
                return Err(error);
            }
        };
        let keeper = run_keeper(
            groups.clone(),
            options.snapshot_entries,
            policy.clone(),
            clock.clone(),
            timekeeper,
        );
        let tasks = vec![spawn(keeper)];
        let early = EarlyRefusals {
            board: board.clone(),
            policy: policy.clone(),
            clock: clock.clone(),
            lease,
        };
        let inner = Inner {
            router: Arc::new(Router::new(groups.clone(), early)),
            started_at: clock.now(),
            clock,
            tls: world.tls,
            options,
            groups,
            flows,
            board,
            policy,
            timeline: std::sync::OnceLock::new(),
            changing: Mutex::default(),
            newcomers: Mutex::default(),
            draining: AtomicBool::new(false),
            second_life: Mutex::default(),
            stop,
            stopped: watch::Sender::new(false),
            actor: Mutex::new(Some(actor)),
            tasks: Mutex::new(tasks),
        };
        let node = Node {
            inner: Arc::new(inner),
        };
        node.learn(&node.meta_state().borrow());
        node.add_task(spawn(run_reconciler(node.clone())));
        node.add_task(spawn(run_beats(node.clone())));
        node.add_task(spawn(run_backfill(node.clone())));
        node.add_task(spawn(run_search(node.clone())));
        Ok(node)
    }

    /// Stops every group and actor, then closes the store. Whoever still waits is answered.
    pub async fn stop(&self) {
        for task in std::mem::take(
            &mut *self
                .inner
                .tasks
                .lock()
                .unwrap_or_else(PoisonError::into_inner),
        ) {
            task.abort();
        }
        self.inner
            .stopped
            .send_if_modified(|stopped| !std::mem::replace(stopped, true));
        self.inner.groups.stop_all().await;
        self.inner.groups.peers.close();
        let actor = self.inner.actor.lock();
        let actor = actor.unwrap_or_else(PoisonError::into_inner).take();
        let groups = &self.inner.groups;
        if let Some(actor) = actor {
            stop_actor(&self.inner.stop, &groups.shards, actor).await;
        }
        let store = groups.store.clone();
        if let Err(error) = blocking(move || store.close()).await {
            tracing::error!(%error, "closing the store panicked");
        }
    }
}

/// Starts the groups that are here. Where none was ever begun for good and this node is to found
/// the cluster, it begins all of them; nobody is served before that is written down, so a founding
/// that was interrupted goes on where it was.
async fn start_groups(groups: &Arc<Groups>, may_found: bool) -> Result<(), StartError> {
    groups.check_present()?;
    let identity = groups.store.identity();
    let founds = may_found && !identity.joined && !identity.has_history;
    let mut present = groups.held()?;
    if founds && present.is_empty() {
        // A new cluster has no older node. So nothing is left to write down once it serves.
        let credentials = groups.peers.credentials();
        let spoken = credentials.speak(credentials.newest_protocol()).await;
        let doing = "write down the format of the data directory";
        spoken.map_err(|source| StartError::System { doing, source })?;
    }
    if founds {
        present = GROUPS.into();
    }
    for group in &present {
        groups.start(*group).await?;
    }
    for group in &present {
        groups.lead_alone(*group, founds).await?;
    }
    if !present.is_empty() {
        groups.remember_history().await?;
    }
    Ok(())
}

fn reader(groups: &Groups, shard: ShardId) -> Result<FlowReader, StartError> {
    let wrong = |error: &dyn std::fmt::Display| group_error(&name(SALES), &error);
    let log = groups.store.log(SALES).map_err(|error| wrong(&error))?;
    let old = OldPart::of(&groups.store, shard).map_err(|error| wrong(&error))?;
    Ok(FlowReader {
        group: groups.shards.clone(),
        shard,
        log,
        old,
    })
}

fn raft_config(options: &NodeOptions) -> Config {
    let timing = options.timing;
    let (min, max) = (timing.election_ms_min, timing.election_ms_max());
    Config {
        cluster_name: "qiang".to_owned(),
        heartbeat_interval: timing.heartbeat_ms(),
        election_timeout_min: min,
        election_timeout_max: max,
        max_payload_entries: PAYLOAD_ENTRIES_MAX,
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: options.entries_kept,
        enable_pre_vote: Some(true),
        // A leader that no quorum answers is silent and speaks by turns: those that still hear it
        // would trust it for ever, and nobody else could be elected.
        quorum_loss_probe_interval: Some(2 * (min + max)),
        // Leaders are handed over by this crate alone, with their actors standing still: an
        // election that passes over the lease must not find one that still decides.
        removed_leader_step_down: StepDownPolicy::Never,
        // A restored leader reuses its term and can overwrite what others committed without it.
        enable_leader_restore: Some(false),
        // A follower on an older copy of its directory votes all the same. Left behind, it would
        // look well and make no quorum.
        allow_log_reversion: Some(true),
        ..Config::default()
    }
}

/// Starts the actor of all shards in a task of its own, and starts the
/// clockwork that has it look around.
fn start_actor(around: &ActorContext, stop: &Arc<AtomicBool>) -> (Arc<ShardGroup>, JoinHandle<()>) {
    let group = Arc::new(ShardGroup::new(Mailbox::new()));
    let actor = ActorTask::new(group.clone(), around.clone());
    let task = spawn(run_actor_task(actor, stop.clone()));
    spawn(run_clockwork(group.clone(), stop.clone()));
    (group, task)
}

/// Has the actor answer whoever waits, and waits for its end.
async fn stop_actor(stop: &AtomicBool, group: &ShardGroup, task: JoinHandle<()>) {
    stop.store(true, Ordering::Release);
    group.mailbox.wake();
    if let Err(error) = task.await {
        tracing::error!(%error, "the actor did not end as it should");
    }
}
