//! The state that all tasks of a run share: the machines, the network, and what the workloads have
//! observed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use qiang_engine::PromotionId;
use qiang_engine::routing::shard_of;
use qiang_raft::Cluster;
use qiang_raft::runtime::{Clock, Random};
use qiang_storage::SimulatedDisk;
use rand::RngExt;
use tokio::time::{Instant, sleep};

use crate::checks::restore::BackupFile;
use crate::checks::sold_out::StockBounds;
use crate::environment::binaries::Binaries;
use crate::environment::clocks::Clocks;
use crate::environment::machine::{
    DiskSnapshot, Machine, Process, StartResult, any_speed, true_clock,
};
use crate::environment::net::Net;
use crate::environment::retention::Retention;
use crate::trace::Trace;
use crate::workloads::buyers::{Observations, ObservedOrder};
use crate::workloads::concurrent_edits::Histories;
use crate::workloads::draws::DrawEntries;
use crate::workloads::flow_readers::FlowsRead;
use crate::workloads::restock::RestockResults;

/// The initial machines.
pub const MACHINES: [(u64, &str); 4] = [(1, "a"), (2, "a"), (3, "b"), (4, "b")];

/// How many recently changed orders are remembered, so that a workload can read them.
const LATEST_MAX: usize = 16;

/// A promotion that is on sale during the whole run.
pub struct Offer {
    pub id: PromotionId,
    pub quantity: u64,
    /// Whether it has the short payment timeout.
    pub expires: bool,
    /// Whether it is never part of a cart.
    pub alone: bool,
}

/// The state that all tasks of a run share.
pub struct Sim {
    pub net: Net,
    pub trace: Trace,
    pub offers: Vec<Offer>,
    pub retention: Retention,
    /// The directory for the machines' files.
    home: PathBuf,
    began: Instant,
    machines: Mutex<BTreeMap<u64, Machine>>,
    binaries: Mutex<Binaries>,
    clocks: Mutex<Clocks>,
    observations: Mutex<Observations>,
    stock: Mutex<StockBounds>,
    restock_results: Mutex<RestockResults>,
    histories: Mutex<Histories>,
    draw_entries: Mutex<DrawEntries>,
    read: Mutex<FlowsRead>,
    /// Whether a data centre was lost. Flows that only it stored are then lost too.
    lost_centre: AtomicBool,
    /// The most recent backup.
    last_backup: Mutex<Option<BackupFile>>,
    /// Promotions that will end, or whose deletion was requested.
    closing: Mutex<BTreeSet<PromotionId>>,
    /// Short-lived promotions that carts may include, each with whether its orders expire soon.
    cart_extras: Mutex<Vec<(PromotionId, bool)>>,
    /// The most recently changed orders.
    latest: Mutex<VecDeque<String>>,
    stopping: AtomicBool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Sim {
    /// Creates stopped machines with these clock speeds, and with their files under `home`.
    pub fn new(
        trace: Trace,
        home: &Path,
        retention: Retention,
        speed: impl Fn(u64) -> u64,
    ) -> Arc<Self> {
        let began = Instant::now();
        let machine = |(id, dc): (u64, &'static str)| {
            let machine = Machine::new(id, dc, retention, speed(id), home, began);
            (id, machine)
        };

        Arc::new(Sim {
            net: Net::new(trace.clone()),
            trace,
            offers: offers(),
            retention,
            home: home.to_owned(),
            began,
            machines: Mutex::new(MACHINES.into_iter().map(machine).collect()),
            clocks: Mutex::new(Clocks::new(true_clock(began), MACHINES.map(|(id, _)| id))),
            binaries: Mutex::default(),
            observations: Mutex::default(),
            stock: Mutex::default(),
            restock_results: Mutex::default(),
            histories: Mutex::default(),
            draw_entries: Mutex::default(),
            read: Mutex::default(),
            lost_centre: AtomicBool::new(false),
            last_backup: Mutex::default(),
            closing: Mutex::default(),
            cart_extras: Mutex::default(),
            latest: Mutex::default(),
            stopping: AtomicBool::new(false),
        })
    }

    /// Crashes all machines.
    pub fn crash_all(&self) {
        for machine in lock(&self.machines).values_mut() {
            machine.crash(&self.net);
        }
    }

    /// Whether the workloads should stop.
    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    /// Tells the workloads to stop, or allows them to run again.
    pub fn set_stopping(&self, is_stopping: bool) {
        self.stopping.store(is_stopping, Ordering::Relaxed);
    }

    /// The running processes, by machine id.
    pub fn processes(&self) -> Vec<(u64, Process)> {
        let machines = lock(&self.machines);
        let running =
            machines.iter().filter_map(|(id, machine)| Some((*id, machine.process()?.clone())));
        running.collect()
    }

    /// The ids of all machines, except those that are starting right now.
    pub fn machines(&self) -> Vec<u64> {
        lock(&self.machines).keys().copied().collect()
    }

    /// The disk and the data directory of a machine that is not starting right now.
    pub fn storage_of(&self, id: u64) -> Option<(SimulatedDisk, PathBuf)> {
        lock(&self.machines).get(&id).map(Machine::storage)
    }

    /// Delays every sync on a machine, until its next crash.
    pub fn stall_disk(&self, id: u64, by: Duration) {
        if let Some(machine) = lock(&self.machines).get(&id) {
            machine.stall_disk(by);
        }
    }

    /// Fills a machine's disk, until its next crash.
    pub fn fill_disk(&self, id: u64) {
        if let Some(machine) = lock(&self.machines).get_mut(&id) {
            machine.fill_disk();
        }
    }

    /// Copies the disk of a machine that is not starting right now.
    pub fn snapshot_disk(&self, id: u64) -> DiskSnapshot {
        lock(&self.machines)[&id].snapshot_disk()
    }

    /// Crashes a machine, and resets its disk to `snapshot`.
    pub fn roll_back_disk(&self, id: u64, snapshot: &DiskSnapshot) {
        if let Some(machine) = lock(&self.machines).get_mut(&id) {
            machine.roll_back_disk(&self.net, snapshot);
        }
    }

    /// Sets a machine's clock offset from true time.
    pub fn set_clock(&self, id: u64, ahead_ms: i64) {
        if let Some(machine) = lock(&self.machines).get(&id) {
            self.clocks().set(id, ahead_ms);
            machine.clock.set_ahead_ms(ahead_ms);
        }
    }

    /// The bounds of all machines' clocks.
    pub fn clocks(&self) -> MutexGuard<'_, Clocks> {
        lock(&self.clocks)
    }

    /// Which binary each machine starts.
    pub fn binaries(&self) -> MutexGuard<'_, Binaries> {
        lock(&self.binaries)
    }

    /// Whether the disk of a machine is full.
    pub fn is_full(&self, id: u64) -> bool {
        lock(&self.machines).get(&id).is_some_and(Machine::is_full)
    }

    /// The newest desired state that any running node has.
    pub fn newest_cluster(&self) -> Option<Cluster> {
        let processes = self.processes().into_iter();
        let known = processes.map(|(_, process)| {
            let node_incarnation = process.node.status().report().incarnation;
            (node_incarnation, process.node.cluster())
        });
        let newest =
            known.max_by_key(|(node_incarnation, cluster)| (*node_incarnation, cluster.revision));
        newest.map(|(_, cluster)| cluster)
    }

    /// The highest incarnation of any running node.
    pub fn incarnation(&self) -> u64 {
        let processes = self.processes().into_iter();
        let incarnations = processes.map(|(_, process)| process.node.status().report().incarnation);
        incarnations.max().unwrap_or(1)
    }

    /// Whether every member is running and has this incarnation.
    pub fn all_have_incarnation(&self, incarnation: u64) -> bool {
        let members = self.members();
        let is_of_it = |(_, process): &(u64, Process)| {
            process.node.status().report().incarnation == incarnation
        };
        let known = self.newest_cluster().map(|cluster| cluster.nodes.len());
        known == Some(members.len()) && members.iter().all(is_of_it)
    }

    /// The running processes that are members according to the newest desired state.
    pub fn members(&self) -> Vec<(u64, Process)> {
        let mut members = self.processes();
        let nodes = self.newest_cluster().map(|cluster| cluster.nodes);
        let nodes = nodes.unwrap_or_default();
        members.retain(|(id, _)| nodes.contains_key(id));
        members
    }

    /// The running members in one data centre.
    pub fn processes_in(&self, dc: &str) -> Vec<(u64, Process)> {
        let is_there =
            |id: &u64| lock(&self.machines).get(id).is_some_and(|machine| machine.dc == dc);
        let mut members = self.members();
        members.retain(|(id, _)| is_there(id));
        members
    }

    /// The process of a random machine, as a load balancer without health checks would choose it.
    pub fn any_process(&self) -> Option<Process> {
        let ids = self.machines();
        if ids.is_empty() {
            return None;
        }
        let id = ids[Random.random_range(0..ids.len())];
        lock(&self.machines).get(&id)?.process().cloned()
    }

    /// What clients have observed about an order.
    pub fn observed(&self, order: &str) -> ObservedOrder {
        lock(&self.observations).get(order).cloned().unwrap_or_default()
    }

    /// Updates the observations of an order.
    pub fn update_observed(&self, order: &str, note: impl FnOnce(&mut ObservedOrder)) {
        note(lock(&self.observations).entry(order.to_owned()).or_default());
        let mut latest = lock(&self.latest);
        latest.push_back(order.to_owned());
        if latest.len() > LATEST_MAX {
            latest.pop_front();
        }
    }

    /// The tracker for the `sold_out` check.
    pub fn stock(&self) -> MutexGuard<'_, StockBounds> {
        lock(&self.stock)
    }

    /// The results of the `restock` workload.
    pub fn restock_results(&self) -> MutexGuard<'_, RestockResults> {
        lock(&self.restock_results)
    }

    /// The histories of the `concurrent_edits` workload.
    pub fn histories(&self) -> MutexGuard<'_, Histories> {
        lock(&self.histories)
    }

    /// The acknowledged entries of the `draws` workload.
    pub fn draw_entries(&self) -> MutexGuard<'_, DrawEntries> {
        lock(&self.draw_entries)
    }

    /// The flows that the readers have read.
    pub fn flows_read(&self) -> MutexGuard<'_, FlowsRead> {
        lock(&self.read)
    }

    /// Records that a data centre was lost.
    pub fn lose_centre(&self) {
        self.lost_centre.store(true, Ordering::Relaxed);
    }

    /// Whether some flows may be missing. Retention can delete flows. A lost data centre can also
    /// have had the only copy of some flows, if the surviving nodes caught up from a snapshot.
    pub fn may_lack_flows(&self) -> bool {
        self.retention.is_short() || self.lost_centre.load(Ordering::Relaxed)
    }

    /// Stores the most recent backup.
    pub fn keep_backup(&self, backup: BackupFile) {
        *lock(&self.last_backup) = Some(backup);
    }

    /// Removes and returns the most recent backup.
    pub fn take_last_backup(&self) -> Option<BackupFile> {
        lock(&self.last_backup).take()
    }

    /// Records that a promotion will end or is about to be deleted.
    pub fn mark_closing(&self, promotion: &PromotionId) {
        lock(&self.closing).insert(promotion.clone());
    }

    /// Whether the order may have been released and purged. Its id then counts as new.
    pub fn may_be_purged(&self, observed: &ObservedOrder) -> bool {
        self.retention.is_short() && observed.may_be_returned()
    }

    /// Whether this promotion's shard may have purged the order. There are two cases:
    /// - The order may have been released.
    /// - The order may be paid or released, and all its promotions on that shard may be closed. The
    ///   shard of the order's first item also waits for the promotions on other shards to close.
    pub fn may_be_purged_at(&self, promotion: &PromotionId, observed: &ObservedOrder) -> bool {
        if self.may_be_purged(observed) {
            return true;
        }
        let closing = lock(&self.closing);
        let is_home = |(first, _): &(PromotionId, u32)| shard_of(first) == shard_of(promotion);
        let everywhere = observed.items.first().is_some_and(is_home);
        let is_there = |id| everywhere || shard_of(id) == shard_of(promotion);
        let mut there = observed.items.iter().filter(|(id, _)| is_there(id));
        let are_closing = there.all(|(id, _)| closing.contains(id));
        let may_be_over = observed.confirm.may_be_done() || observed.may_be_returned();
        self.retention.is_short() && may_be_over && are_closing
    }

    /// Makes a short-lived promotion available as a second cart item. `expires` says whether its
    /// orders expire soon.
    pub fn add_cart_extra(&self, promotion: &PromotionId, expires: bool) {
        lock(&self.cart_extras).push((promotion.clone(), expires));
    }

    /// A random second item for a cart, either a permanent or a short-lived promotion. Also returns
    /// whether its orders expire soon.
    pub fn random_cart_extra(&self, promotion: &PromotionId) -> Option<(PromotionId, bool)> {
        let others: Vec<(PromotionId, bool)> = if Random.random_range(0..2) == 0 {
            let mut cart_extras = lock(&self.cart_extras).clone();
            cart_extras.retain(|(id, _)| id != promotion);
            cart_extras
        } else {
            let offers = self.offers.iter().filter(|offer| !offer.alone);
            offers.map(|offer| (offer.id.clone(), offer.expires)).collect()
        };
        (!others.is_empty()).then(|| others[Random.random_range(0..others.len())].clone())
    }

    /// The most recently changed orders.
    pub fn latest(&self) -> Vec<String> {
        lock(&self.latest).iter().cloned().collect()
    }

    /// A copy of the observations of all orders.
    pub fn observations(&self) -> Observations {
        lock(&self.observations).clone()
    }

    /// Starts a process on a machine, unless one is running.
    pub async fn start(&self, id: u64, bootstrap: bool) {
        // Take the machine out of the map during the start. Other tasks see it as having no
        // process.
        let Some(mut machine) = lock(&self.machines).remove(&id) else {
            return;
        };
        if machine.process().is_some() {
            lock(&self.machines).insert(id, machine);
            return;
        }

        loop {
            let protocols = self.binaries().of(id);
            match machine.start(&self.net, bootstrap, protocols).await {
                Ok(StartResult::Runs) => {}
                Ok(StartResult::TooOld) => {
                    self.trace.note(format_args!("{id} needs the newer binary"));
                    let mut binaries = self.binaries();
                    binaries.has_refused = true;
                    binaries.older.remove(&id);
                    continue;
                }
                Err(why) => self.trace.violate(why),
            }
            break;
        }

        lock(&self.machines).insert(id, machine);
    }

    /// The path of a file in the run's directory.
    pub fn path_of(&self, name: &str) -> PathBuf {
        self.home.join(name)
    }

    /// Creates a new machine with a random clock speed.
    fn new_machine(&self, id: u64, dc: &'static str) -> Machine {
        let retention = self.retention;
        let speed = any_speed();
        Machine::new(id, dc, retention, speed, &self.home, self.began)
    }

    /// Replaces all machines with one that starts from this backup.
    pub async fn restore(
        &self,
        (id, dc): (u64, &'static str),
        backup: &Path,
    ) -> Result<(), String> {
        self.crash_all();
        let mut machine = self.new_machine(id, dc);
        let before = std::mem::take(&mut *lock(&self.machines));
        // Reuse the old machines' clock. They all agree, and the backup's timestamps come from
        // them.
        if let Some(other) = before.values().next() {
            machine.clock = other.clock.clone();
        }
        machine.restore(backup)?;
        lock(&self.machines).insert(id, machine);
        self.start(id, false).await;
        Ok(())
    }

    /// Crashes a machine, as a power failure would.
    pub fn crash(&self, id: u64) {
        if let Some(machine) = lock(&self.machines).get_mut(&id) {
            machine.crash(&self.net);
        }
    }

    /// Adds a new machine without starting it.
    pub fn add_machine(&self, id: u64, dc: &'static str) {
        let mut machine = self.new_machine(id, dc);
        machine.incarnation = self.incarnation();
        lock(&self.machines).insert(id, machine);
        self.set_clock(id, 0);
    }

    /// Adds a new machine that shares the clock of machine `other`, without starting it.
    pub async fn add_machine_with_clock_of(&self, id: u64, dc: &'static str, other: u64) {
        let mut machine = self.new_machine(id, dc);
        machine.clock = clock_of(self, other).await;
        lock(&self.machines).insert(id, machine);
    }

    /// Crashes a machine and removes it permanently.
    pub fn remove_machine(&self, id: u64) {
        self.crash(id);
        lock(&self.machines).remove(&id);
        self.clocks().forget(id);
    }

    /// Whether all machines' clocks show the same time.
    pub fn clocks_agree(&self) -> bool {
        let machines = lock(&self.machines);
        let mut times = machines.values().map(|machine| machine.clock.now());
        let first = times.next();
        times.all(|time| Some(time) == first)
    }

    /// The process on a machine, if one is running.
    pub fn process(&self, id: u64) -> Option<Process> {
        lock(&self.machines).get(&id)?.process().cloned()
    }
}

/// The permanent promotions, on several shards. Those with little stock sell out. The promotions
/// that are never in carts have the least stock, so they sell out first.
fn offers() -> Vec<Offer> {
    let offer = |number: u64| Offer {
        id: PromotionId::new(&format!("P{number}")).expect("an id"),
        quantity: match number {
            7.. => 12,
            _ if number.is_multiple_of(2) => 40,
            _ => 100_000,
        },
        expires: number == 3 || number == 4,
        alone: number >= 7,
    };
    (0..9).map(offer).collect()
}

/// A machine's clock. Waits if the machine is starting.
async fn clock_of(sim: &Sim, id: u64) -> Clock {
    loop {
        let clock = lock(&sim.machines).get(&id).map(|machine| machine.clock.clone());
        match clock {
            Some(clock) => return clock,
            None => sleep(Duration::from_millis(1)).await,
        }
    }
}
