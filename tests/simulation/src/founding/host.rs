//! A simulated machine that finds its cluster through `--peers` and `--expect`.
//!
//! Invariant: every identity that discovery returns is checked against the run's first cluster id.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use qiang_node::service::initial_policy;
use qiang_raft::backup::{RestoreOptions, RestorePurpose, inspect, new_cluster_id};
use qiang_raft::peer::PROTOCOLS;
use qiang_raft::runtime::{Clock, Random, SimProcess};
use qiang_raft::{
    DiscoveryOptions, Environment, Node, NodeInfo, NodeOptions, StartMode, Timing, WaitingNode,
};
use qiang_storage::{Identity, SimulatedDisk, Store, node_number};
use rand::RngExt;
use tokio::time::sleep;

use crate::environment::binaries::Release;
use crate::environment::machine::{Process, restore_into, run_disk, storage};
use crate::environment::net::Net;
use crate::trace::Trace;

/// The longest pause between the end of discovery and the creation of the store, in milliseconds.
const START_DELAY_MS_MAX: u64 = 30;

/// What all hosts of a run share.
pub struct Site {
    pub net: Net,
    pub trace: Trace,
    pub clock: Clock,
    pub home: PathBuf,
    pub discovery: DiscoveryOptions,
    /// The first cluster that any host has become part of.
    pub cluster_id: OnceLock<String>,
}

/// The settings in which hosts can differ.
#[derive(Debug, Clone)]
pub struct HostSettings {
    pub dc: &'static str,
    pub name: String,
    /// `--node-id`.
    pub node_number: Option<u64>,
    /// Its `--peers`, if they differ from the site's. It may then join any cluster.
    pub peers: Option<Vec<String>>,
    /// Its clock, if that differs from the site's.
    pub clock: Option<Clock>,
    /// The protocols of its binary.
    pub protocols: RangeInclusive<u16>,
}

impl HostSettings {
    /// The settings of a regular host with this number in the network.
    pub fn of(number: u64) -> Self {
        HostSettings {
            dc: if number.is_multiple_of(2) { "b" } else { "a" },
            name: format!("host-{number}"),
            node_number: None,
            peers: None,
            clock: None,
            protocols: PROTOCOLS,
        }
    }

    fn info(&self, net: &Net, number: u64) -> NodeInfo {
        NodeInfo {
            peer_address: net.current_address(number),
            http_address: format!("node-{number}:7400"),
            dc: self.dc.to_owned(),
            name: self.name.clone(),
        }
    }
}

/// A machine whose volume and address can change.
pub struct Host {
    /// Its number in the network, which is not its node number.
    pub number: u64,
    pub settings: HostSettings,
    site: Arc<Site>,
    /// How many volumes it has lost.
    volume: u32,
    disk: SimulatedDisk,
    life: Option<SimProcess>,
    stage: Arc<Mutex<HostStage>>,
    is_destroyed: bool,
}

/// How far a host's process has come.
#[derive(Clone, Default)]
enum HostStage {
    #[default]
    Starting,
    Waiting(WaitingNode),
    Running(Process),
}

impl Host {
    pub fn new(number: u64, site: &Arc<Site>) -> Self {
        Host::with(number, site, HostSettings::of(number))
    }

    pub fn with(number: u64, site: &Arc<Site>, settings: HostSettings) -> Self {
        Host {
            number,
            settings,
            site: site.clone(),
            volume: 0,
            disk: SimulatedDisk::new(),
            life: None,
            stage: Arc::default(),
            is_destroyed: false,
        }
    }

    fn dir(&self) -> PathBuf {
        self.site.home.join(format!("{}-{}-{}", self.settings.name, self.number, self.volume))
    }

    /// Restores a backup onto its empty volume, as node 1 of a new cluster.
    pub fn restore(&self, backup: &Path) -> Result<(), String> {
        let options = RestoreOptions {
            data_dir: self.dir(),
            node_id: 1,
            info: self.settings.info(&self.site.net, self.number),
            storage: storage(),
            purpose: RestorePurpose::Replacement,
        };
        let contents = inspect(backup).map_err(|error| error.to_string())?;
        let cluster_id = new_cluster_id(&contents.header.cluster_id, &contents.meta, &options);
        let identity = Identity::new(cluster_id, options.node_id, 1);
        let store = Store::open_simulated(&options.data_dir, &self.disk, &identity, &storage());
        let store = store.map_err(|error| error.to_string())?;
        restore_into(store, backup, &options).map_err(|error| error.to_string())
    }

    /// The content of its file `founding`, which changes with every step of Paxos.
    pub fn founding_file(&self) -> Vec<u8> {
        std::fs::read(self.dir().join("founding")).unwrap_or_default()
    }

    /// Its node, if that has started.
    pub fn process(&self) -> Option<Process> {
        match &*lock(&self.stage) {
            HostStage::Running(process) => Some(process.clone()),
            _ => None,
        }
    }

    /// Why it has no node yet, for error messages.
    pub fn status(&self) -> String {
        match &*lock(&self.stage) {
            HostStage::Waiting(node) => node.status(),
            _ => "it is starting".to_owned(),
        }
    }

    /// Starts a process, unless one is running or the host is destroyed.
    pub fn start(&mut self) {
        if self.life.is_some() || self.is_destroyed {
            return;
        }
        self.site.trace.note(format_args!("{} starts", self.number));
        let life = self.life.insert(SimProcess::default()).clone();
        let process = HostProcess {
            number: self.number,
            settings: self.settings.clone(),
            site: self.site.clone(),
            dir: self.dir(),
            disk: self.disk.clone(),
            life: life.clone(),
            stage: self.stage.clone(),
        };
        life.spawn(async move {
            if let Err(why) = process.run().await {
                let number = process.number;
                process.site.trace.violate(format_args!("{number} cannot start: {why}"));
            }
        });
    }

    /// Simulates a power failure. The next start must not be in the same instant, because the
    /// directory stays locked until the tasks have been dropped.
    pub fn crash(&mut self) {
        let Some(life) = self.life.take() else { return };
        self.site.trace.note(format_args!("{} crashes", self.number));
        self.site.net.stop_listening(self.number);
        life.kill();
        self.stage = Arc::default();
        self.disk.crash(|unsynced| Random.random_range(0..=unsynced));
    }

    /// Crashes the host for good.
    pub fn destroy(&mut self) {
        self.crash();
        self.is_destroyed = true;
    }

    /// Crashes the host and gives it an empty volume.
    pub fn lose_volume(&mut self) {
        self.crash();
        self.site.trace.note(format_args!("{} loses its volume", self.number));
        self.volume += 1;
        self.disk = SimulatedDisk::new();
    }
}

/// One process of a host. It does what `qiang serve` does.
struct HostProcess {
    number: u64,
    settings: HostSettings,
    site: Arc<Site>,
    dir: PathBuf,
    disk: SimulatedDisk,
    life: SimProcess,
    stage: Arc<Mutex<HostStage>>,
}

impl HostProcess {
    async fn run(&self) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let (mut options, net) = (self.options(), &self.site.net);
        let mut environment = Environment {
            dial: net.dialer(self.number, Release::supporting(&options.protocols)),
            clock: self.settings.clock.as_ref().unwrap_or(&self.site.clock).clone(),
            tls: None,
            store: None,
        };

        let identity = if let Some(identity) = Identity::read(&self.dir)? {
            identity
        } else {
            let waiting =
                WaitingNode::open(&options, self.settings.node_number, &environment).await?;
            net.listen_waiting(self.number, self.life.clone(), waiting.clone());
            *lock(&self.stage) = HostStage::Waiting(waiting.clone());
            let identity = waiting.wait().await;
            net.stop_listening(self.number);

            if self.settings.peers.is_none() {
                self.check_one_cluster(&identity);
            }
            sleep(Duration::from_millis(Random.random_range(0..START_DELAY_MS_MAX))).await;
            identity
        };

        let store = Store::open_simulated(&self.dir, &self.disk, &identity, &storage())?;
        self.life.spawn(run_disk(store.clone(), Arc::default()));
        // The disk must be waiting for work before the first write.
        sleep(Duration::from_millis(1)).await;

        environment.store = Some(store);
        options.node_id = node_number(identity.node_id);
        let node = Node::start(options, initial_policy(), environment).await?;
        net.listen(self.number, self.life.clone(), node.clone());
        *lock(&self.stage) = HostStage::Running(Process::serve(self.life.clone(), node));
        Ok(())
    }

    /// The invariant of founding.
    fn check_one_cluster(&self, identity: &Identity) {
        let (host, cluster, trace) = (self.number, &identity.cluster_id, &self.site.trace);
        let node = node_number(identity.node_id);
        trace.note(format_args!("{host} is node {node} of cluster {cluster}"));
        let first = self.site.cluster_id.get_or_init(|| cluster.clone());
        if first != cluster {
            trace.violate(format_args!("two clusters were founded: {first} and {cluster}"));
        }
    }

    fn options(&self) -> NodeOptions {
        let mut discovery = self.site.discovery.clone();
        if let Some(peers) = &self.settings.peers {
            discovery.peers.clone_from(peers);
        }
        NodeOptions {
            node_id: 1,
            info: self.settings.info(&self.site.net, self.number),
            data_dir: self.dir.clone(),
            start_mode: StartMode::Existing,
            discovery,
            snapshot_entries: 1_000,
            entries_kept: 100,
            shard_threads: 1,
            timing: Timing::default(),
            version: "simulated".to_owned(),
            holds_upgrade: false,
            may_migrate: false,
            protocols: self.settings.protocols.clone(),
            storage: storage(),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
