//! One random run: form a cluster, run the workloads while faults are injected, heal everything,
//! and check the final state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::try_join_all;
use qiang_engine::promotion::Terms;
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::{Command, PromotionId};
use qiang_raft::runtime::{Clock, Random};
use qiang_raft::{Cluster, Duty, Member, WITNESS_DC};
use qiang_storage::node_number;
use rand::RngExt;
use tokio::time::{Instant, sleep, timeout};

use crate::Shape;
use crate::backup;
use crate::buyers::{self, Book, Told};
use crate::clocks::Clocks;
use crate::doors::{self, KEEPERS};
use crate::faults::{Faults, all_speak_newer, begin_older, is_spread, remove};
use crate::hours::{self, STEWARDS};
use crate::judge::{Judge, judge_all};
use crate::machine::{Machine, Process, Start, any_speed, right_clock};
use crate::net::Net;
use crate::organisers;
use crate::partners::{self, FIRMS, Histories};
use crate::patrons::{self, PATRONS};
use crate::programs::Programs;
use crate::readers::{self, Read};
use crate::restored::{self, Kept};
use crate::retention::Retention;
use crate::shop::{self, Ledger, SHOPS};
use crate::stock::Stock;
use crate::trace::Trace;

/// The initial machines.
const MACHINES: [(u64, &str); 4] = [(1, "a"), (2, "a"), (3, "b"), (4, "b")];

/// The witness at a third site. One in `HAS_WITNESS_ONE_IN` runs has it.
const WITNESS: (u64, &str) = (5, WITNESS_DC);
const HAS_WITNESS_ONE_IN: u32 = 4;

/// The timeout for a cluster to form, and to settle after healing.
const SETTLE_WITHIN: Duration = Duration::from_mins(1);

/// One in this many runs adds four machines, one at a time, so that replicas move.
const GROWS_ONE_IN: u32 = 5;

/// One in this many runs permanently loses a data centre.
const LOSES_CENTRE_ONE_IN: u32 = 3;

/// One in this many of those runs loses a second one, after the first was replaced.
const LOSES_ANOTHER_ONE_IN: u32 = 3;

/// How many orders in doubt are retried concurrently at the end.
const RESOLVED_AT_ONCE: usize = 32;

/// How long those retries may also go to machines outside the cluster. Such requests wait for a
/// timeout, and the run must end before its long payment deadlines pass.
const OUTSIDERS_ASKED_FOR: Duration = Duration::from_mins(2);

/// The maximum pause before the next machine joins a growing cluster.
const JOINS_EVERY_MS: u64 = 1_500;

/// How many recently changed orders the watcher chooses from.
const LATEST_MAX: usize = 16;

/// One in this many runs that lose no data centre loses a disk.
const LOSES_DISK_ONE_IN: u32 = 2;

/// The short payment timeout.
const EXPIRES_MS: u64 = 3_000;

/// The long payment timeout, which is also the maximum duration of a run.
const HELD_MS: u64 = 3_600_000;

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
pub struct Stage {
    pub net: Net,
    pub trace: Trace,
    pub offers: Vec<Offer>,
    pub retention: Retention,
    /// The directory for the machines' files.
    home: PathBuf,
    began: Instant,
    machines: Mutex<BTreeMap<u64, Machine>>,
    programs: Mutex<Programs>,
    clocks: Mutex<Clocks>,
    book: Mutex<Book>,
    stock: Mutex<Stock>,
    ledger: Mutex<Ledger>,
    histories: Mutex<Histories>,
    read: Mutex<Read>,
    /// Whether a data centre was lost, including any flows that only it had.
    lost_centre: AtomicBool,
    /// The most recent backup.
    last_backup: Mutex<Option<Kept>>,
    /// Promotions that will end, or whose deletion was requested.
    doomed: Mutex<BTreeSet<PromotionId>>,
    /// Short-lived promotions that carts may include, each with whether its orders expire soon.
    displayed: Mutex<Vec<(PromotionId, bool)>>,
    /// The most recently changed orders.
    latest: Mutex<VecDeque<String>>,
    quiet: AtomicBool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Stage {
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
        Arc::new(Stage {
            net: Net::new(trace.clone()),
            trace,
            offers: offers(),
            retention,
            home: home.to_owned(),
            began,
            machines: Mutex::new(MACHINES.into_iter().map(machine).collect()),
            clocks: Mutex::new(Clocks::new(right_clock(began), MACHINES.map(|(id, _)| id))),
            programs: Mutex::default(),
            book: Mutex::default(),
            stock: Mutex::default(),
            ledger: Mutex::default(),
            histories: Mutex::default(),
            read: Mutex::default(),
            lost_centre: AtomicBool::new(false),
            last_backup: Mutex::default(),
            doomed: Mutex::default(),
            displayed: Mutex::default(),
            latest: Mutex::default(),
            quiet: AtomicBool::new(false),
        })
    }

    /// Crashes all machines.
    pub fn strike(&self) {
        for (_, machine) in lock(&self.machines).iter_mut() {
            machine.crash(&self.net);
        }
    }

    /// Whether the workloads should stop.
    pub fn is_quiet(&self) -> bool {
        self.quiet.load(Ordering::Relaxed)
    }

    /// Tells the workloads to stop, or allows them to run again.
    pub fn set_quiet(&self, is_quiet: bool) {
        self.quiet.store(is_quiet, Ordering::Relaxed);
    }

    /// The running processes, by machine id.
    pub fn processes(&self) -> Vec<(u64, Process)> {
        let machines = lock(&self.machines);
        let running = machines
            .iter()
            .filter_map(|(id, machine)| Some((*id, machine.process()?.clone())));
        running.collect()
    }

    /// The ids of all machines, except those that are starting right now.
    pub fn machines(&self) -> Vec<u64> {
        lock(&self.machines).keys().copied().collect()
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
    pub fn programs(&self) -> MutexGuard<'_, Programs> {
        lock(&self.programs)
    }

    /// Whether the disk of a machine is full.
    pub fn is_full(&self, id: u64) -> bool {
        lock(&self.machines).get(&id).is_some_and(Machine::is_full)
    }

    /// The newest desired state that any running node has.
    pub fn newest_cluster(&self) -> Option<Cluster> {
        let processes = self.processes().into_iter();
        let known = processes.map(|(_, process)| {
            let lives_in = process.node.report().incarnation;
            (lives_in, process.node.cluster())
        });
        let newest = known.max_by_key(|(lives_in, cluster)| (*lives_in, cluster.revision));
        newest.map(|(_, cluster)| cluster)
    }

    /// The highest incarnation of any running node.
    pub fn incarnation(&self) -> u64 {
        let processes = self.processes().into_iter();
        let lives = processes.map(|(_, process)| process.node.report().incarnation);
        lives.max().unwrap_or(1)
    }

    /// Whether every member is running and has this incarnation.
    pub fn are_all_of(&self, incarnation: u64) -> bool {
        let members = self.members();
        let is_of_it =
            |(_, process): &(u64, Process)| process.node.report().incarnation == incarnation;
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
        let is_there = |id: &u64| {
            lock(&self.machines)
                .get(id)
                .is_some_and(|machine| machine.dc == dc)
        };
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
    pub fn told(&self, order: &str) -> Told {
        lock(&self.book).get(order).cloned().unwrap_or_default()
    }

    /// Updates the observations of an order.
    pub fn write(&self, order: &str, note: impl FnOnce(&mut Told)) {
        note(lock(&self.book).entry(order.to_owned()).or_default());
        let mut latest = lock(&self.latest);
        latest.push_back(order.to_owned());
        if latest.len() > LATEST_MAX {
            latest.pop_front();
        }
    }

    /// The tracker for the `sold_out` check.
    pub fn stock(&self) -> MutexGuard<'_, Stock> {
        lock(&self.stock)
    }

    /// The results of the `restock` workload.
    pub fn ledger(&self) -> MutexGuard<'_, Ledger> {
        lock(&self.ledger)
    }

    /// The histories of the `concurrent_edits` workload.
    pub fn histories(&self) -> MutexGuard<'_, Histories> {
        lock(&self.histories)
    }

    /// The flows that the readers have read.
    pub fn read(&self) -> MutexGuard<'_, Read> {
        lock(&self.read)
    }

    /// Records that a data centre was lost.
    pub fn lose_centre(&self) {
        self.lost_centre.store(true, Ordering::Relaxed);
    }

    /// Whether some flows may be missing. Retention deletes them, and a lost data centre may have
    /// had the only copy if the survivors caught up by snapshot.
    pub fn may_lack_flows(&self) -> bool {
        self.retention.is_short() || self.lost_centre.load(Ordering::Relaxed)
    }

    /// Stores the most recent backup.
    pub fn keep_backup(&self, backup: Kept) {
        *lock(&self.last_backup) = Some(backup);
    }

    /// Removes and returns the most recent backup.
    pub fn take_last_backup(&self) -> Option<Kept> {
        lock(&self.last_backup).take()
    }

    /// Records that a promotion will end or is about to be deleted.
    pub fn doom(&self, promotion: &PromotionId) {
        lock(&self.doomed).insert(promotion.clone());
    }

    /// Whether the order may have been released and purged. Its id then counts as new.
    pub fn may_be_new_again(&self, told: &Told) -> bool {
        self.retention.is_short() && told.may_be_returned()
    }

    /// Whether this promotion's shard may have purged the order. That is possible if the order may
    /// have been released. It is also possible if the order may be final and all its promotions on
    /// that shard may be closed. On the order's primary shard, all its promotions count.
    pub fn may_be_forgotten_at(&self, promotion: &PromotionId, told: &Told) -> bool {
        if self.may_be_new_again(told) {
            return true;
        }
        let doomed = lock(&self.doomed);
        let is_home = |(first, _): &(PromotionId, u32)| shard_of(first) == shard_of(promotion);
        let everywhere = told.items.first().is_some_and(is_home);
        let is_there = |id| everywhere || shard_of(id) == shard_of(promotion);
        let mut there = told.items.iter().filter(|(id, _)| is_there(id));
        let are_doomed = there.all(|(id, _)| doomed.contains(id));
        let may_be_over = told.confirm.may_be_done() || told.may_be_returned();
        self.retention.is_short() && may_be_over && are_doomed
    }

    /// Makes a short-lived promotion available as a second cart item. `expires` says whether its
    /// orders expire soon.
    pub fn display(&self, promotion: &PromotionId, expires: bool) {
        lock(&self.displayed).push((promotion.clone(), expires));
    }

    /// A random second item for a cart, either a permanent or a short-lived promotion. Also returns
    /// whether its orders expire soon.
    pub fn something_besides(&self, promotion: &PromotionId) -> Option<(PromotionId, bool)> {
        let others: Vec<(PromotionId, bool)> = if Random.random_range(0..2) == 0 {
            let mut displayed = lock(&self.displayed).clone();
            displayed.retain(|(id, _)| id != promotion);
            displayed
        } else {
            let offers = self.offers.iter().filter(|offer| !offer.alone);
            offers
                .map(|offer| (offer.id.clone(), offer.expires))
                .collect()
        };
        (!others.is_empty()).then(|| others[Random.random_range(0..others.len())].clone())
    }

    /// The most recently changed orders.
    pub fn latest(&self) -> Vec<String> {
        lock(&self.latest).iter().cloned().collect()
    }

    /// A copy of the observations of all orders.
    pub fn book(&self) -> Book {
        lock(&self.book).clone()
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
            let protocols = self.programs().of(id);
            match machine.start(&self.net, bootstrap, protocols).await {
                Ok(Start::Runs) => {}
                Ok(Start::TooOld) => {
                    self.trace
                        .note(format_args!("{id} needs the newer program"));
                    let mut programs = self.programs();
                    programs.has_refused = true;
                    programs.older.remove(&id);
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
        self.strike();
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
    pub fn machine_comes(&self, id: u64, dc: &'static str) {
        let mut machine = self.new_machine(id, dc);
        machine.incarnation = self.incarnation();
        lock(&self.machines).insert(id, machine);
        self.set_clock(id, 0);
    }

    /// Crashes a machine and removes it permanently.
    pub fn machine_goes(&self, id: u64) {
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

/// Runs one seed to completion.
pub async fn play(seed: u64, shape: Shape) -> Trace {
    let home = home();
    let stage = Stage::new(
        Trace::new(seed, home.path()),
        home.path(),
        Retention::any(),
        |_| any_speed(),
    );
    let kept = stage.retention;
    stage.trace.note(format_args!("{kept:?}"));
    let run_max = Duration::from_millis(HELD_MS);
    let endless = |_| Err(format!("the run has not ended after {run_max:?}"));
    let played = timeout(run_max, play_on(&stage, shape)).await;
    if let Err(why) = played.unwrap_or_else(endless) {
        stage.trace.violate(why);
    }
    stage.strike();
    stage.trace.clone()
}

/// A temporary directory for one run, in memory if the system has `/dev/shm`.
pub fn home() -> tempfile::TempDir {
    tempfile::Builder::new()
        .prefix("qiang-simulation-")
        .tempdir_in(memory())
        .expect("a directory")
}

fn memory() -> PathBuf {
    let shared = Path::new("/dev/shm");
    if shared.is_dir() {
        shared.to_owned()
    } else {
        std::env::temp_dir()
    }
}

async fn play_on(stage: &Arc<Stage>, shape: Shape) -> Result<(), String> {
    let upgrades = begin_older(stage, &MACHINES.map(|(id, _)| id));
    form(stage).await?;
    let mut machines = MACHINES.to_vec();
    if Random.random_range(0..HAS_WITNESS_ONE_IN) == 0 {
        let (id, dc) = WITNESS;
        stage.machine_comes(id, dc);
        join(stage, 1, WITNESS).await?;
        machines.push(WITNESS);
    }
    create_offers(stage).await?;
    let mut users: Vec<_> = (0..shape.buyers)
        .map(|number| tokio::spawn(buyers::run(stage.clone(), number)))
        .collect();
    users.push(tokio::spawn(buyers::watch(stage.clone())));
    users.push(tokio::spawn(backup::run(stage.clone())));
    users.push(tokio::spawn(organisers::run(stage.clone())));
    users.extend((0..SHOPS).map(|shop| tokio::spawn(shop::run(stage.clone(), shop))));
    users.extend((0..PATRONS).map(|patron| tokio::spawn(patrons::run(stage.clone(), patron))));
    users.extend((0..KEEPERS).map(|keeper| tokio::spawn(doors::run(stage.clone(), keeper))));
    users.extend((0..STEWARDS).map(|steward| tokio::spawn(hours::run(stage.clone(), steward))));
    users.extend((0..FIRMS).map(|firm| tokio::spawn(partners::run(stage.clone(), firm))));
    users.extend((0..SHARDS).map(|shard| tokio::spawn(readers::follow(stage.clone(), shard))));
    let mut faults = Faults::new(machines);
    faults.upgrades = upgrades;
    let mut judge = Judge::default();
    if Random.random_range(0..GROWS_ONE_IN) == 0 {
        faults
            .grow(stage, &mut judge, vec!["a", "b", "a", "b"])
            .await?;
    }
    if Random.random_range(0..LOSES_CENTRE_ONE_IN) == 0 {
        faults.rage(stage, &mut judge, shape.faults_last / 2).await;
        faults.lose_data_centre(stage, &mut judge).await?;
        faults.rage(stage, &mut judge, shape.faults_last / 2).await;
        if Random.random_range(0..LOSES_ANOTHER_ONE_IN) == 0 && is_spread(stage) {
            faults.lose_data_centre(stage, &mut judge).await?;
        }
    } else {
        faults.rage(stage, &mut judge, shape.faults_last / 2).await;
        if Random.random_range(0..LOSES_DISK_ONE_IN) == 0 {
            faults.lose_disk(stage, &mut judge).await?;
        }
        faults.rage(stage, &mut judge, shape.faults_last / 2).await;
    }
    stage.set_quiet(true);
    faults.heal(stage).await;
    for user in users {
        user.await
            .map_err(|error| format!("a user panicked: {error}"))?;
    }
    faults.all_end().await?;
    shrink(stage).await?;
    settle(stage, &mut judge).await?;
    resolve(stage).await?;
    all_speak_newer(stage).await?;
    settle(stage, &mut judge).await?;
    judge_all(stage).await;
    if stage.trace.violation().is_none() {
        restored::judge(stage).await?;
    }
    stage.trace.note("the end");
    Ok(())
}

/// The permanent promotions, on several shards. Every second one sells out, and those that are
/// never in carts sell out first.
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

/// Starts the initial machines as one cluster.
pub async fn form(stage: &Arc<Stage>) -> Result<(), String> {
    stage.start(1, true).await;
    for machine in MACHINES.into_iter().skip(1) {
        join(stage, 1, machine).await?;
    }
    settle(stage, &mut Judge::default()).await
}

/// Adds new machines, one at a time, through node `first`.
pub async fn grow(
    stage: &Arc<Stage>,
    first: u64,
    machines: impl IntoIterator<Item = (u64, &'static str)>,
) -> Result<(), String> {
    for (id, dc) in machines {
        sleep(Duration::from_millis(
            Random.random_range(1..JOINS_EVERY_MS),
        ))
        .await;
        let mut machine = stage.new_machine(id, dc);
        machine.clock = clock_of(stage, first).await;
        lock(&stage.machines).insert(id, machine);
        join(stage, first, (id, dc)).await?;
    }
    Ok(())
}

/// Removes random nodes until each data centre has two. Every node then hosts all groups, which it
/// must to take a backup.
async fn shrink(stage: &Arc<Stage>) -> Result<(), String> {
    loop {
        let cluster = stage.newest_cluster().ok_or("nobody runs")?;
        let there = |dc: &str| {
            let nodes = cluster.nodes.iter();
            let stays = |member: &Member| member.info.dc == dc && member.duty != Duty::Leaving;
            let there = nodes.filter(|(_, member)| stays(member));
            there.map(|(id, _)| *id).collect::<Vec<u64>>()
        };
        let centres = ["a", "b"].into_iter().map(there);
        let leaving: Vec<u64> = centres.filter(|there| there.len() > 2).flatten().collect();
        if leaving.is_empty() {
            return Ok(());
        }
        let leaving = leaving[Random.random_range(0..leaving.len())];
        leave(stage, leaving).await?;
        stage.machine_goes(leaving);
    }
}

/// Removes a node and waits until the removal is complete.
pub async fn leave(stage: &Arc<Stage>, leaving: u64) -> Result<(), String> {
    remove(stage, &[leaving]).await?;
    let until = Instant::now() + SETTLE_WITHIN;
    let is_gone = |stage: &Stage| {
        let known = stage.newest_cluster();
        known.is_some_and(|known| known.removed.contains(&leaving))
    };
    while !is_gone(stage) {
        if Instant::now() >= until {
            return Err(format!("node {leaving} does not leave though all is well"));
        }
        sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

/// A machine's clock. Waits if the machine is starting.
async fn clock_of(stage: &Stage, id: u64) -> Clock {
    loop {
        let clock = lock(&stage.machines)
            .get(&id)
            .map(|machine| machine.clock.clone());
        match clock {
            Some(clock) => return clock,
            None => sleep(Duration::from_millis(1)).await,
        }
    }
}

/// Starts a machine and adds it through node `first`.
pub async fn join(
    stage: &Arc<Stage>,
    first: u64,
    (id, dc): (u64, &'static str),
) -> Result<(), String> {
    stage.start(id, false).await;
    let until = Instant::now() + SETTLE_WITHIN;
    while let Err(why) = add(stage, first, id, dc).await {
        stage.trace.note(format_args!("{id} is added -> {why}"));
        // The node may have been added although the response was lost.
        if stage.members().iter().any(|(member, _)| *member == id) {
            break;
        }
        if Instant::now() >= until {
            return Err(format!("node {id} was not added: {why}"));
        }
        sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

async fn add(stage: &Arc<Stage>, first: u64, id: u64, dc: &'static str) -> Result<(), String> {
    let process = stage.process(first);
    let process = process.ok_or_else(|| format!("node {first} does not run"))?;
    let (node, number) = (process.node.clone(), node_number(id));
    let adding = process
        .life
        .spawn(async move { node.add_node(number, &Net::address(id), dc, false).await });
    // Discard the join error. It contains a process-wide task id, which would make traces differ.
    let added = adding.await.map_err(|_| format!("node {first} is gone"))?;
    added.map(drop).map_err(|answer| format!("{answer:?}"))
}

/// Creates the permanent promotions.
pub async fn create_offers(stage: &Arc<Stage>) -> Result<(), String> {
    let process = stage.process(1).ok_or("node 1 does not run")?;
    for offer in &stage.offers {
        let terms = Terms {
            payment_timeout_ms: if offer.expires { EXPIRES_MS } else { HELD_MS },
            ..Terms::default()
        };
        let create = Command::CreatePromotion {
            promotion_id: offer.id.clone(),
            quantity: offer.quantity,
            terms: Box::new(terms),
        };
        let (service, id) = (process.service.clone(), offer.id.clone());
        let creating = process
            .life
            .spawn(async move { service.promotion(&id, create).await });
        let created = creating.await.map_err(|error| error.to_string())?;
        created.map_err(|refusal| format!("{} was not created: {refusal:?}", offer.id))?;
    }
    Ok(())
}

/// Waits until every group has its planned voters and one leader, and all replicas have applied the
/// same entries.
pub async fn settle(stage: &Arc<Stage>, judge: &mut Judge) -> Result<(), String> {
    let until = Instant::now() + SETTLE_WITHIN;
    loop {
        judge.look(stage);
        if stage.trace.violation().is_some() {
            return Ok(());
        }
        let state = unsettled(stage);
        let Some(why) = state else { return Ok(()) };
        if Instant::now() >= until {
            return Err(format!("not settled after {SETTLE_WITHIN:?}: {why}"));
        }
        sleep(Duration::from_millis(100)).await;
    }
}

fn unsettled(stage: &Stage) -> Option<String> {
    let mut seen: BTreeMap<String, (u64, u64, Option<u64>)> = BTreeMap::new();
    for (id, process) in stage.members() {
        let cluster = process.node.cluster();
        let wanted = cluster.voters();
        for group in process.node.group_statuses() {
            if !group.hosted
                || group.voters != wanted
                || !group.has_quorum
                || group.pending_entries > 0
            {
                return Some(format!(
                    "node {id} group {}: {group:?}, wanted {wanted:?}",
                    group.group
                ));
            }
            let state = (group.applied_index, group.term, group.leader);
            let other = *seen.entry(group.group.clone()).or_insert(state);
            if other != state {
                return Some(format!(
                    "group {}: node {id} is at {state:?}, another at {other:?}",
                    group.group
                ));
            }
        }
    }
    None
}

/// Retries every order in doubt until its outcome is known, as its buyer would.
async fn resolve(stage: &Arc<Stage>) -> Result<(), String> {
    let mut orders: Vec<(String, Told)> = stage.book().into_iter().collect();
    orders.retain(|(_, told)| told.in_doubt && told.granted.is_none());
    let began = Instant::now();
    for some in orders.chunks(RESOLVED_AT_ONCE) {
        if began.elapsed() > OUTSIDERS_ASKED_FOR {
            switch_outsiders_off(stage);
        }
        try_join_all(some.iter().map(|(order, _)| resolve_one(stage, order))).await?;
    }
    Ok(())
}

fn switch_outsiders_off(stage: &Stage) {
    let members: Vec<u64> = stage.members().into_iter().map(|(id, _)| id).collect();
    for id in stage.machines() {
        if !members.contains(&id) {
            stage.trace.note(format_args!("{id} is switched off"));
            stage.machine_goes(id);
        }
    }
}

async fn resolve_one(stage: &Arc<Stage>, order: &str) -> Result<(), String> {
    let mut until = Instant::now() + SETTLE_WITHIN;
    let mut meets_outsiders = stage.machines().len() > stage.members().len();
    while !buyers::grab(stage, order).await {
        if Instant::now() >= until {
            // By chance, every retry may have gone to a machine outside the cluster.
            if !std::mem::take(&mut meets_outsiders) {
                return Err(format!("order {order} gets no answer though all is well"));
            }
            switch_outsiders_off(stage);
            until = Instant::now() + SETTLE_WITHIN;
        }
        sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}
