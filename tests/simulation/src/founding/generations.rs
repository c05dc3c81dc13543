//! One random run in which a cluster of four nodes gets a second generation: by a restore, a
//! rebuild, a forced recovery, or a recovery in both data centres. Some runs add a third
//! generation, a second node or a wrong clock. Meanwhile the old nodes are down, cut off from each
//! other, or running without contact. They return at random times, among crashes and partitions. In
//! some runs they speak only the previous protocol. Finally the winner is lost, or an operator
//! reverses the verdict.
//!
//! Invariants:
//! - Once the leaders of the generations have been in contact for five seconds, exactly one
//!   generation grants. If the clocks are right, it is the one that the manual names
//!   (docs/internals/generations.md#the-verdict).
//! - Three generations may all stop, and then name the command that resumes one.
//! - A replacement wins if an operator has taken over there before any contact. An old cluster that
//!   restarts must then not sell at all.
//! - The losers do not sell after a restart, even if the winner is lost.

use std::fs::File;
use std::io::BufReader;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::join_all;
use qiang_engine::executor::SingleThread;
use qiang_engine::{ChangeSetId, PromotionId, Replica, protocol};
use qiang_raft::backup::{Reader, write_state};
use qiang_raft::runtime::Random;
use qiang_raft::{GroupStatus, Node};
use qiang_storage::node_number;
use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio::time::{Instant, sleep};

use super::host::{Host, HostSettings};
use super::mistakes::grab;
use super::{Deployment, SETTLE_WITHIN};
use crate::environment::binaries::PREVIOUS_RELEASE;
use crate::environment::machine::{Process, true_clock};
use crate::environment::net::Net;
use crate::scenario::home;
use crate::trace::Trace;
use crate::workloads::backups;

/// The hosts of the first generation. Hosts with odd numbers are in data centre a.
const FOUNDERS: usize = 4;

/// How many hosts `--peers` lists: the founders, and those that restores may use.
const LISTED: u64 = 7;

/// The time in the invariant.
const DECIDED_WITHIN: Duration = Duration::from_secs(5);

/// The quorum times are exact only to within this time.
const QUORUM_TIMES_PRECISION: Duration = Duration::from_secs(3);

/// How long the old nodes take to return.
const RETURN_LASTS_MS_MAX: u64 = 5_000;

/// The interval of grabs and of faults.
const STEP: Duration = Duration::from_millis(100);

/// More orders than a new generation grants with its first sale.
const MANY_ORDERS: usize = 12;

/// How far a wrong clock is off.
const SKEW_MS_MAX: i64 = 60_000;

/// In the seeds that are a multiple of this, a replacement takes over early from the previous
/// release. Random choices rarely combine all that.
const DIRECTED_EVERY: u64 = 4;

/// How a generation is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Birth {
    Restore,
    Rebuild,
    /// One node continues alone, so the other three can still form a quorum.
    ForcedRecovery,
    RecoveryOnBothSides,
}

/// The first generation's state while the second one is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OldCluster {
    Down,
    /// Its nodes run, but none reaches another.
    Scattered,
    /// It has a quorum, but no contact with the new generation.
    Running,
}

/// The hosts of one generation.
struct Side {
    /// Their places in the deployment.
    places: Vec<usize>,
    /// Whether buyers use it before the generations have met.
    is_used: bool,
}

struct Run {
    deployment: Deployment,
    /// When the site's clock was created.
    began: Instant,
    promotion: PromotionId,
    sides: Vec<Side>,
    /// The side that must win, if the manual names one.
    expected: Option<usize>,
    orders: u64,
}

/// Runs one seed to completion.
pub async fn play(seed: u64) -> Trace {
    let home = home();
    let trace = Trace::new(seed, home.path());
    let peers = (1..=LISTED).map(Net::name).collect();
    let mut run = Run {
        deployment: Deployment::of(&trace, home.path(), FOUNDERS, peers, FOUNDERS),
        began: Instant::now(),
        promotion: PromotionId::new("P").expect("an id"),
        sides: vec![Side { places: (0..FOUNDERS).collect(), is_used: true }],
        expected: None,
        orders: 0,
    };
    if let Err(why) = run.play(seed.is_multiple_of(DIRECTED_EVERY)).await {
        trace.violate(why);
    }
    run.deployment.hosts.iter_mut().for_each(Host::crash);
    trace
}

fn one_in(cases: u32) -> bool {
    Random.random_range(0..cases) == 0
}

fn any<T: Copy>(choices: &[T]) -> T {
    *choices.choose(&mut Random).expect("there are choices")
}

impl Run {
    async fn play(&mut self, is_directed: bool) -> Result<(), String> {
        let births = [
            Birth::Restore,
            Birth::Restore,
            Birth::Rebuild,
            Birth::ForcedRecovery,
            Birth::ForcedRecovery,
            Birth::RecoveryOnBothSides,
        ];
        let birth = any(if is_directed { &births[1..3] } else { &births });
        if is_directed || matches!(birth, Birth::Restore | Birth::Rebuild) && one_in(2) {
            self.note(format!("the old nodes run {}", PREVIOUS_RELEASE.name));
            for host in &mut self.deployment.hosts {
                host.settings.protocols = protocol::OLDEST..=protocol::PREVIOUS;
            }
        }

        self.deployment.settle().await?;
        self.deployment.create(&self.promotion, 1 << 20).await?;
        // Both sides have these orders, so they must count for neither.
        self.sell(0, MANY_ORDERS).await?;
        let backup = self.back_up().await?;
        let rebuilt = self.rebuild_from(&backup)?;

        let old = any(&[OldCluster::Down, OldCluster::Scattered, OldCluster::Running]);
        let is_used = !one_in(4);
        self.note(format!("{birth:?}, {old:?}, used: {is_used}"));
        self.expected = Some(usize::from(is_used && old != OldCluster::Running));

        match birth {
            Birth::Restore | Birth::Rebuild => {
                self.disturb(old).await;
                let file = if birth == Birth::Restore { &backup } else { &rebuilt };
                self.restore(file, is_used).await?;
            }
            Birth::ForcedRecovery => self.recover_one_node(old, is_used).await?,
            Birth::RecoveryOnBothSides => self.recover_both_sides(is_used).await?,
        }

        if is_directed || birth != Birth::RecoveryOnBothSides && one_in(3) {
            self.take_over_early(old).await?;
        } else if is_used && self.expected == Some(0) {
            self.send_buyers_to(any(&[0, 1])).await?;
        }

        if one_in(4) {
            self.expected = None;
            self.restore(any(&[&backup, &rebuilt]), one_in(2)).await?;
        }

        sleep(QUORUM_TIMES_PRECISION).await;
        self.reunite().await?;
        let winner = self.check_one_grants().await?;
        if self.expected.is_some_and(|expected| expected != winner) {
            return Err(format!("generation {winner} has won, against the rule"));
        }

        if one_in(2) { self.lose_winner(winner).await } else { self.reverse(winner).await }
    }

    /// The old cluster runs beside its replacement. The side that has the buyers must win.
    async fn send_buyers_to(&mut self, side: usize) -> Result<(), String> {
        self.note(format!("only generation {side} has buyers"));
        self.sides[1 - side].is_used = false;
        self.expected = Some(side);
        self.sell(side, if side == 0 { MANY_ORDERS } else { 1 }).await
    }

    /// The operator takes over on the replacement before any contact. It must then win, even if it
    /// has sold nothing, its clock is wrong, or the old cluster has kept selling.
    async fn take_over_early(&mut self, old: OldCluster) -> Result<(), String> {
        self.note("generation 1 takes over before any contact".to_owned());
        let Process { life, node, .. } = self.process(any(&self.sides[1].places))?;
        let can_old_side_win = |node: &Node| {
            let replacement = node.status().generations().and_then(|it| it.replacement);
            replacement.is_some_and(|it| it.old_side_can_win)
        };
        wait_until("the replacement warns", || can_old_side_win(&node)).await?;

        let admin = node.admin().clone();
        let done = life.spawn(async move { admin.take_over().await }).await;
        let done = done.map_err(|_| "the node is gone")?;
        done.map_err(|response| format!("the early take-over failed: {response:?}"))?;
        if can_old_side_win(&node) {
            return Err("the replacement still warns after its take-over".to_owned());
        }
        self.expected = Some(1);

        if old == OldCluster::Running {
            self.sell(0, MANY_ORDERS).await?;
            // A running cluster sells until the verdict arrives. After a restart, it must not sell.
            self.sides[0].is_used = one_in(2);
            if self.sides[0].is_used {
                self.crash_side(0);
            }
        }

        if one_in(2) {
            self.crash_side(1);
            sleep(STEP).await;
            for place in &self.sides[1].places {
                self.deployment.hosts[*place].start();
            }
            self.wait_for_leaders(1..2).await?;
        }
        Ok(())
    }

    fn crash_side(&mut self, side: usize) {
        for place in &self.sides[side].places {
            self.deployment.hosts[*place].crash();
        }
    }

    fn note(&self, what: String) {
        self.deployment.site.trace.note(what);
    }

    fn process(&self, place: usize) -> Result<Process, String> {
        let process = self.deployment.hosts[place].process();
        process.ok_or_else(|| format!("host {} does not run", place + 1))
    }

    async fn back_up(&self) -> Result<PathBuf, String> {
        let path = self.deployment.site.home.join("backup");
        let file = backups::take(&self.process(0)?).await?;
        std::fs::write(&path, file).map_err(|error| error.to_string())?;
        Ok(path)
    }

    /// Writes the file that a rebuild from SQL tables restores. It has only the shards' state and
    /// the history id.
    fn rebuild_from(&self, backup: &Path) -> Result<PathBuf, String> {
        let history = self.process(0)?.node.history();
        let path = backup.with_extension("rebuilt");
        let write = || -> Result<(), Box<dyn std::error::Error>> {
            let mut reader = Reader::begin(BufReader::new(File::open(backup)?))?;
            let cut = reader.next_group()?.ok_or("the backup is empty")?;
            let at = reader.header().at;
            let mut state = Replica::load(&mut reader, 1, &SingleThread)?;
            state.last_change_set = ChangeSetId::default();
            let out = File::create(&path)?;
            Ok(write_state(&mut state, None, &history, cut.index, at, "", out)?)
        };
        write().map_err(|error| error.to_string())?;
        Ok(path)
    }

    /// Cuts these hosts off from all others, also from later ones.
    fn isolate(&self, places: &[usize]) {
        let net = &self.deployment.site.net;
        let numbers: Vec<u64> = places.iter().map(|place| *place as u64 + 1).collect();
        for other in (1..=LISTED + 1).filter(|other| !numbers.contains(other)) {
            for number in &numbers {
                net.cut(*number, other);
                net.cut(other, *number);
            }
        }
    }

    /// Puts the first generation into this state.
    async fn disturb(&mut self, old: OldCluster) {
        let places = self.sides[0].places.clone();
        self.isolate(&places);
        for place in places {
            match old {
                OldCluster::Down => self.deployment.hosts[place].crash(),
                OldCluster::Scattered => self.isolate(&[place]),
                OldCluster::Running => {}
            }
        }
        sleep(STEP).await;
    }

    /// Restores `file` on a new host. Sometimes its clock is wrong, or a second node joins it.
    async fn restore(&mut self, file: &Path, is_used: bool) -> Result<(), String> {
        let site = self.deployment.site.clone();
        let first = self.deployment.hosts.len();
        let number = first as u64 + 1;
        let clock = one_in(5).then(|| {
            self.expected = None;
            let clock = true_clock(self.began);
            clock.set_ahead_ms(Random.random_range(-SKEW_MS_MAX..SKEW_MS_MAX));
            clock
        });

        let settings = |number, peers| HostSettings {
            peers,
            clock: clock.clone(),
            ..HostSettings::of(number)
        };
        let mut hosts = vec![Host::with(number, &site, settings(number, None))];
        hosts[0].restore(file)?;
        if one_in(3) {
            let peers = Some(vec![Net::name(number)]);
            hosts.push(Host::with(number + 1, &site, settings(number + 1, peers)));
        }

        let places: Vec<usize> = (first..first + hosts.len()).collect();
        self.isolate(&places);
        for mut host in hosts {
            site.net.publish(host.number);
            host.start();
            self.deployment.hosts.push(host);
        }

        let voters = places.len();
        let is_complete = |group: &GroupStatus| group.voters.len() == voters && !group.changing;
        for place in &places {
            let is_ready = |it: Process| it.node.status().group_statuses().iter().all(is_complete);
            let has_grown = || self.process(*place).is_ok_and(is_ready);
            wait_until("a restored cluster has its nodes", has_grown).await?;
        }

        self.add_side(places, is_used).await
    }

    async fn recover_one_node(&mut self, old: OldCluster, is_used: bool) -> Result<(), String> {
        let lost = node_number(self.process(2)?.node.node_id());
        self.sides[0].places.remove(0);
        self.disturb(old).await;
        if old == OldCluster::Running {
            self.wait_for_leaders(0..1).await?;
        }
        self.recover(0, "a", vec![lost]).await?;
        self.add_side(vec![0], is_used).await
    }

    async fn recover_both_sides(&mut self, is_used: bool) -> Result<(), String> {
        self.expected = None;
        self.sides.clear();
        self.isolate(&[0, 2]);
        self.isolate(&[1, 3]);
        self.recover(0, "a", Vec::new()).await?;
        self.recover(1, "b", Vec::new()).await?;
        self.add_side(vec![0, 2], one_in(2)).await?;
        self.add_side(vec![1, 3], is_used).await
    }

    async fn recover(&self, place: usize, dc: &'static str, lost: Vec<u64>) -> Result<(), String> {
        // The survivors must first notice that the others are gone.
        sleep(10 * STEP).await;
        let Process { life, node, .. } = self.process(place)?;
        let recovered = life.spawn(async move { node.admin().recover(dc, &lost, true).await });
        let recovered = recovered.await.map_err(|_| "the node is gone")?;
        recovered.map(drop).map_err(|error| error.to_string())
    }

    /// Adds a new generation. If it `is_used`, it sells once.
    async fn add_side(&mut self, places: Vec<usize>, is_used: bool) -> Result<(), String> {
        self.sides.push(Side { places, is_used });
        let side = self.sides.len() - 1;
        self.wait_for_leaders(side..side + 1).await?;
        self.sell(side, usize::from(is_used)).await
    }

    /// Sends grabs to a generation until it has granted at least this many.
    async fn sell(&mut self, side: usize, orders: usize) -> Result<(), String> {
        let until = Instant::now() + SETTLE_WITHIN;
        let mut granted = 0;
        while granted < orders {
            let results = join_all(self.send_grabs(side)).await;
            granted += results.into_iter().filter(|is_granted| *is_granted).count();
            if Instant::now() >= until {
                return Err(format!("generation {side} does not sell by itself"));
            }
            sleep(STEP).await;
        }
        Ok(())
    }

    /// Sends a grab to every running node of a generation.
    fn send_grabs(&mut self, side: usize) -> Vec<impl Future<Output = bool> + use<>> {
        let mut grabs = Vec::new();
        for place in &self.sides[side].places {
            if let Some(process) = self.deployment.hosts[*place].process() {
                self.orders += 1;
                grabs.push(grab(process, &self.promotion, &format!("o-{}", self.orders)));
            }
        }
        grabs
    }

    /// The generations that grant a grab which is sent now.
    async fn granting(&mut self) -> Vec<usize> {
        let sides = 0..self.sides.len();
        let grabs: Vec<_> = sides.map(|side| join_all(self.send_grabs(side))).collect();
        let results = join_all(grabs).await.into_iter().enumerate();
        let granting = results.filter(|(_, granted)| granted.contains(&true));
        granting.map(|(side, _)| side).collect()
    }

    /// Brings the old nodes back, while buyers try every generation that they have used. Without
    /// faults, a generation that was replaced during its outage must not grant at all.
    async fn reunite(&mut self) -> Result<(), String> {
        let has_faults = one_in(2);
        self.note(format!("the old nodes return; faults: {has_faults}"));
        if self.expected == Some(0) && one_in(2) {
            self.crash_side(0);
        }
        if !has_faults {
            self.deployment.site.net.heal();
        }

        let mut of_old = Vec::new();
        let lasts = Duration::from_millis(Random.random_range(0..RETURN_LASTS_MS_MAX));
        let until = Instant::now() + lasts;
        while Instant::now() < until {
            sleep(STEP).await;
            if has_faults {
                self.inject_fault();
            } else if one_in(3) {
                self.deployment.hosts[any(&self.sides[0].places)].start();
            }
            for side in 0..self.sides.len() {
                let grabs = self.sides[side].is_used.then(|| self.send_grabs(side));
                of_old.extend(grabs.into_iter().flatten().filter(|_| side == 0));
            }
        }

        self.deployment.site.net.heal();
        self.deployment.start_all().await;
        let has_sold = join_all(of_old).await.contains(&true);
        if has_sold && !has_faults && self.expected == Some(1) {
            return Err("oversold: the old cluster sold before it had asked its peers".to_owned());
        }
        Ok(())
    }

    fn inject_fault(&mut self) {
        let place = Random.random_range(0..self.deployment.hosts.len());
        match Random.random_range(0..8) {
            0 => self.deployment.hosts[place].crash(),
            1 => {
                self.deployment.site.net.heal();
            }
            _ => self.deployment.random_event(),
        }
    }

    async fn wait_for_leaders(&self, sides: Range<usize>) -> Result<(), String> {
        let has_leader = |side: &Side, group: fn(&[GroupStatus]) -> Option<&GroupStatus>| {
            let processes = side.places.iter().filter_map(|it| self.process(*it).ok());
            let mut statuses = processes.map(|it| it.node.status().group_statuses());
            statuses.any(|all| group(&all).is_some_and(|it| it.leads && it.has_quorum))
        };
        let is_led = |side| has_leader(side, <[_]>::first) && has_leader(side, <[_]>::last);
        let are_led = || self.sides[sides.clone()].iter().all(is_led);
        wait_until("the generations have leaders", are_led).await
    }

    /// Checks the invariant. Returns the generation that sells.
    async fn check_one_grants(&mut self) -> Result<usize, String> {
        self.wait_for_leaders(0..self.sides.len()).await?;
        sleep(DECIDED_WITHIN).await;
        let granting = self.granting().await;
        self.note(format!("generations {granting:?} grant"));
        match granting[..] {
            [winner] => Ok(winner),
            [] if self.sides.len() > 2 => {
                let side = Random.random_range(0..self.sides.len());
                self.take_over(side).await
            }
            _ => Err(format!(
                "generations {granting:?} grant, of {}: {:?}",
                self.sides.len(),
                self.reasons()
            )),
        }
    }

    fn reasons(&self) -> Vec<Option<String>> {
        let processes = self.deployment.hosts.iter().filter_map(Host::process);
        processes.map(|it| it.node.status().report().fenced).collect()
    }

    /// Runs the command that a stopped generation names. Only that generation may sell afterwards.
    async fn take_over(&mut self, side: usize) -> Result<usize, String> {
        self.note(format!("generation {side} takes over"));
        let Process { life, node, .. } = self.process(any(&self.sides[side].places))?;
        check_names_command(&node)?;
        let done = life.spawn(async move { node.admin().take_over().await }).await;
        let done = done.map_err(|_| "the node is gone")?;
        done.map_err(|response| format!("the reversal failed: {response:?}"))?;
        for wait in [Duration::ZERO, DECIDED_WITHIN] {
            sleep(wait).await;
            let granting = self.granting().await;
            if granting != [side] {
                return Err(format!(
                    "generations {granting:?} grant {wait:?} after {side} took over: {:?}",
                    self.reasons()
                ));
            }
        }
        Ok(side)
    }

    async fn reverse(&mut self, winner: usize) -> Result<(), String> {
        let losers: Vec<usize> = (0..self.sides.len()).filter(|it| *it != winner).collect();
        self.take_over(any(&losers)).await.map(drop)
    }

    /// All hosts lose their power, and only the losers return. They must remember the verdict.
    async fn lose_winner(&mut self, winner: usize) -> Result<(), String> {
        self.deployment.hosts.iter_mut().for_each(Host::crash);
        sleep(STEP).await;
        self.sides.remove(winner);
        for place in self.sides.iter().flat_map(|side| &side.places) {
            self.deployment.hosts[*place].start();
        }
        self.wait_for_leaders(0..self.sides.len()).await?;
        sleep(QUORUM_TIMES_PRECISION).await;
        match &self.granting().await[..] {
            [] => Ok(()),
            _ => Err("oversold: a generation that had lost sells after a restart".to_owned()),
        }
    }
}

fn check_names_command(node: &Node) -> Result<(), String> {
    match node.status().report().fenced {
        Some(why) if why.contains("qiang raft take-over") => Ok(()),
        why => Err(format!("a stopped node does not name the command: {why:?}")),
    }
}

async fn wait_until(what: &str, holds: impl Fn() -> bool) -> Result<(), String> {
    let until = Instant::now() + SETTLE_WITHIN;
    while !holds() {
        if Instant::now() >= until {
            return Err(format!("timed out waiting until {what}"));
        }
        sleep(STEP).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::run_generations;

    /// The number of seeds. `simulate --generations` runs more.
    const SEEDS: u64 = 16;

    #[test]
    fn one_generation_sells_after_the_old_nodes_have_returned() {
        for seed in 1..=SEEDS {
            run_generations(seed).unwrap_or_else(|trace| panic!("{trace}"));
        }
    }

    #[test]
    fn a_generation_sells_after_a_take_over_although_its_queue_was_full() {
        run_generations(4_000_498).unwrap_or_else(|trace| panic!("{trace}"));
    }
}
