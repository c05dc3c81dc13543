//! How a node comes up: the store is opened, the actor begins its task, and every group that
//! has data here begins or goes on.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use openraft::async_runtime::watch::{WatchReceiver, WatchSender};
use openraft::{Config, SnapshotPolicy, StepDownPolicy};
use qiang_engine::routing::SHARDS;
use qiang_engine::{ShardId, codec};
use qiang_storage::{Identity, Store, new_node_id, node_number};
use serde::de::DeserializeOwned;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

use crate::across_nodes::backfill::run_backfill;
use crate::answers::{Answers, INCOMING};
use crate::cluster::document::Cluster;
use crate::cluster::state::MetaState;
use crate::commands::actor_task::{ActorContext, ActorTask, run_actor_task, run_clockwork};
use crate::commands::board::Board;
use crate::commands::early_refusal::EarlyRefusals;
use crate::commands::router::Router;
use crate::control::beats::{CLOCKS_PROTOCOL, run_beats};
use crate::control::reconcile::run_reconciler;
use crate::control::recover::second_life::run_search;
use crate::group::agreed_time::AgreedTime;
use crate::group::deleted_flows::DeletedFlows;
use crate::group::flow_reader::FlowReader;
use crate::group::groups::{Groups, group_error};
use crate::group::keeper::run_keeper;
use crate::group::liveness::Lease;
use crate::group::old_logs::{self, OldPart};
use crate::group::shard_group::ShardGroup;
use crate::group::steady_time::Timekeeper;
use crate::log::group_id::{GROUPS, META_GROUP, SALES, name};
use crate::mailbox::Mailbox;
use crate::node::messages::Introduction;
use crate::node::{Inner, Node};
use crate::options::{Begin, NodeOptions, Policy, PolicyCell, StartError, World};
use crate::peer::rpc::{self, Kind};
use crate::peer::{
    Credentials, Handler, Identified, Peers, Stream, protocol_of, serve, tell_dropped,
};
use crate::world::{blocking, random_u64, spawn, watch};

/// Entries in one replication message at most.
const PAYLOAD_ENTRIES_MAX: u64 = 1024;

/// How long a node that joins waits for the node it asks.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Connections of peers at a time: four lanes of every other node, and
/// room for those that reconnect.
const PEER_CONNECTIONS_MAX: usize = 1024;

/// The pause after a connection that could not be accepted: there may be too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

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

    /// The number for a node that was given none: that of its data directory; without one, the one
    /// that the cluster which it joins chooses; otherwise that of `options`.
    pub async fn find_number(options: &NodeOptions, world: &World) -> Result<u64, StartError> {
        match (Identity::read(&options.data_dir)?, &options.begin) {
            (Some(known), _) => Ok(node_number(known.node_id)),
            (None, Begin::Join(address)) => {
                let question = codec::encode(&options.info.peer_address);
                let asked = ask_as_stranger(options, world, address, Kind::Number, &question);
                match asked.await {
                    // An older program hangs up on a question that it does not know.
                    Err(StartError::Join { address, source })
                        if source.kind() == io::ErrorKind::UnexpectedEof =>
                    {
                        let source =
                            io::Error::other("it may be too old to give numbers: give --node-id");
                        Err(StartError::Join { address, source })
                    }
                    answered => Ok(answered?.1),
                }
            }
            (None, Begin::Bootstrap | Begin::Existing) => Ok(options.node_id),
        }
    }

    /// Answers peers that connect to `listener` until the node stops.
    pub fn serve_peers(&self, listener: TcpListener) {
        let node = self.clone();
        let places = Arc::new(Semaphore::new(PEER_CONNECTIONS_MAX));
        self.add_task(spawn(async move {
            let answers = node.peer_answers();
            loop {
                let Ok(place) = places.clone().acquire_owned().await else {
                    return;
                };
                match listener.accept().await {
                    Ok((stream, _)) => {
                        if let Err(error) = stream.set_nodelay(true) {
                            tracing::debug!(%error, "a peer's connection ended");
                            continue;
                        }
                        let (node, answers) = (node.clone(), answers.clone());
                        spawn(async move {
                            match node.secured(stream).await {
                                Ok(stream) => node.serve_peer(stream, answers).await,
                                Err(error) => tell_dropped(&error),
                            }
                            drop(place);
                        });
                    }
                    Err(error) => {
                        tracing::warn!(%error, "a peer's connection was not accepted");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                }
            }
        }));
    }

    /// A connection with what stands in front of it.
    async fn secured(&self, stream: TcpStream) -> io::Result<Box<dyn Stream>> {
        match &self.inner.tls {
            Some(tls) => tls.accept(stream).await,
            None => Ok(Box::new(stream)),
        }
    }

    /// What answers this node's peers.
    pub fn peer_answers(&self) -> Arc<dyn Handler> {
        Arc::new(Answers::new(self.clone()))
    }

    /// Answers the peer behind one connection until it ends or the node stops.
    pub fn serve_peer(
        &self,
        stream: Box<dyn Stream>,
        answers: Arc<dyn Handler>,
    ) -> impl Future<Output = ()> + Send + use<> {
        let credentials = self.inner.groups.peers.credentials().clone();
        let mut stopped = self.inner.stopped.subscribe();
        async move {
            tokio::select! {
                biased;
                () = serve(stream, credentials, answers) => {}
                // Whether told or because nobody is left to tell.
                _ = stopped.wait_until(|stopped| *stopped) => {}
            }
        }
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

/// Opens the store: of the cluster that the directory belongs to, a new one, or the one to join.
async fn open_store(options: &NodeOptions, world: &World) -> Result<Store, StartError> {
    if let Some(store) = &world.store {
        return Ok(store.clone());
    }
    let known = Identity::read(&options.data_dir)?;
    if known.as_ref().is_some_and(|known| known.logs > 1) {
        let dir = options.data_dir.clone();
        let checked = blocking(move || old_logs::check(&dir)).await;
        checked.map_err(|source| StartError::System {
            doing: "read the data directory",
            source,
        })??;
    }
    let identity = match (known, &options.begin) {
        (Some(known), _) if node_number(known.node_id) == options.node_id => known,
        // Refused, unless the number is one that is its own id.
        (Some(known), _) => Identity {
            node_id: options.node_id,
            ..known
        },
        (None, Begin::Bootstrap) => {
            let cluster_id = format!("{:016x}", random_u64());
            Identity::new(cluster_id, options.node_id, 1)
        }
        (None, Begin::Join(address)) => join(options, world, address).await?,
        (None, Begin::Existing) => {
            return Err(StartError::NotBootstrapped {
                dir: options.data_dir.clone(),
            });
        }
    };
    let (dir, storage) = (options.data_dir.clone(), options.storage.clone());
    let open = move || {
        // What a process that was killed had received in part goes.
        let clear = |_: &Store| drop(std::fs::remove_dir_all(dir.join(INCOMING)));
        Store::open(&dir, &identity, &storage).inspect(clear)
    };
    let opened = blocking(open).await;
    let panicked = |source| StartError::System {
        doing: "open the store",
        source,
    };
    let store = opened.map_err(panicked)??;
    check_id(&store)?;
    Ok(store)
}

/// Refuses a directory to join with that is empty and has the node's bare number as its id: that of
/// a voter may have been lost before ids were made, and the others would take this for it.
fn check_id(store: &Store) -> Result<(), StartError> {
    let identity = store.identity();
    let node_id = identity.node_id;
    if !identity.joined || identity.has_history || node_number(node_id) != node_id {
        return Ok(());
    }
    let held = store.groups();
    if held
        .map_err(|error| group_error("of this node", &error))?
        .is_empty()
    {
        let dir = store.dir().to_owned();
        return Err(StartError::OldAndEmpty { dir, node_id });
    }
    Ok(())
}

/// Joins the logs of a cluster that had several, or expects what others have of them.
async fn bring_over(store: &Store) -> Result<(), StartError> {
    let store = store.clone();
    let joined = blocking(move || {
        old_logs::join(&store)?;
        old_logs::expect_old_flows(&store).map_err(io::Error::other)
    });
    let joined = joined.await.and_then(|joined| joined);
    joined.map_err(|error| StartError::Logs(error.to_string()))
}

/// What this node's disk knows of the cluster, as long as the node is where the cluster knows it.
async fn known_state(store: &Store, options: &NodeOptions) -> Result<MetaState, StartError> {
    let known = MetaState::in_store(store).await;
    let known = known.map_err(|error| group_error(&name(META_GROUP), &error))?;
    let spoken = known.protocol.max(protocol_of(store));
    let newest = *options.protocols.end();
    if spoken > newest {
        return Err(StartError::OlderProgram { spoken, newest });
    }
    let nodes = &known.cluster.nodes;
    let own = nodes.get(&store.identity().node_id);
    match own.map(|member| &member.info.dc) {
        Some(dc) if *dc != options.info.dc && nodes.len() > 1 => Err(StartError::OtherDc {
            node_id: options.node_id,
            known: dc.clone(),
            given: options.info.dc.clone(),
        }),
        _ => Ok(known),
    }
}

/// Asks the node at `address` something before this one has a part in its cluster.
async fn ask_as_stranger<T: DeserializeOwned>(
    options: &NodeOptions,
    world: &World,
    address: &str,
    kind: Kind,
    question: &[u8],
) -> Result<(Identified, T), StartError> {
    // An id that nobody has: one that was removed would not be let in.
    let unknown = new_node_id(0, random_u64()).expect("0 is a small number");
    let credentials = Credentials::new("", 0, unknown);
    credentials.set_protocols(options.protocols.clone());
    let stranger = Peers::new(credentials, world.dial.clone());
    let wrong = |source: io::Error| StartError::Join {
        address: address.to_owned(),
        source,
    };
    let asked = stranger.ask_stranger(address, kind as u8, question, JOIN_TIMEOUT);
    let (who, answer) = asked.await.map_err(wrong)?;
    let answer = rpc::answer(Ok(answer)).map_err(|error| wrong(io::Error::other(error)))?;
    Ok((who, answer))
}

/// Asks the node at `address` which cluster it belongs to.
async fn join(options: &NodeOptions, world: &World, address: &str) -> Result<Identity, StartError> {
    let node_id = new_node_id(options.node_id, random_u64());
    let node_id = node_id.ok_or(StartError::NumberTooGreat(options.node_id))?;
    let asked = ask_as_stranger(options, world, address, Kind::Introduce, &[]);
    let (who, introduction): (_, Introduction) = asked.await?;
    if node_number(introduction.node_id) == options.node_id {
        return Err(StartError::SameNode {
            address: address.to_owned(),
            node_id: options.node_id,
        });
    }
    tracing::info!(
        cluster = who.cluster_id,
        node = node_number(who.node_id),
        address,
        "joining a cluster"
    );
    Ok(Identity {
        cluster_id: who.cluster_id,
        node_id,
        incarnation: who.incarnation,
        history: introduction.history,
        outlived_by: None,
        logs: 1,
        old_logs: introduction.old_logs,
        joined: true,
        has_history: false,
    })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_directory_without_an_id_of_its_own_takes_no_part() {
        let check = |node_id, joined| {
            let dir = tempfile::tempdir().expect("a directory");
            let identity = Identity {
                joined,
                ..Identity::new("tested", node_id, 1)
            };
            let options = qiang_storage::Options {
                wal_warm_bytes: 0,
                ..qiang_storage::Options::default()
            };
            let store = Store::open(dir.path(), &identity, &options).expect("a store");
            check_id(&store)
        };
        let refused = check(3, true).expect_err("the others may know another node 3");
        assert!(refused.to_string().contains("for node 3"), "{refused}");
        let made = new_node_id(3, 7).expect("a small number");
        assert!(check(made, true).is_ok());
        assert!(check(1, false).is_ok(), "it founds its cluster");
    }
}
