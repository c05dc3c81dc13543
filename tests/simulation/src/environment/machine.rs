//! A simulated machine: a disk and a clock that outlive restarts, and the process that runs on it.

use std::fs;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use qiang_node::sale::Sale;
use qiang_node::service::{Service, policy_of};
use qiang_raft::backup::{RestoreError, RestoreOptions, RestorePurpose, fill};
use qiang_raft::runtime::{Clock, Random, SimProcess};
use qiang_raft::{
    DiscoveryOptions, Environment, Node, NodeInfo, NodeOptions, StartError, StartMode, Timing,
};
use qiang_storage::{DiskImage, GroupId, Identity, Options, SimulatedDisk, Store, node_number};
use rand::RngExt;
use tempfile::TempDir;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::environment::binaries::Release;
use crate::environment::fast_path::FastPath;
use crate::environment::net::Net;
use crate::environment::retention::Retention;

/// The wall-clock time at which every run starts.
const BEGAN_AT: qiang_engine::UnixMs = qiang_engine::UnixMs(1_781_740_800_000);

/// A node's request timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Small values, so that snapshots, log purges and snapshot transfers happen constantly.
const SNAPSHOT_ENTRIES: u64 = 60;
const ENTRIES_KEPT: u64 = 20;

/// The minimum and maximum duration of a disk sync, in microseconds.
const SYNC_US: (u64, u64) = (80, 4_000);

/// One in this many syncs is slow, and takes up to `SLOW_SYNC_US_MAX`.
const SLOW_SYNC_ONE_IN: u32 = 400;
const SLOW_SYNC_US_MAX: u64 = 400_000;

/// A delay of syncs that makes a disk hang only once it has a log entry to sync. So it passes the
/// tests of an idle node, which no real disk does.
pub const HANGS_UNNOTICED: Duration = Duration::from_micros(u64::MAX - 1);

/// How often a hanging disk checks whether it has been repaired.
const HANG_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The range of monotonic clock speeds, in thousandths of true time. The fastest runs 1.35 times as
/// fast as the slowest. That is safe, because followers wait 1.5 times as long as a leader's lease.
pub const SLOWEST: u64 = 850;
pub const FASTEST: u64 = 1_150;

/// The cluster id of all machines.
const CLUSTER: &str = "simulated";

/// A machine, identified by its node id. It keeps one disk for its whole life.
pub struct Machine {
    pub id: u64,
    pub dc: &'static str,
    pub clock: Clock,
    /// The cluster's incarnation when this machine was added.
    pub incarnation: u64,
    timing: Timing,
    retention: Retention,
    dir: PathBuf,
    disk: SimulatedDisk,
    /// The extra delay of each sync.
    stall_us: Arc<AtomicU64>,
    /// Whether the disk has filled up since the process started. If so, its groups may have
    /// stopped.
    is_full: bool,
    /// The disk's contents when the last process started. The next field is the number of changes
    /// that were synced when that process died.
    earlier: Option<DiskImage>,
    synced_changes: u64,
    /// The older binary, if the last start used it.
    release: Option<&'static Release>,
    process: Option<Process>,
}

/// A copy of a machine's disk and data directory at one moment.
pub struct DiskSnapshot {
    image: DiskImage,
    files: TempDir,
}

/// The result of starting a process.
pub enum StartResult {
    Runs,
    /// The older binary refused to start, because the data is too new for it.
    TooOld,
}

/// The process on a machine.
#[derive(Clone)]
pub struct Process {
    pub life: SimProcess,
    pub node: Node,
    pub service: Service,
    pub sale: Arc<Sale>,
    pub fast_path: FastPath,
    /// Its timeouts, in true time.
    pub timing: Timing,
}

impl Process {
    /// Starts serving clients. The calling task must belong to `life`.
    pub fn serve(life: SimProcess, node: Node) -> Self {
        let service = Service::new(node.clone(), REQUEST_TIMEOUT);
        let sale = Arc::new(Sale::new(service.clone()));
        Process {
            life,
            timing: node.options().timing,
            node,
            fast_path: FastPath::start(sale.clone()),
            sale,
            service,
        }
    }
}

impl Machine {
    /// Creates a machine in a run that started at `began`. Its wall clock is correct until a fault
    /// changes it.
    ///
    /// `speed` is the speed of its monotonic clock. A node uses that clock only for timeouts, so
    /// the simulation scales the timeouts instead.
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
            clock: true_clock(began),
            incarnation: 1,
            timing: Timing { election_ms_min },
            retention,
            dir: home.join(id.to_string()),
            disk: SimulatedDisk::new(),
            stall_us: Arc::default(),
            is_full: false,
            earlier: None,
            synced_changes: 0,
            release: None,
            process: None,
        }
    }

    /// The running process, if any.
    pub fn process(&self) -> Option<&Process> {
        self.process.as_ref()
    }

    /// The machine's disk and data directory, which stay valid while its process starts or is dead.
    pub fn storage(&self) -> (SimulatedDisk, PathBuf) {
        (self.disk.clone(), self.dir.clone())
    }

    /// Restores a backup onto an empty disk.
    pub fn restore(&self, backup: &Path) -> Result<(), String> {
        let store = self.open(false)?;
        let options = RestoreOptions {
            data_dir: self.dir.clone(),
            node_id: self.id,
            info: self.info(),
            storage: storage(),
            purpose: RestorePurpose::Replacement,
        };
        restore_into(store, backup, &options)
            .map_err(|error| format!("machine {}: {error}", self.id))
    }

    /// Opens the store. If the disk is empty, `joined` says whether the new directory is for
    /// joining a cluster.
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

    /// Checks that the store refuses to open if the disk has lost what the previous process synced.
    fn check_refuses_lost_data(&self) -> Result<(), String> {
        let lost = self.earlier.as_ref();
        let Some(lost) = lost.filter(|lost| lost.changes() < self.synced_changes) else {
            return Ok(());
        };
        let whole = self.disk.image();
        self.disk.restore(lost);
        let opened = self.open(true);
        self.disk.restore(&whole);
        match opened {
            Err(why) if why.contains("had been synced up to") => Ok(()),
            Err(why) => Err(why),
            Ok(_) => {
                Err(format!("machine {} started although its disk had lost synced data", self.id))
            }
        }
    }

    /// Starts a binary that supports these protocols on the current disk contents.
    pub async fn start(
        &mut self,
        net: &Net,
        bootstrap: bool,
        protocols: RangeInclusive<u16>,
    ) -> Result<StartResult, String> {
        self.check_refuses_lost_data()?;
        let store = self.open(!bootstrap)?;

        let release = Release::supporting(&protocols);
        // This start is an upgrade or a rollback.
        if let Some(older) = std::mem::replace(&mut self.release, release).xor(release) {
            let unread = |what| format!("the older binary would find {what} on {}", self.id);
            older.check_log(&store).map_err(unread)?;
        }
        self.earlier = Some(self.disk.image());

        let life = SimProcess::default();
        life.spawn(run_disk(store.clone(), self.stall_us.clone()));

        let options = NodeOptions {
            node_id: node_number(self.id),
            info: self.info(),
            data_dir: self.dir.clone(),
            start_mode: if bootstrap { StartMode::Bootstrap } else { StartMode::Existing },
            discovery: DiscoveryOptions::default(),
            snapshot_entries: SNAPSHOT_ENTRIES,
            entries_kept: ENTRIES_KEPT,
            shard_threads: 2,
            timing: self.timing,
            version: "simulated".to_owned(),
            holds_upgrade: false,
            may_migrate: false,
            protocols,
            storage: storage(),
        };
        let environment = Environment {
            dial: net.dialer(self.id, release),
            clock: self.clock.clone(),
            tls: None,
            store: Some(store),
        };

        let policy = policy_of(&self.retention.config());
        let own_life = life.clone();
        let starting = life.spawn(async move {
            let node = Node::start(options, policy, environment).await?;
            Ok::<_, StartError>(Process::serve(own_life, node))
        });
        let started = starting.await.map_err(|error| format!("machine {}: {error}", self.id))?;

        if release.is_some() && matches!(started, Err(StartError::OlderProgram { .. })) {
            life.kill();
            self.crash(net);
            return Ok(StartResult::TooOld);
        }

        let process = started.map_err(|error| format!("machine {}: {error}", self.id))?;
        net.listen(self.id, life, process.node.clone());
        self.process = Some(process);
        Ok(StartResult::Runs)
    }

    /// Adds this delay to every later sync. With `Duration::MAX`, syncs hang until the next call.
    pub fn stall_disk(&self, by: Duration) {
        let by_us = u64::try_from(by.as_micros()).unwrap_or(u64::MAX);
        self.stall_us.store(by_us, Ordering::Relaxed);
    }

    /// Makes all writes and syncs fail until the next crash, which also frees the space.
    pub fn fill_disk(&mut self) {
        self.is_full = true;
        self.disk.set_full(true);
    }

    /// Whether the disk is full. Groups that try to write then stop.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// Copies the disk, even while a process writes to it.
    pub fn snapshot_disk(&self) -> DiskSnapshot {
        let home = self.dir.parent().expect("the directory is in the run's home");
        let files = TempDir::new_in(home).expect("a directory");
        copy_files(&self.dir, files.path()).expect("the data directory can be copied");
        DiskSnapshot { image: self.disk.image(), files }
    }

    /// Crashes the machine, and resets its disk to `snapshot`.
    pub fn roll_back_disk(&mut self, net: &Net, snapshot: &DiskSnapshot) {
        self.crash(net);
        self.earlier = None;

        self.disk.restore(&snapshot.image);
        fs::remove_dir_all(&self.dir).expect("the data directory can be deleted");
        copy_files(snapshot.files.path(), &self.dir).expect("the snapshot can be copied");
    }

    /// Simulates `kill -9` or a power failure. A random prefix of the unsynced writes survives.
    pub fn crash(&mut self, net: &Net) {
        net.stop_listening(self.id);
        self.stall_disk(Duration::ZERO);
        self.is_full = false;
        self.disk.set_full(false);
        if let Some(process) = self.process.take() {
            process.life.kill();
            // Update the count of synced changes only if a process was running. Unsynced data may
            // survive a crash by chance, and must not be counted.
            self.synced_changes = self.disk.synced_changes();
        }
        self.disk.crash(|unsynced| Random.random_range(0..=unsynced));
    }
}

fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_files(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// Restores a backup into an empty store, and closes the store.
pub fn restore_into(
    store: Store,
    backup: &Path,
    options: &RestoreOptions,
) -> Result<(), RestoreError> {
    let filled = std::thread::scope(|scope| {
        let filling = scope.spawn(|| fill(&store, backup, options));
        // The restore waits for disk syncs, and the simulated disk has no thread of its own.
        while !filling.is_finished() {
            while let Some(written) = store.simulated_write() {
                store.simulated_sync(&written);
            }
            std::thread::yield_now();
        }
        filling.join().expect("a restore does not panic")
    });
    store.close();
    filled.map(drop)
}

/// A correct wall clock for a run that started at `began`.
pub fn true_clock(began: Instant) -> Clock {
    Clock::simulated(began, BEGAN_AT)
}

/// The storage options of every machine.
pub fn storage() -> Options {
    Options { wal_warm_bytes: 0, ..Options::default() }
}

/// A random clock speed.
pub fn any_speed() -> u64 {
    Random.random_range(SLOWEST..=FASTEST)
}

/// Performs the store's pending writes and syncs, with simulated disk latency.
pub async fn run_disk(store: Store, stall_us: Arc<AtomicU64>) {
    let work = Arc::new(Notify::new());
    let observed = work.clone();
    store.on_simulated_work(Box::new(move || observed.notify_one()));
    loop {
        work.notified().await;
        while let Some(written) = store.simulated_write() {
            if written.awaits_sync() {
                let stall = loop {
                    match current_stall(&store, &stall_us) {
                        Some(stall) => break stall,
                        None => sleep(HANG_POLL_INTERVAL).await,
                    }
                };
                sleep(sync_time() + stall).await;
            }
            store.simulated_sync(&written);
        }
    }
}

/// The extra delay of a sync, or `None` while the disk hangs.
fn current_stall(store: &Store, stall_us: &AtomicU64) -> Option<Duration> {
    let stall = Duration::from_micros(stall_us.load(Ordering::Relaxed));
    if stall == HANGS_UNNOTICED {
        let sales = store.log(GroupId(0)).ok();
        let has_entry = sales.is_some_and(|log| log.first_unsynced_index().is_some());
        return (!has_entry).then_some(Duration::ZERO);
    }
    (stall < HANGS_UNNOTICED).then_some(stall)
}

fn sync_time() -> Duration {
    let slow = Random.random_range(0..SLOW_SYNC_ONE_IN) == 0;
    let (shortest, longest) = SYNC_US;
    Duration::from_micros(
        Random.random_range(shortest..if slow { SLOW_SYNC_US_MAX } else { longest }),
    )
}
