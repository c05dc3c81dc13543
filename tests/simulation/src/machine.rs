//! A simulated machine: a disk and a clock that outlive processes, and the process that runs on it.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use qiang_raft::backup::{RestoreOptions, fill};
use qiang_raft::runtime::{Clock, Random, SimProcess};
use qiang_raft::{Environment, Node, NodeInfo, NodeOptions, StartError, StartMode, Timing};
use qiang_server::service::{Service, policy_of};
use qiang_storage::{DiskImage, Identity, Options, SimulatedDisk, Store, node_number};
use rand::RngExt;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::net::Net;
use crate::programs::{OLDER, check_log};
use crate::retention::Retention;

/// The time at which every run begins.
const BEGAN_AT: qiang_engine::UnixMs = qiang_engine::UnixMs(1_781_740_800_000);

/// How long a request may take on a node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Few, so that snapshots are made, logs purged and followers brought up by snapshots all the time.
const SNAPSHOT_ENTRIES: u64 = 60;
const ENTRIES_KEPT: u64 = 20;

/// Shortest and longest time of a sync, in microseconds.
const SYNC_US: (u64, u64) = (80, 4_000);

/// One of so many syncs is slow, and takes up to so many microseconds.
const SLOW_SYNC_ONE_IN: u32 = 400;
const SLOW_SYNC_US_MAX: u64 = 400_000;

/// How fast the slowest and the fastest machine's own clock runs, in thousandths of true time:
/// 1.35 seconds of the fastest are one of the slowest, and followers trust a leader for 1.5 times
/// as long as it trusts its lease.
pub const SLOWEST: u64 = 850;
pub const FASTEST: u64 = 1_150;

/// The cluster that all machines belong to.
const CLUSTER: &str = "simulated";

/// A machine, named by the id of its node. It has one disk for ever.
pub struct Machine {
    pub id: u64,
    pub dc: &'static str,
    pub clock: Clock,
    /// The cluster's life in which it comes.
    pub incarnation: u64,
    timing: Timing,
    retention: Retention,
    dir: PathBuf,
    disk: SimulatedDisk,
    /// How much longer each sync takes than usual, in microseconds.
    stall_us: Arc<AtomicU64>,
    /// Whether nothing could be written since the process started, so that it may have given up.
    is_full: bool,
    /// The disk when the last process began, and how many changes were synced when that died.
    earlier: Option<DiskImage>,
    synced_changes: u64,
    /// Whether the last program that was started was the older one.
    was_older: bool,
    process: Option<Process>,
}

/// What becomes of a start.
pub enum Start {
    Runs,
    /// The older program says that it is too late for it.
    TooOld,
}

/// What runs on a machine.
#[derive(Clone)]
pub struct Process {
    pub life: SimProcess,
    pub node: Node,
    pub service: Service,
    /// How long it waits for others, in true time.
    pub timing: Timing,
}

impl Machine {
    /// A machine of the world that began at `began`: whenever it comes, its wall clock is right
    /// until it is set otherwise. With its other clock, of this speed, it measures nothing but its
    /// waits, so how long those truly are is all that the speed means.
    pub fn new(
        id: u64,
        dc: &'static str,
        retention: Retention,
        speed: u64,
        home: &Path,
        began: Instant,
    ) -> Self {
        let election_ms_min = Timing::default().election_ms_min * 1_000 / speed;
        Machine {
            id,
            dc,
            clock: right_clock(began),
            incarnation: 1,
            timing: Timing { election_ms_min },
            retention,
            dir: home.join(id.to_string()),
            disk: SimulatedDisk::new(),
            stall_us: Arc::default(),
            is_full: false,
            earlier: None,
            synced_changes: 0,
            was_older: false,
            process: None,
        }
    }

    /// The process, while one runs.
    pub fn process(&self) -> Option<&Process> {
        self.process.as_ref()
    }

    /// Puts a backup on a disk that is blank.
    pub fn restore(&self, backup: &Path) -> Result<(), String> {
        let store = self.open(false)?;
        let options = RestoreOptions {
            data_dir: self.dir.clone(),
            node_id: self.id,
            info: self.info(),
            storage: storage(),
        };
        let filled = std::thread::scope(|scope| {
            let filling = scope.spawn(|| fill(&store, backup, &options));
            // It waits for the disk, which has no thread of its own here.
            while !filling.is_finished() {
                while let Some(written) = store.simulated_write() {
                    store.simulated_sync(&written);
                }
                std::thread::yield_now();
            }
            filling.join().expect("a restore does not panic")
        });
        store.close();
        filled
            .map(drop)
            .map_err(|error| format!("machine {}: {error}", self.id))
    }

    /// `joined` counts where the disk is blank: the directory is made to join a cluster.
    fn open(&self, joined: bool) -> Result<Store, String> {
        let identity = Identity {
            joined,
            incarnation: self.incarnation,
            ..Identity::new(CLUSTER, self.id, 1)
        };
        Store::open_simulated(&self.dir, &self.disk, &identity, &storage())
            .map_err(|error| format!("machine {}: {error}", self.id))
    }

    fn info(&self) -> NodeInfo {
        NodeInfo {
            peer_address: Net::address(self.id),
            http_address: format!("node-{}:7400", self.id),
            dc: self.dc.to_owned(),
            name: format!("node-{}", self.id),
        }
    }

    /// Nobody starts on a disk that has lost what was synced since the process before began.
    fn try_on_less(&self) -> Result<(), String> {
        let lost = self.earlier.as_ref();
        let Some(lost) = lost.filter(|lost| lost.changes() < self.synced_changes) else {
            return Ok(());
        };
        let whole = self.disk.image();
        self.disk.put_back(lost);
        let opened = self.open(true);
        self.disk.put_back(&whole);
        match opened {
            Err(why) if why.contains("had been synced up to") => Ok(()),
            Err(why) => Err(why),
            Ok(_) => Err(format!("machine {} starts on less than it had", self.id)),
        }
    }

    /// Starts the program that knows these protocols on what is on the disk.
    pub async fn start(
        &mut self,
        net: &Net,
        bootstrap: bool,
        protocols: RangeInclusive<u16>,
    ) -> Result<Start, String> {
        self.try_on_less()?;
        let store = self.open(!bootstrap)?;
        let is_older = protocols == OLDER;
        if std::mem::replace(&mut self.was_older, is_older) != is_older {
            let unread = |what| format!("the older program would find {what} on {}", self.id);
            check_log(&store).map_err(unread)?;
        }
        self.earlier = Some(self.disk.image());
        let life = SimProcess::default();
        life.spawn(run_disk(store.clone(), self.stall_us.clone()));
        let options = NodeOptions {
            node_id: node_number(self.id),
            info: self.info(),
            data_dir: self.dir.clone(),
            start_mode: if bootstrap {
                StartMode::Bootstrap
            } else {
                StartMode::Existing
            },
            snapshot_entries: SNAPSHOT_ENTRIES,
            entries_kept: ENTRIES_KEPT,
            timing: self.timing,
            version: "simulated".to_owned(),
            protocols,
            storage: storage(),
        };
        let environment = Environment {
            dial: net.dialer(self.id, is_older),
            clock: self.clock.clone(),
            tls: None,
            store: Some(store),
        };
        let policy = policy_of(&self.retention.config());
        let starting = life.spawn(async move {
            let node = Node::start(options, policy, environment).await?;
            let service = Service::new(node.clone(), REQUEST_TIMEOUT);
            Ok::<_, StartError>((node, service))
        });
        let started = starting
            .await
            .map_err(|error| format!("machine {}: {error}", self.id))?;
        if is_older && matches!(started, Err(StartError::OlderProgram { .. })) {
            life.kill();
            self.crash(net);
            return Ok(Start::TooOld);
        }
        let (node, service) = started.map_err(|error| format!("machine {}: {error}", self.id))?;
        net.listen(self.id, life.clone(), node.clone());
        self.process = Some(Process {
            life,
            node,
            service,
            timing: self.timing,
        });
        Ok(Start::Runs)
    }

    /// From now on each sync takes so much longer.
    pub fn stall_disk(&self, by: Duration) {
        let by_us = u64::try_from(by.as_micros()).unwrap_or(u64::MAX);
        self.stall_us.store(by_us, Ordering::Relaxed);
    }

    /// From now on nothing can be written, nor synced, until the process is
    /// gone and somebody has made space.
    pub fn fill_disk(&mut self) {
        self.is_full = true;
        self.disk.set_full(true);
    }

    /// Whether the disk is full: groups that want to write stop.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// `kill -9`, or a power failure: of what was written and not synced, a prefix is left.
    pub fn crash(&mut self, net: &Net) {
        net.hang_up(self.id);
        self.stall_disk(Duration::ZERO);
        self.is_full = false;
        self.disk.set_full(false);
        if let Some(process) = self.process.take() {
            process.life.kill();
            // Not once it is down: what a crash happened to leave was never said to be synced.
            self.synced_changes = self.disk.synced_changes();
        }
        self.disk
            .crash(|unsynced| Random.random_range(0..=unsynced));
    }
}

/// A clock of the world that began at `began`, as long as nobody sets it.
pub fn right_clock(began: Instant) -> Clock {
    Clock::simulated(began, BEGAN_AT)
}

/// How every machine's store is opened.
fn storage() -> Options {
    Options {
        wal_warm_bytes: 0,
        ..Options::default()
    }
}

/// Some machine's speed.
pub fn any_speed() -> u64 {
    Random.random_range(SLOWEST..=FASTEST)
}

/// Writes and syncs what waits, with the delays of a disk.
async fn run_disk(store: Store, stall_us: Arc<AtomicU64>) {
    let work = Arc::new(Notify::new());
    let told = work.clone();
    store.on_simulated_work(Box::new(move || told.notify_one()));
    loop {
        work.notified().await;
        while let Some(written) = store.simulated_write() {
            if written.awaits_sync() {
                let stall = Duration::from_micros(stall_us.load(Ordering::Relaxed));
                sleep(sync_time() + stall).await;
            }
            store.simulated_sync(&written);
        }
    }
}

fn sync_time() -> Duration {
    let slow = Random.random_range(0..SLOW_SYNC_ONE_IN) == 0;
    let (shortest, longest) = SYNC_US;
    Duration::from_micros(
        Random.random_range(shortest..if slow { SLOW_SYNC_US_MAX } else { longest }),
    )
}
