//! Node startup and shutdown. Startup opens the store, spawns the sequencer's task, and starts
//! every group that has local data.
//!
//! `store` opens the data directory, `join` fetches what a new node needs from its cluster, and
//! `listener` accepts peer connections. `second_cluster` stops a node that was bootstrapped by
//! mistake, and `running_twin` a copy of a running node. `first_entry` starts the logs of a cluster
//! that discovery has founded. `migration` moves old data to the current protocol.

mod first_entry;
mod join;
mod listener;
mod migration;
mod running_twin;
mod second_cluster;
mod store;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchSender;
use openraft::{Config, SnapshotPolicy, StepDownPolicy};
use qiang_engine::ShardId;
use qiang_engine::routing::SHARDS;
use qiang_storage::Store;
use tokio::task::JoinHandle;

use self::first_entry::write_first_entries;
use self::migration::migrate_protocol;
use self::running_twin::check_no_twin_runs;
use self::second_cluster::{has_one_node, run_second_cluster_detector};
use self::store::{known_founding, known_state, migrate_old_logs, open_store};
use crate::base::cluster::desired_state::Cluster;
use crate::base::cluster::state::MetaState;
use crate::base::options::{Environment, NodeOptions, Policy, PolicyCell, StartError, StartMode};
use crate::base::peer::{Credentials, Dial, Peers, Tls};
use crate::base::runtime::{Clock, blocking, is_simulated, spawn, watch};
use crate::operation::across_nodes::backfill::Backfill;
use crate::operation::across_nodes::feed::ChangeFeed;
use crate::operation::across_nodes::flows::FlowReads;
use crate::operation::across_nodes::leader_reads::LeaderReads;
use crate::operation::across_nodes::redis_addresses::RedisAddresses;
use crate::operation::across_nodes::stale_reads::ReplicaReads;
use crate::operation::across_nodes::timeline::Timelines;
use crate::operation::control::acknowledged::run_acknowledgement_recorder;
use crate::operation::control::commit_survey::CommitSurvey;
use crate::operation::control::disk_monitor::run_disk_monitor;
use crate::operation::control::{ControlContext, ControlPlane, ControlTasks};
use crate::operation::discovery::{Founding, MemberDiscovery};
use crate::operation::health::run_health_monitor;
use crate::operation::lineage::{Lineage, Observation};
use crate::operation::node::{Node, NodeState};
use crate::operation::status::Reporter;
use crate::operation::status::event_log::EventLog;
use crate::operation::status::replica_comparison::run_replica_comparison;
use crate::operation::status::sites::Confirmation;
use crate::replication::clock::agreed_time::AgreedTime;
use crate::replication::clock::steady_time::SteadyTimeUpdater;
use crate::replication::clock::uptime::{Uptime, UptimeRecord};
use crate::replication::commands::early_response::EarlyResponder;
use crate::replication::commands::read_view::ReadView;
use crate::replication::commands::router::Router;
use crate::replication::commands::sequencer_task::{
    SequencerContext, SequencerTask, run_sequencer_task, run_ticker,
};
use crate::replication::flows::compactor::run_compactor;
use crate::replication::flows::reader::FlowReader;
use crate::replication::group::catch_up::{run_lag_sampler, wait_for_current_config};
use crate::replication::group::deleted_flows::DeletedFlows;
use crate::replication::group::groups::{Groups, group_error};
use crate::replication::group::shard_group::ShardGroup;
use crate::replication::lease::liveness::Lease;
use crate::replication::legacy::old_logs::LegacyShardLog;
use crate::replication::log::group_id::{GROUPS, SALES_GROUP, name};
use crate::replication::mailbox::Mailbox;
use crate::replication::shard_threads::ShardThreads;

/// Maximum entries in one replication message.
const PAYLOAD_ENTRIES_MAX: u64 = 1024;

/// What a node has once its groups run, before the parts that serve requests are built.
struct StartedGroups {
    groups: Arc<Groups>,
    context: SequencerContext,
    lineage: Lineage,
    founding: Option<Founding>,
    /// One reader for each shard.
    flow_readers: Vec<FlowReader>,
    stop: Arc<AtomicBool>,
    sequencer: JoinHandle<()>,
    compactor: JoinHandle<()>,
}

impl Node {
    /// Opens the data directory and starts every group that has data in it. Returns when the groups
    /// are running. Each accepts writes once it has a leader.
    pub fn start(
        options: NodeOptions,
        policy: Policy,
        environment: Environment,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        // A future is compiled in the crate that polls it, with all the tasks that it spawns.
        // Without the box, each caller would compile its own copy of Raft, with its own profile.
        Box::pin(Self::open_and_start(options, policy, environment))
    }

    async fn open_and_start(
        options: NodeOptions,
        policy: Policy,
        environment: Environment,
    ) -> Result<Self, StartError> {
        let store = open_store(&options, &environment).await?;
        migrate_old_logs(&store).await?;
        let meta = known_state(&store, &options).await?;
        check_no_twin_runs(&store, &meta.cluster, &options, &environment).await?;
        let founding = known_founding(&store).await?;
        let now = environment.clock.now();
        migrate_protocol(&store, &meta, founding.as_ref(), &options, now).await?;

        let is_restored = meta.cluster.restored_from.0.is_some();
        let is_new = !store.identity().has_history;
        let has_founded_alone =
            founding.as_ref().is_some_and(|founding| founding.voters.len() == 1)
                || options.start_mode == StartMode::Bootstrap && !store.identity().joined;
        // Any other new node has not seen its cluster serve, and its record would hide an outage.
        let is_first_start = is_new && has_founded_alone && !is_restored;

        let (context, time_updater) =
            sequencer_context(&store, &options, &meta, policy, environment.clock, is_first_start);
        let threads = ShardThreads::start(options.shard_threads).map_err(|source| {
            StartError::System { doing: "start the threads of the shard actors", source }
        })?;
        let stop = Arc::new(AtomicBool::new(false));
        let (shards, sequencer) = start_sequencer(threads, &context, &stop);
        *shards.deleted() = DeletedFlows::load(&store);

        // Opening the lineage withholds the permit to sell, so it must precede the groups' start.
        let on_disk = Observation::on_disk(&store, meta.clone(), context.clock.now());
        let is_founder = founding.is_some() || !store.identity().joined;
        let lineage = Lineage::open(store.dir(), &options, shards.clone(), on_disk, is_founder);

        let groups =
            new_groups(&store, &options, &meta.cluster, &environment.dial, shards, &context.lease);
        // An existing directory was created by joining or by bootstrapping. So an interrupted
        // bootstrap may resume even if this start does not ask for one.
        let may_bootstrap =
            options.start_mode == StartMode::Bootstrap || environment.store.is_none();
        let result = start_groups(&groups, may_bootstrap, founding.as_ref())
            .await
            .and_then(|()| open_flow_readers(&groups));

        let flow_readers = match result {
            Ok(readers) => readers,
            Err(error) => {
                groups.stop_all().await;
                stop_sequencer(&stop, &groups.shards, sequencer).await;
                return Err(error);
            }
        };

        let compactor = spawn(run_compactor(
            groups.clone(),
            options.snapshot_entries,
            context.policy.clone(),
            context.clock.clone(),
            time_updater,
        ));

        let started = StartedGroups {
            groups,
            context,
            lineage,
            founding,
            flow_readers,
            stop,
            sequencer,
            compactor,
        };
        let (node, control_tasks) =
            Node::assemble(started, options, environment.dial, environment.tls);

        if !is_restored && has_founded_alone && has_one_node(&meta.cluster) {
            node.add_task(spawn(run_second_cluster_detector(node.clone(), is_new)));
        }
        node.spawn_tasks(control_tasks);
        Ok(node)
    }

    /// Builds the parts that serve requests. Also returns the control plane's tasks, which do not
    /// run yet.
    fn assemble(
        started: StartedGroups,
        options: NodeOptions,
        dial: Arc<dyn Dial>,
        tls: Option<Tls>,
    ) -> (Self, ControlTasks) {
        let StartedGroups { groups, flow_readers, .. } = started;
        let SequencerContext { read_view, policy, lease, clock, uptime, .. } = started.context;

        let early = EarlyResponder {
            read_view: read_view.clone(),
            policy: policy.clone(),
            clock: clock.clone(),
            lease,
        };
        let router = Arc::new(Router::new(groups.clone(), early));

        let lineage = Arc::new(started.lineage);
        let confirmation = Arc::new(Confirmation::default());
        let any_reader = flow_readers[0].clone();
        let status = Arc::new(Reporter::new(
            groups.clone(),
            clock.clone(),
            lineage.clone(),
            confirmation.clone(),
            any_reader.log.clone(),
            options.version.clone(),
        ));

        let discovery = MemberDiscovery::new(groups.clone(), &options, dial, started.founding);
        let context = ControlContext {
            groups: groups.clone(),
            clock: clock.clone(),
            uptime: uptime.clone(),
            lineage,
            confirmation,
            status: status.clone(),
            discovery: Arc::new(discovery),
        };
        let (control, control_tasks) = ControlPlane::new(context, &options);

        let inner = NodeState {
            flows: FlowReads { groups: groups.clone(), readers: flow_readers },
            feed: ChangeFeed { groups: groups.clone(), reader: any_reader.clone() },
            replica: ReplicaReads {
                groups: groups.clone(),
                read_view: read_view.clone(),
                clock: clock.clone(),
            },
            leader_reads: LeaderReads {
                groups: groups.clone(),
                router: router.clone(),
                read_view: read_view.clone(),
                status: status.clone(),
            },
            timelines: Timelines::new(groups.clone(), any_reader),
            redis_addresses: RedisAddresses::new(groups.clone()),
            tls,
            options,
            clock,
            uptime,
            groups,
            router,
            read_view,
            policy,
            status,
            control,
            second_cluster: watch::Sender::new(None),
            stop: started.stop,
            stopped: watch::Sender::new(false),
            sequencer: Mutex::new(Some(started.sequencer)),
            tasks: Mutex::new(vec![started.compactor]),
        };
        (Node { inner: Arc::new(inner) }, control_tasks)
    }

    /// Spawns the periodic tasks of every node.
    fn spawn_tasks(&self, tasks: ControlTasks) {
        let control = &self.inner.control;
        tasks.reconciler.apply_meta_state(&self.meta_state().borrow());
        self.add_task(spawn(tasks.reconciler.run()));
        self.add_task(spawn(control.heartbeats.clone().run()));
        for group in GROUPS {
            self.add_task(spawn(CommitSurvey::new(self.groups().clone(), group).run()));
        }

        let uptime = self.inner.uptime.clone();
        self.add_task(spawn(uptime.run_saver(self.store().dir().to_owned())));
        self.add_task(spawn(run_lag_sampler(self.groups().clone())));
        self.add_task(spawn(run_health_monitor(self.groups().clone())));
        self.add_task(spawn(wait_for_current_config(self.groups().clone())));
        // A simulated disk has no size.
        if !is_simulated() {
            self.add_task(spawn(run_disk_monitor(self.groups().clone())));
        }

        self.add_task(spawn(self.groups().shards.clone().run_site_gate()));
        self.add_task(spawn(tasks.site_switcher.run()));
        self.add_task(spawn(tasks.divergence_monitor.run()));
        self.add_task(spawn(run_replica_comparison(self.inner.status.clone())));

        let event_log = EventLog {
            status: self.inner.status.clone(),
            uptime: self.inner.uptime.clone(),
            policy: self.inner.policy.clone(),
        };
        self.add_task(spawn(event_log.run()));

        self.add_task(spawn(run_acknowledgement_recorder(self.groups().clone())));
        let groups = self.groups().clone();
        self.add_task(spawn(Backfill { groups }.run()));
        self.add_task(spawn(control.generations.clone().run()));
        self.add_task(spawn(control.discovery.clone().run_address_finder()));
    }

    /// Stops the groups and the sequencer, then closes the store. All waiting callers get a
    /// response.
    pub async fn stop(&self) {
        for task in
            std::mem::take(&mut *self.inner.tasks.lock().unwrap_or_else(PoisonError::into_inner))
        {
            task.abort();
        }
        self.inner.stopped.send_if_modified(|stopped| !std::mem::replace(stopped, true));

        self.inner.groups.stop_all().await;
        self.inner.groups.peers.close();
        self.inner.control.lineage.save(true).await;

        let sequencer = self.inner.sequencer.lock().unwrap_or_else(PoisonError::into_inner).take();
        let groups = &self.inner.groups;
        if let Some(sequencer) = sequencer {
            stop_sequencer(&self.inner.stop, &groups.shards, sequencer).await;
        }

        let store = groups.store.clone();
        if let Err(error) = blocking(move || store.close()).await {
            tracing::error!(%error, "closing the store panicked");
        }
    }
}

/// Creates what the sequencer shares with the rest of the node, and the updater of the clock for
/// retention. If `is_first_start` is set, a missing uptime record starts now.
fn sequencer_context(
    store: &Store,
    options: &NodeOptions,
    meta: &MetaState,
    policy: Policy,
    clock: Clock,
    is_first_start: bool,
) -> (SequencerContext, SteadyTimeUpdater) {
    let policy = PolicyCell::new(policy);
    let read_view = ReadView::default();
    let lease = Lease::of(options.timing);

    let clock = AgreedTime::new(store.identity().node_id, clock);
    let time_updater = SteadyTimeUpdater::new(store.dir(), clock.now());

    let first_record = is_first_start.then(|| UptimeRecord::first(clock.now()));
    let record = UptimeRecord::load(store.dir()).or(first_record);
    let uptime = Uptime::new(record, clock.now(), options.timing);

    let context = SequencerContext {
        read_view,
        policy,
        lease,
        clock,
        // Only a node that knows its cluster has other clocks to wait for.
        waits_for_clocks: meta.protocol > 0,
        steady_time: time_updater.time(),
        uptime,
    };
    (context, time_updater)
}

/// Creates the node's groups and their way to the peers. It starts no group.
fn new_groups(
    store: &Store,
    options: &NodeOptions,
    cluster: &Cluster,
    dial: &Arc<dyn Dial>,
    shards: Arc<ShardGroup>,
    lease: &Lease,
) -> Arc<Groups> {
    let credentials = Credentials::of(store);
    credentials.set_protocols(options.protocols.clone());
    credentials.set_known(cluster.nodes.keys().chain(&cluster.removed).copied().collect());

    Arc::new(Groups::new(
        store.identity().node_id,
        options.info.clone(),
        store.clone(),
        Peers::new(credentials, dial.clone()),
        shards,
        Arc::new(raft_config(options)),
        lease.clone(),
    ))
}

/// Starts the groups that have local data. On the first start of a new cluster, a bootstrapping
/// node or a founder creates all groups. The node is then marked as initialized, and serves no
/// request before that. If the creation is interrupted, the next start resumes it.
async fn start_groups(
    groups: &Arc<Groups>,
    may_bootstrap: bool,
    founding: Option<&Founding>,
) -> Result<(), StartError> {
    groups.check_data_present()?;

    let identity = groups.store.identity();
    let bootstraps = may_bootstrap && !identity.joined && !identity.has_history;
    let founding = if identity.has_history { None } else { founding };
    let is_new_cluster = bootstraps || founding.is_some();
    let mut groups_to_start = groups.stored_groups()?;

    if is_new_cluster && groups_to_start.is_empty() {
        // A new cluster has no nodes of older versions. Record the newest format now, so that the
        // cluster need not upgrade while it serves requests.
        let credentials = groups.peers.credentials();
        let protocol = founding.map_or(credentials.newest_protocol(), |founding| founding.protocol);
        let doing = "record the format of the data directory";
        credentials
            .upgrade_protocol(protocol)
            .await
            .map_err(|source| StartError::System { doing, source })?;
    }

    // Set the protocol before the groups start. The shards may write records as soon as their group
    // runs, for example to expire overdue orders.
    let protocol = groups.peers.credentials().active_protocol();
    groups.shards.upgrade_protocol(protocol);

    if let Some(founding) = founding {
        let doing = "write the first log entries";
        write_first_entries(&groups.store, founding)
            .await
            .map_err(|source| StartError::System { doing, source })?;
    }

    if is_new_cluster {
        groups_to_start = GROUPS.into();
    }
    for group in &groups_to_start {
        groups.start(*group).await?;
    }

    for group in &groups_to_start {
        groups.lead_as_sole_voter(*group, bootstraps).await?;
    }

    if !groups_to_start.is_empty() {
        groups.mark_initialized().await?;
    }
    Ok(())
}

/// One reader for each shard, in order.
fn open_flow_readers(groups: &Groups) -> Result<Vec<FlowReader>, StartError> {
    (0..SHARDS).map(|shard| open_flow_reader(groups, ShardId(shard))).collect()
}

fn open_flow_reader(groups: &Groups, shard: ShardId) -> Result<FlowReader, StartError> {
    let to_error = |error: &dyn std::fmt::Display| group_error(&name(SALES_GROUP), &error);
    let log = groups.store.log(SALES_GROUP).map_err(|error| to_error(&error))?;
    let old = LegacyShardLog::of(&groups.store, shard).map_err(|error| to_error(&error))?;
    Ok(FlowReader { group: groups.shards.clone(), shard, log, old })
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
        // `control::quorum_loss` pauses the heartbeats of a leader without a quorum.
        quorum_loss_probe_interval: None,
        // Only this crate may transfer leadership, because it pauses the sequencer first. A
        // transfer bypasses the lease, so the old leader must have stopped deciding by then.
        removed_leader_step_down: StepDownPolicy::Never,
        // If enabled, a restarted leader would start an election without a pre-vote, which could
        // interrupt its successor.
        enable_leader_restore: Some(false),
        // A follower restored from an older copy has lost entries, and the leader must resend them.
        // Otherwise the follower would vote and look healthy, but never count towards a commit.
        // openraft's warning `follower log is reverted` proves no loss, because a healthy node that
        // catches up also asks for entries again, to compare them with its own.
        allow_log_reversion: Some(true),
        ..Config::default()
    }
}

/// Spawns the sequencer's task, and the ticker that wakes it periodically.
fn start_sequencer(
    threads: ShardThreads,
    context: &SequencerContext,
    stop: &Arc<AtomicBool>,
) -> (Arc<ShardGroup>, JoinHandle<()>) {
    let group = Arc::new(ShardGroup::new(Mailbox::new(), threads));
    let sequencer = SequencerTask::new(group.clone(), context.clone());
    let task = spawn(run_sequencer_task(sequencer, stop.clone()));
    spawn(run_ticker(group.clone(), stop.clone()));
    (group, task)
}

/// Stops the sequencer, which answers all waiting callers, and waits for its task.
async fn stop_sequencer(stop: &AtomicBool, group: &ShardGroup, task: JoinHandle<()>) {
    stop.store(true, Ordering::Release);
    group.mailbox.wake();
    if let Err(error) = task.await {
        tracing::error!(%error, "the sequencer's task did not stop cleanly");
    }
}
