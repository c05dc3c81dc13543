//! Injects random faults and admin operations.
//!
//! Faults come in bursts of one to five. A pause without faults follows, so that the cluster
//! regains its quorum. It then accepts new writes, which the next burst puts at risk. A third of
//! the faults last slightly longer than a lease.
//!
//! These are the faults, with those that the `environment` and the product's hooks add:
//! - Processes: one or several are killed, and restarted after 10 ms to 4 s. Others are paused as
//!   by SIGSTOP, or shut down gracefully as in a rolling restart.
//! - Disks: a kill keeps a random prefix of the unsynced writes. Syncs are slow. A disk hangs and
//!   then loses power. A disk is full until space is freed.
//! - Network: nodes are isolated, data centres are partitioned, or a link fails in one direction.
//!   Frames are delayed, dropped, duplicated and reordered.
//! - Clocks: wall clocks are set up to 20 s ahead or behind. Monotonic clocks run up to 15 % fast
//!   or slow.
//! - Threads: messages between Raft's tasks are delayed by up to 60 ms. So is the sequencer, before
//!   and after it decides, and by up to 150 ms if it leads without a lease.
//! - Capacity: a third of the queues hold only 3 to 8 items instead of a thousand or more.
//!   Snapshots, flows and log reads arrive in tiny pieces.
//! - Operators: they transfer the leadership, prefer the other data centre, and drain, add and
//!   remove nodes.
//!
//! Invariant: every fault ends by itself after some time, and `heal` ends them all.

mod lost_data_centre;
mod lost_disk;
mod lost_site;
mod upgrade;

pub use lost_data_centre::{has_planned_voters, remove};
pub use upgrade::{begin_older, wait_for_newer_protocol};

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use qiang_engine::routing::shard_of;
use qiang_raft::ClusterChange;
use qiang_raft::runtime::Random;
use rand::RngExt;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::checks::invariants::InvariantChecker;
use crate::environment::net::{Net, Quality};
use crate::sim::Sim;
use crate::workloads::arrivals::burst;

/// The maximum number of faults in a burst. Bursts make faults overlap.
const BURST_FAULTS_MAX: u32 = 5;

/// The maximum pause between two bursts. It is enough for a few elections.
const CALM_MS_MAX: u128 = 1_500;

/// The maximum time between a node's drain and its stop in a graceful shutdown.
const NOTICE_MS: u64 = 500;

/// How often invariants are checked between bursts.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How often the injector ends faults whose time is up. The interval is short enough to produce
/// faults that last only slightly longer than a lease.
const END_EVERY: Duration = Duration::from_millis(10);

/// The fault injector of a cluster.
pub struct Faults {
    /// The target machines and their data centres, in ascending order.
    machines: Vec<(u64, &'static str)>,
    /// Whether extra nodes may join and clocks may jump.
    others_join: bool,
    /// Whether a rolling upgrade runs during the faults.
    pub upgrades: bool,
    /// Crashed machines, and when each restarts.
    down: BTreeMap<u64, Instant>,
    /// Paused processes, and when each resumes.
    paused: BTreeMap<u64, Instant>,
    /// Processes in graceful shutdown, each with the task that performs it.
    stopping: BTreeMap<u64, JoinHandle<()>>,
    /// Machines with a stalled disk, and when each loses power.
    stalled: BTreeMap<u64, Instant>,
    /// Machines with a full disk, and when each gets space and restarts.
    full: BTreeMap<u64, Instant>,
    healed_at: Instant,
    /// The largest offset that any clock has had.
    furthest_ahead_ms: i64,
    /// The id of the next machine that joins.
    next_machine: u64,
    /// The temporary extra node and its data centre, if there is one.
    extra_node: Option<(u64, &'static str)>,
    /// The machines of a lost data centre. Some may be running again.
    lost: Vec<u64>,
    /// Background admin tasks, which are joined at the end.
    operators: Vec<JoinHandle<()>>,
    /// The prefix of the order ids in bursts.
    burst_prefix: &'static str,
    /// The bursts of orders that were sent when a process resumed or the network healed.
    bursts: Vec<JoinHandle<Vec<String>>>,
}

impl Faults {
    /// An injector for these machines. It also adds and removes temporary nodes.
    pub fn new(machines: impl IntoIterator<Item = (u64, &'static str)>) -> Self {
        let machines: Vec<_> = machines.into_iter().collect();
        let last = machines.last().map_or(0, |(id, _)| *id);
        Faults {
            machines,
            others_join: true,
            upgrades: false,
            down: BTreeMap::new(),
            paused: BTreeMap::new(),
            stopping: BTreeMap::new(),
            stalled: BTreeMap::new(),
            full: BTreeMap::new(),
            healed_at: Instant::now(),
            furthest_ahead_ms: 0,
            next_machine: last + 1,
            extra_node: None,
            lost: Vec::new(),
            operators: Vec::new(),
            burst_prefix: "c",
            bursts: Vec::new(),
        }
    }

    /// An injector for a cluster that is still growing, so some machines may not exist yet. It adds
    /// no nodes, and does not change the clock that the machines share.
    pub fn during_growth(machines: impl IntoIterator<Item = (u64, &'static str)>) -> Self {
        Faults { others_join: false, burst_prefix: "a", ..Faults::new(machines) }
    }

    /// Injects bursts of faults for the duration `lasts`, with a calm period after each burst.
    pub async fn inject(
        &mut self,
        sim: &Arc<Sim>,
        checker: &mut InvariantChecker,
        lasts: Duration,
    ) {
        let end = Instant::now() + lasts;
        while Instant::now() < end && sim.trace.violation().is_none() {
            for _ in 0..Random.random_range(1..=BURST_FAULTS_MAX) {
                // Sometimes the next fault follows almost immediately.
                let pause_ms = if Random.random_range(0..4) == 0 { 40 } else { 400 };
                let pause = Duration::from_millis(Random.random_range(10..pause_ms));
                let until = Instant::now() + pause;
                while Instant::now() < until {
                    sleep(END_EVERY).await;
                    self.end_expired_faults(sim).await;
                }
                self.next(sim).await;
                checker.check(sim);
            }
            self.calm(sim, checker).await;
        }
    }

    /// Waits until all faults have ended, and then a little longer. Under constant faults no shard
    /// would have a quorum, so nothing would be granted that a fault could lose.
    async fn calm(&mut self, sim: &Arc<Sim>, checker: &mut InvariantChecker) {
        let mut left_ms = Random.random_range(0..CALM_MS_MAX);
        while sim.trace.violation().is_none() {
            for _ in 0..POLL_INTERVAL.as_millis() / END_EVERY.as_millis() {
                sleep(END_EVERY).await;
                self.end_expired_faults(sim).await;
            }
            checker.check(sim);
            if self.are_over() {
                let Some(less) = left_ms.checked_sub(POLL_INTERVAL.as_millis()) else {
                    return;
                };
                left_ms = less;
            }
        }
    }

    fn any_machine(&self) -> (u64, &'static str) {
        self.machines[Random.random_range(0..self.machines.len())]
    }

    async fn next(&mut self, sim: &Arc<Sim>) {
        self.end_expired_faults(sim).await;
        if self.upgrades {
            self.upgrade_step(sim);
        }

        let (id, dc) = self.any_machine();
        let (other, _) = self.any_machine();
        match Random.random_range(0..100) {
            0..=9 => self.crash(sim, id),
            10..=13 => self.stop_gracefully(sim, id),
            // Crash several machines at once, perhaps a whole data centre.
            14..=16 => {
                let mut ids: Vec<u64> = self.machines.iter().map(|(id, _)| *id).collect();
                ids.retain(|_| Random.random_range(0..2) == 0);
                for id in ids {
                    self.crash(sim, id);
                }
            }
            17..=32 | 97..=99 => self.pause(sim, id),
            33..=40 => self.isolate(sim, id),
            41..=50 if id != other => {
                sim.trace.note(format_args!("the link from {id} to {other} is cut"));
                sim.net.cut(id, other);
                self.heals_in(mostly_short_ms(100));
            }
            51..=56 => self.partition(sim),
            57..=63 => {
                let bad = Random.random_range(0..2) == 0;
                sim.trace.note(if bad { "the network is bad" } else { "the network is good" });
                sim.net.set_quality(if bad { Quality::BAD } else { Quality::GOOD });
            }
            64..=69 if self.others_join => {
                let ahead_ms = Random.random_range(-20_000..20_000_i64);
                sim.trace.note(format_args!("the clock of {id} is {ahead_ms} ms ahead"));
                self.furthest_ahead_ms = self.furthest_ahead_ms.max(ahead_ms);
                sim.set_clock(id, ahead_ms);
            }
            70..=81 => {
                change(sim, ClusterChange::Lead { node_id: id });
            }
            82..=84 => {
                change(sim, ClusterChange::PreferDc { dc: dc.to_owned() });
            }
            85..=87 => {
                let drain = Random.random_range(0..2) == 0;
                change(sim, ClusterChange::Drain { node_id: id, drain });
            }
            88..=91 if self.others_join => self.join_or_leave(sim).await,
            92..=94 => self.stall(sim, id),
            95..=96 => self.fill(sim, id),
            _ => {}
        }
    }

    /// Whether all faults have ended, except for network quality and clock skew.
    fn are_over(&self) -> bool {
        self.down.is_empty()
            && self.paused.is_empty()
            && self.stopping.is_empty()
            && self.stalled.is_empty()
            && self.full.is_empty()
            && self.healed_at <= Instant::now()
    }

    fn heals_in(&mut self, ms: u64) {
        self.healed_at = self.healed_at.max(Instant::now() + Duration::from_millis(ms));
    }

    fn crash(&mut self, sim: &Arc<Sim>, id: u64) {
        self.crash_for(sim, id, mostly_short_ms(10));
    }

    fn crash_for(&mut self, sim: &Arc<Sim>, id: u64, ms: u64) {
        // A machine that has not joined yet may be listed as down although the operator has started
        // it.
        if self.down.contains_key(&id) && sim.process(id).is_none() {
            return;
        }
        sim.trace.note(format_args!("{id} crashes for {ms} ms"));
        self.clear_faults(id);
        sim.crash(id);
        self.down.insert(id, Instant::now() + Duration::from_millis(ms));
    }

    /// Forgets all pending faults of a machine.
    fn clear_faults(&mut self, id: u64) {
        self.down.remove(&id);
        self.paused.remove(&id);
        self.stopping.remove(&id);
        self.stalled.remove(&id);
        self.full.remove(&id);
    }

    fn pause(&mut self, sim: &Arc<Sim>, id: u64) {
        let Some(process) = sim.process(id) else {
            return;
        };
        let ms = mostly_short_ms(50);
        sim.trace.note(format_args!("{id} is paused for {ms} ms"));
        process.life.pause();
        self.paused.insert(id, Instant::now() + Duration::from_millis(ms));
    }

    /// Shuts a node down gracefully, as in a rolling restart: it transfers its leaderships, waits
    /// briefly, and stops.
    fn stop_gracefully(&mut self, sim: &Arc<Sim>, id: u64) {
        let Some(process) = sim.process(id) else {
            return;
        };
        if self.stopping.contains_key(&id) {
            return;
        }
        sim.trace.note(format_args!("{id} shuts down gracefully"));
        let (node, notice) = (process.node.clone(), Random.random_range(0..NOTICE_MS));
        let stopping = process.life.spawn(async move {
            node.drain().await;
            sleep(Duration::from_millis(notice)).await;
            node.stop().await;
        });
        self.stopping.insert(id, stopping);
    }

    /// Stalls a disk and soon cuts the power, so that entries the node has sent to others are not
    /// synced locally.
    fn stall(&mut self, sim: &Arc<Sim>, id: u64) {
        if self.down.contains_key(&id) {
            return;
        }
        sim.trace.note(format_args!("the disk of {id} hangs"));
        sim.stall_disk(id, Duration::from_secs(2));
        self.stalled
            .insert(id, Instant::now() + Duration::from_millis(Random.random_range(20..300)));
    }

    /// Fills a disk, even if writes are waiting to be synced. The node keeps running without those
    /// writes.
    fn fill(&mut self, sim: &Arc<Sim>, id: u64) {
        if self.down.contains_key(&id) {
            return;
        }
        let ms = mostly_short_ms(20);
        sim.trace.note(format_args!("the disk of {id} is full for {ms} ms"));
        sim.fill_disk(id);
        self.full.insert(id, Instant::now() + Duration::from_millis(ms));
    }

    fn isolate(&mut self, sim: &Arc<Sim>, id: u64) {
        sim.trace.note(format_args!("{id} is cut off"));
        for other in 1..self.next_machine {
            sim.net.cut(id, other);
            sim.net.cut(other, id);
        }
        self.heals_in(mostly_short_ms(100));
    }

    /// Partitions the two data centres from each other.
    fn partition(&mut self, sim: &Arc<Sim>) {
        sim.trace.note("the data centres are partitioned");
        for (one, dc) in &self.machines {
            for (other, other_dc) in &self.machines {
                if dc != other_dc {
                    sim.net.cut(*one, *other);
                }
            }
        }
        self.heals_in(mostly_short_ms(100));
    }

    async fn join_or_leave(&mut self, sim: &Arc<Sim>) {
        if let Some((extra_node, _)) = self.extra_node {
            change(sim, ClusterChange::Remove { node_id: extra_node, force: false });
            return;
        }
        let dc = if self.next_machine.is_multiple_of(2) { "a" } else { "b" };
        self.add_extra_node(sim, dc).await;
    }

    /// Adds a temporary node, which may be removed again later.
    async fn add_extra_node(&mut self, sim: &Arc<Sim>, dc: &'static str) {
        let id = self.next_machine;
        self.next_machine += 1;
        self.extra_node = Some((id, dc));
        sim.trace.note(format_args!("{id} joins"));
        sim.add_machine(id, dc);
        sim.start(id, false).await;
        if let Some(process) = sim.any_process() {
            let node = process.node.clone();
            process.life.spawn(async move {
                node.admin().add_node(id, &Net::address(id), dc, false).await
            });
        }
    }

    async fn end_expired_faults(&mut self, sim: &Arc<Sim>) {
        let now = Instant::now();
        for id in take_expired(&mut self.paused, now) {
            if let Some(process) = sim.process(id) {
                sim.trace.note(format_args!("{id} resumes"));
                process.life.resume();
                self.send_bursts(sim);
            }
        }

        for id in take_expired(&mut self.stalled, now) {
            self.crash_for(sim, id, Random.random_range(10..100));
        }
        for id in take_expired(&mut self.full, now) {
            self.crash_for(sim, id, Random.random_range(10..100));
        }

        let ended = self.stopping.extract_if(.., |_, stopping| stopping.is_finished());
        for (id, _) in ended.collect::<Vec<_>>() {
            self.crash_for(sim, id, mostly_short_ms(10));
        }

        for id in take_expired(&mut self.down, now) {
            sim.trace.note(format_args!("{id} starts"));
            sim.start(id, false).await;
        }

        if self.healed_at <= now && sim.net.heal() {
            self.send_bursts(sim);
        }
        self.retire_extra_node(sim);
    }

    /// Switches the temporary node off once it has left the cluster.
    fn retire_extra_node(&mut self, sim: &Arc<Sim>) {
        let Some((extra_node, _)) = self.extra_node else {
            return;
        };
        let gone = sim
            .processes()
            .iter()
            .any(|(_, process)| process.node.cluster().removed.contains(&extra_node));
        if gone {
            sim.trace.note(format_args!("{extra_node} has left"));
            sim.remove_machine(extra_node);
            self.extra_node = None;
        }
    }

    /// Sends a burst of orders to each shard whose leader has no lease. If the leader regains its
    /// lease during the burst, it rejects some of the orders and accepts others.
    fn send_bursts(&mut self, sim: &Arc<Sim>) {
        let statuses = sim.processes().into_iter();
        let without_lease: BTreeSet<String> = statuses
            .flat_map(|(_, process)| process.node.status().group_statuses())
            .filter(|group| group.leads && !group.has_quorum)
            .map(|group| group.group)
            .collect();
        for (number, offer) in sim.offers.iter().enumerate() {
            if without_lease.contains(&shard_of(&offer.id).to_string()) {
                let name = format!("{}-{}", self.burst_prefix, self.bursts.len());
                let placed = burst(sim.clone(), number, name);
                self.bursts.push(tokio::spawn(placed));
            }
        }
    }

    /// Ends all faults.
    pub async fn heal(&mut self, sim: &Arc<Sim>) {
        sim.trace.note("all faults are healed");

        // Remove the lost machines, because requests to them would only time out.
        for id in self.lost.drain(..) {
            sim.remove_machine(id);
        }

        self.upgrade_all(sim);
        for id in std::mem::take(&mut self.stopping).into_keys() {
            self.crash_for(sim, id, 0);
        }

        let now = Instant::now();
        self.healed_at = now;
        self.paused.values_mut().for_each(|until| *until = now);
        self.stalled.values_mut().for_each(|until| *until = now);
        self.full.values_mut().for_each(|until| *until = now);
        self.down.values_mut().for_each(|until| *until = now);
        sim.net.set_quality(Quality::GOOD);

        // Ending a fault can crash its machine. The second pass starts those machines again.
        self.end_expired_faults(sim).await;
        self.down.values_mut().for_each(|until| *until = now);
        self.end_expired_faults(sim).await;

        if self.others_join {
            // Set all clocks to the one that is furthest ahead. Setting them back to true time
            // would delay the deadlines that were computed from that clock.
            for id in sim.machines() {
                sim.set_clock(id, self.furthest_ahead_ms);
            }
        }
        assert!(sim.clocks_agree(), "healed clocks agree");
    }

    /// Waits for all bursts and admin tasks.
    pub async fn join_tasks(self) -> Result<(), String> {
        for operator in self.operators {
            operator.await.map_err(|error| format!("an operator panicked: {error}"))?;
        }
        for burst in self.bursts {
            burst.await.map_err(|error| format!("a burst of orders panicked: {error}"))?;
        }
        Ok(())
    }
}

/// A random fault duration between `shortest` and four seconds.
///
/// About half of the durations are shorter than a lease or an election, because bugs are most
/// likely around those durations. Many are longer than a lease but shorter than an election. The
/// leader then loses its lease, but has no successor yet and may get the lease back.
fn mostly_short_ms(shortest: u64) -> u64 {
    if Random.random_range(0..3) == 0 {
        return Random.random_range(240..500);
    }
    let longest = [150, 300, 600, 4_000][Random.random_range(0..4)];
    Random.random_range(shortest..longest)
}

/// Removes and returns the machines whose fault has expired.
fn take_expired(until: &mut BTreeMap<u64, Instant>, now: Instant) -> Vec<u64> {
    let over = until.extract_if(.., |_, until| *until <= now);
    over.map(|(id, _)| id).collect()
}

/// Sends a cluster change to a random node without waiting for the response.
fn change(sim: &Arc<Sim>, change: ClusterChange) {
    sim.trace.note(format_args!("{change:?}"));
    if let Some(process) = sim.any_process() {
        let node = process.node.clone();
        process.life.spawn(async move { node.admin().change_cluster(change).await });
    }
}
