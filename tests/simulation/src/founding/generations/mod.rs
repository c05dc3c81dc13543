//! One random run in which a cluster of four nodes gets further generations, in one of the
//! `scenarios`. Meanwhile the old nodes are down, cut off from each other, or running without
//! contact. They return at random times, among crashes and partitions. Some runs add another
//! restore, a second node or a wrong clock, and in some the old nodes speak only the previous
//! protocol. Finally the winner is lost, or an operator reverses the verdict.
//!
//! Invariants:
//! - A generation that may lack orders grants no buyer's grab before its take-over.
//! - Once the leaders of the generations have been in contact for five seconds, at most one
//!   generation grants. It is the one that the manual names
//!   (docs/internals/generations.md#the-verdict).
//! - If no generation grants, a take-over resumes one. One that waits and has lost needs two, and
//!   recovers its orders in between.
//! - An old cluster that has lost while it was down does not sell at all.
//! - The losers do not sell after a restart, even if the winner is lost.

mod births;
mod grabs;
mod scenarios;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use qiang_engine::PromotionId;
use qiang_raft::runtime::Random;
use qiang_raft::{GroupStatus, Node};
use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio::time::{Instant, sleep};

use self::scenarios::{OldCluster, Scenario};
use super::host::Host;
use super::mistakes::Sender;
use super::{Deployment, SETTLE_WITHIN};
use crate::environment::machine::Process;
use crate::environment::net::Net;
use crate::scenario::home;
use crate::trace::Trace;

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

/// The hosts of one generation.
struct Side {
    /// Their places in the deployment.
    places: Vec<usize>,
    /// Whether buyers use it while the generations meet.
    is_used: bool,
    /// Whether it must keep buyers out. Grabs read this when they are granted.
    waits: Arc<AtomicBool>,
}

impl Side {
    fn new(places: Vec<usize>, waits: bool) -> Self {
        Side { places, is_used: true, waits: Arc::new(AtomicBool::new(waits)) }
    }

    fn waits(&self) -> bool {
        self.waits.load(Ordering::Relaxed)
    }
}

/// Who must sell once the generations have met.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Seller {
    Side(usize),
    /// The winner waits for its take-over.
    Nobody,
    /// The manual names no winner.
    Any,
}

struct Run {
    deployment: Deployment,
    /// When the site's clock was created.
    began: Instant,
    promotion: PromotionId,
    sides: Vec<Side>,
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
        sides: vec![Side::new((0..FOUNDERS).collect(), false)],
        orders: 0,
    };

    if let Err(why) = run.play(Scenario::of(seed), OldCluster::of(seed)).await {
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
    async fn play(&mut self, scenario: Scenario, old: OldCluster) -> Result<(), String> {
        self.note(format!("{scenario:?}, {old:?}"));
        let expected = self.play_scenario(scenario, old).await?;

        sleep(QUORUM_TIMES_PRECISION).await;
        self.reunite(expected).await?;
        let winner = self.check_seller(expected).await?;

        if one_in(2) { self.lose_winner(winner).await } else { self.reverse(winner).await }
    }

    fn note(&self, what: String) {
        self.deployment.site.trace.note(what);
    }

    fn process(&self, place: usize) -> Result<Process, String> {
        let process = self.deployment.hosts[place].process();
        process.ok_or_else(|| format!("host {} does not run", place + 1))
    }

    fn crash_side(&mut self, side: usize) {
        for place in &self.sides[side].places {
            self.deployment.hosts[*place].crash();
        }
    }

    async fn restart_side(&mut self, side: usize) -> Result<(), String> {
        self.crash_side(side);
        sleep(STEP).await;
        for place in &self.sides[side].places {
            self.deployment.hosts[*place].start();
        }
        self.wait_for_leaders(side..side + 1).await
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

    /// Brings the old nodes back, while buyers try every generation that they use. Without faults,
    /// an old generation that must lose grants nothing.
    async fn reunite(&mut self, expected: Seller) -> Result<(), String> {
        let has_faults = one_in(2);
        self.note(format!("the old nodes return; faults: {has_faults}"));
        if expected == Seller::Side(0) && one_in(2) {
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
                let grabs = self.sides[side].is_used.then(|| self.send_grabs(side, Sender::Buyer));
                of_old.extend(grabs.into_iter().flatten().filter(|_| side == 0));
            }
        }

        self.deployment.site.net.heal();
        self.deployment.start_all().await;
        let has_sold = join_all(of_old).await.contains(&true);
        let must_lose = !matches!(expected, Seller::Side(0) | Seller::Any);
        if has_sold && !has_faults && must_lose {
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

    /// Checks who sells. If nobody does, one generation takes over. Returns the one that sells.
    async fn check_seller(&mut self, expected: Seller) -> Result<usize, String> {
        self.wait_for_leaders(0..self.sides.len()).await?;
        sleep(DECIDED_WITHIN).await;

        let granting = self.granting(Sender::Buyer).await;
        self.note(format!("generations {granting:?} grant"));
        match (&granting[..], expected) {
            (&[winner], Seller::Any) => Ok(winner),
            (&[winner], Seller::Side(side)) if winner == side => Ok(winner),
            ([], Seller::Nobody | Seller::Any) => {
                let side = Random.random_range(0..self.sides.len());
                self.make_seller(side).await.map(|()| side)
            }
            _ => Err(format!(
                "generations {granting:?} grant, instead of {expected:?}: {:?}",
                self.reasons()
            )),
        }
    }

    fn reasons(&self) -> Vec<Option<String>> {
        let processes = self.deployment.hosts.iter().filter_map(Host::process);
        processes.map(|it| it.node.status().report().fenced).collect()
    }

    /// Takes over on a generation that does not sell, until only that generation does.
    async fn make_seller(&mut self, side: usize) -> Result<(), String> {
        let process = self.process(any(&self.sides[side].places))?;
        let has_lost = process.node.status().report().fenced.is_some();
        if has_lost || !self.sides[side].waits() {
            check_names_command(&process.node)?;
        }

        if has_lost && self.sides[side].waits() {
            self.note(format!("generation {side} wins, and keeps waiting"));
            send_take_over(process.clone()).await?;
            self.expect_granting(Sender::Buyer, &[]).await?;
            self.sell(side, 1, Sender::Operator).await?;
        }

        self.take_over_on(side, process).await?;
        self.expect_granting(Sender::Buyer, &[side]).await?;
        sleep(DECIDED_WITHIN).await;
        self.expect_granting(Sender::Buyer, &[side]).await
    }

    /// Runs the take-over that lets buyers in.
    async fn take_over_on(&self, side: usize, process: Process) -> Result<(), String> {
        self.note(format!("generation {side} takes over"));
        self.sides[side].waits.store(false, Ordering::Relaxed);
        send_take_over(process).await
    }

    async fn reverse(&mut self, winner: usize) -> Result<(), String> {
        let losers: Vec<usize> = (0..self.sides.len()).filter(|it| *it != winner).collect();
        self.make_seller(any(&losers)).await
    }

    /// All hosts lose their power, and only the losers return. They must remember the verdict.
    async fn lose_winner(&mut self, winner: usize) -> Result<(), String> {
        self.note("the winner is lost".to_owned());
        self.deployment.hosts.iter_mut().for_each(Host::crash);
        sleep(STEP).await;
        self.sides.remove(winner);
        for place in self.sides.iter().flat_map(|side| &side.places) {
            self.deployment.hosts[*place].start();
        }
        self.wait_for_leaders(0..self.sides.len()).await?;
        sleep(QUORUM_TIMES_PRECISION).await;
        self.expect_granting(Sender::Buyer, &[]).await?;

        // Buyers cannot tell a wait from a defeat, but an operator can.
        self.sides.retain(Side::waits);
        self.expect_granting(Sender::Operator, &[]).await
    }
}

async fn send_take_over(Process { life, node, .. }: Process) -> Result<(), String> {
    let done = life.spawn(async move { node.admin().take_over().await }).await;
    let done = done.map_err(|_| "the node is gone")?;
    done.map_err(|response| format!("the take-over failed: {response:?}"))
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
    use super::scenarios::CASES;
    use crate::run_generations;

    #[test]
    fn the_right_generation_sells_after_the_old_nodes_have_returned() {
        for seed in 1..=CASES {
            run_generations(seed).unwrap_or_else(|trace| panic!("{trace}"));
        }
    }
}
