//! A random run in which nodes are sick rather than dead: disks hang or are slow, links fail in one
//! direction, and shards stop. Some nodes are also down or drained. Any eight consecutive seeds
//! cover four nodes, a primary, five nodes and three nodes, each idle and under load.
//!
//! After 15 s, an `operator` asks every node for the status and the check `nodes`, and applies the
//! rule of `raft wait`. A quarter of the runs then repair the faults, and the cluster must become
//! safe to restart. The modules named `*_tests` script faults that the random run does not have.
//!
//! Invariants:
//! - If grabs cannot be granted for 15 s, every node's status and check say so, and show each
//!   fault. The log gives the cause, and the metrics fire `QiangNotSelling`. None of them reports a
//!   stop while grabs are granted promptly.
//! - If `raft wait` calls a restart safe, the run stops each node in turn. Sales then resume within
//!   4 s plus the primary's timeout.
//! - A stalled node says so, gives up the leadership, and is unready beside a healthy node.
//! - Expiry is held if sales have stopped, and not merely because a disk is stalled.

mod buyers;
mod case;
#[cfg(test)]
mod failover_tests;
mod journal;
mod operator;
#[cfg(test)]
mod pause_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod verdict_tests;

use std::sync::Arc;
use std::time::Duration;

use qiang_engine::sites::SiteMode;
use qiang_raft::runtime::Random;
use qiang_raft::{ClusterChange, WITNESS_DC};
use rand::RngExt;
use rand::seq::SliceRandom;
use tokio::time::{Instant, sleep, sleep_until};

use self::buyers::Buyers;
use self::case::{Case, Fault, Layout};
use self::journal::Journal;
use self::operator::Sight;
use crate::checks::invariants::InvariantChecker;
use crate::environment::machine::{Process, any_speed};
use crate::environment::retention::Retention;
use crate::scenario::{create_offers, form, grow, home, join, settle};
use crate::sim::Sim;
use crate::trace::Trace;

const WITNESS: u64 = 5;

/// The age of a fault at which both invariants hold.
const KNOWN_AFTER: Duration = Duration::from_secs(15);

/// The most that a failover costs. It allows for split votes, and for a witness that leads first.
const FAILOVER: Duration = Duration::from_secs(4);

/// A grab is prompt if it is granted within this time.
const PROMPT: Duration = Duration::from_millis(600);

/// A repaired disk stays stalled for 30 s. This is a little less.
const STILL_STALLED: Duration = Duration::from_secs(28);

/// What remains of a hold, a second after 15 s without sales. An idle cluster takes up to five
/// seconds to notice a hanging disk.
const HOLD_MS_MIN: u64 = 9_000;

/// The timeout of everything that a healthy cluster does by itself.
const DONE_WITHIN: Duration = Duration::from_secs(45);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

struct Run {
    sim: Arc<Sim>,
    case: Case,
    buyers: Arc<Buyers>,
}

/// Runs one seed to completion.
pub async fn play(seed: u64) -> Trace {
    play_case(seed, Case::of(seed)).await
}

async fn play_case(seed: u64, case: Case) -> Trace {
    play_script(seed, case, Run::play).await
}

async fn play_script(
    seed: u64,
    case: Case,
    script: impl AsyncFnOnce(&Run) -> Result<(), String>,
) -> Trace {
    let home = home();
    let trace = Trace::new(seed, home.path());
    let sim = Sim::new(trace, home.path(), Retention::long(), |_| any_speed());
    sim.trace.note(format_args!("{case:?}"));
    let run = Run { buyers: Buyers::new(&sim), sim: sim.clone(), case };
    if let Err(why) = script(&run).await {
        sim.trace.violate(why);
    }
    sim.crash_all();
    sim.trace.clone()
}

impl Run {
    async fn play(&self) -> Result<(), String> {
        self.set_up().await?;
        if self.case.is_loaded {
            tokio::spawn(self.buyers.clone().run());
        }

        // The faults begin at any point between two tests of a disk.
        sleep(Duration::from_millis(Random.random_range(0..2_000))).await;
        let journal = Journal::open();
        for fault in &self.case.faults {
            fault.inject(&self.sim);
        }
        self.sim.trace.note("the faults begin");

        sleep(KNOWN_AFTER).await;
        let sight = self.look().await;
        let logged = journal.as_ref().map(Journal::text);
        if sight.is_restart_safe() {
            self.restart_each_node().await?;
        }

        let has_stopped = self.check_stop_is_reported(&sight).await?;
        if let Some(logged) = logged {
            self.check_log(&logged, has_stopped && sight.selling_leader().is_none())?;
        }
        self.check_stalled_nodes(&sight, has_stopped)?;

        if self.case.repairs {
            self.repair(has_stopped).await?;
        }
        Ok(())
    }

    async fn set_up(&self) -> Result<(), String> {
        let sim = &self.sim;
        if self.case.layout == Layout::Three {
            sim.start(1, true).await;
            join(sim, 1, (3, "b")).await?;
        } else {
            form(sim).await?;
        }
        if self.case.layout.nodes().contains(&WITNESS) {
            grow(sim, 1, [(WITNESS, WITNESS_DC)]).await?;
        }
        settle(sim, &mut InvariantChecker::default()).await?;
        create_offers(sim).await?;

        let Process { life, node, .. } = sim.process(1).ok_or("node 1 does not run")?;
        if let Layout::Primary { timeout_ms } = self.case.layout {
            let (node, dc) = (node.clone(), Some("a".to_owned()));
            let set = async move { node.admin().set_primary(dc, Some(timeout_ms)).await };
            let set = life.spawn(set).await.expect("it is not killed");
            set.map_err(|why| format!("no primary was set: {why:?}"))?;
        }

        if self.case.drains {
            let (node_id, drain) = (self.case.faults[0].node(), true);
            let drain = ClusterChange::Drain { node_id, drain };
            let drain = async move { node.admin().change_cluster(drain).await };
            let drained = life.spawn(drain).await.expect("it is not killed");
            drained.map_err(|why| format!("no node was drained: {why:?}"))?;
        }

        sleep(2 * POLL_INTERVAL).await;
        self.wait_until_safe().await?;
        // An outage holds expiry only if there is an unpaid order.
        self.expect_sale(DONE_WITHIN, "in a healthy cluster").await
    }

    async fn look(&self) -> Sight {
        let sight = Sight::of(&self.sim).await;
        for answer in &sight.0 {
            let (id, stop) = (answer.id, &answer.view.not_selling);
            let note = format_args!("{id} is ready: {}; its status: {stop:?}", answer.is_ready);
            self.sim.trace.note(note);
        }
        sight
    }

    async fn expect_sale(&self, within: Duration, when: &str) -> Result<(), String> {
        let is_sold = self.buyers.buy_within(within).await;
        let late = || format!("no grab was granted within {within:?} {when}");
        is_sold.then_some(()).ok_or_else(late)
    }

    async fn wait_until_safe(&self) -> Result<(), String> {
        let until = Instant::now() + DONE_WITHIN;
        while !Sight::of(&self.sim).await.is_restart_safe() {
            if Instant::now() >= until {
                return Err("a restart of a healthy cluster is never called safe".to_owned());
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Stops the nodes in a random order, for as long as that is called safe.
    async fn restart_each_node(&self) -> Result<(), String> {
        let mut nodes = self.case.layout.nodes().to_vec();
        nodes.shuffle(&mut Random);
        // The restart of a faulty node could repair it.
        nodes.sort_by_key(|id| self.case.faults.iter().any(|fault| fault.node() == *id));
        for id in nodes {
            self.sim.trace.note(format_args!("a restart is safe, so {id} stops"));
            self.sim.crash(id);
            let when = format!("after node {id} has stopped, which was called safe");
            self.expect_sale(FAILOVER + self.case.layout.timeout(), &when).await?;
            self.expect_sale(2 * PROMPT, &when).await?;
            self.sim.start(id, false).await;
            for fault in self.case.faults.iter().filter(|fault| fault.node() == id) {
                fault.inject(&self.sim);
            }
            sleep(FAILOVER).await;
            if !Sight::of(&self.sim).await.is_restart_safe() {
                break;
            }
        }
        Ok(())
    }

    /// Finds out whether `sight` had to report a stop, and returns that. An idle cluster shows only
    /// now whether it could grant a grab. The faults have not changed meanwhile.
    async fn check_stop_is_reported(&self, sight: &Sight) -> Result<bool, String> {
        let is_alerting = sight.selling_leader().is_none();
        // Grabs in flight may still be granted just after the faults have begun.
        let was_refusing = self.buyers.granted_at().elapsed() + PROMPT >= KNOWN_AFTER;
        if self.buyers.buy_within(PROMPT).await {
            if is_alerting && Sight::of(&self.sim).await.selling_leader().is_none() {
                return Err("the alert fires, although grabs are granted".to_owned());
            }
            return Ok(false);
        }
        let is_sold = !(self.case.is_loaded && was_refusing) && self.buy_within_limit().await;
        if is_sold {
            return Ok(false);
        }
        self.sim.trace.note("sales have stopped");
        let unreported = |why| format!("no grab was granted for 15 s, but {why}");
        let stopped = if was_refusing { sight } else { &self.look().await };
        stopped.check_reports_stop(&self.case).map_err(unreported)?;
        Ok(true)
    }

    /// Whether a grant arrives before there has been none for 15 s of trying.
    async fn buy_within_limit(&self) -> bool {
        let before = self.buyers.granted_at();
        self.buyers.buy_within(KNOWN_AFTER).await || self.buyers.granted_at() > before
    }

    /// Checks the warnings of the first 15 s.
    fn check_log(&self, logged: &str, has_stopped: bool) -> Result<(), String> {
        let stalls = logged.matches("the disk is stalled").count();
        if stalls < self.case.hanging().len() {
            return Err(format!("the log reports {stalls} stalled disks"));
        }
        let needs_disks = self.case.has_only_hanging_disks();
        let explains = |line: &str| {
            line.contains(" selling ") && (!needs_disks || line.contains("syncs hang on node"))
        };
        if has_stopped && !logged.lines().any(explains) {
            return Err("the log does not say why sales have stopped".to_owned());
        }
        Ok(())
    }

    fn check_stalled_nodes(&self, sight: &Sight, has_stopped: bool) -> Result<(), String> {
        let (case, hanging) = (&self.case, self.case.hanging());
        for id in &hanging {
            sight.check_reports_stall(*id)?;
        }

        if !case.has_only_hanging_disks() {
            return Ok(());
        }

        let mut serving = case.layout.nodes().iter().filter(|id| **id != WITNESS);
        let has_healthy_node = serving.any(|id| !hanging.contains(id));
        for answer in sight.0.iter().filter(|it| hanging.contains(&it.id)) {
            if answer.is_ready == has_healthy_node {
                let (id, is_ready) = (answer.id, answer.is_ready);
                return Err(format!("the stalled node {id} is ready: {is_ready}"));
            }
        }

        if hanging.len() == 1 && !case.drains {
            if has_stopped {
                return Err("one hanging disk stops sales".to_owned());
            }
            self.check_leader(sight)?;
            if let Some(id) = self.expiry_holder() {
                return Err(format!("node {id} holds expiry, although sales never stopped"));
            }
        }
        Ok(())
    }

    /// With one stalled disk, another node leads. It is no witness, and it is in the primary.
    fn check_leader(&self, sight: &Sight) -> Result<(), String> {
        let leader = sight.selling_leader().ok_or("no node leads")?;
        let has_primary = matches!(self.case.layout, Layout::Primary { .. });
        if self.case.hanging() == [leader] || leader == WITNESS || has_primary && leader > 2 {
            return Err(format!("node {leader} leads"));
        }
        Ok(())
    }

    fn expiry_holder(&self) -> Option<u64> {
        let mut processes = self.sim.processes().into_iter();
        processes.find_map(|(id, process)| process.node.expiry_hold().map(|_| id))
    }

    /// Checks the hold that follows an outage of at least 15 s.
    async fn check_expiry_is_held(&self) -> Result<(), String> {
        // The outage ends once the leader has heard that the disks work. No order expires before.
        sleep(2 * POLL_INTERVAL).await;
        let remaining_ms =
            |(_, it): (u64, Process)| Some(it.node.expiry_hold()?.until.ms_since(it.node.now()));
        let processes = self.sim.processes().into_iter();
        let held_ms = processes.filter_map(remaining_ms).max().unwrap_or(0);
        // A slow disk commits now and then, which splits the outage.
        let has_slow_disk = self.case.faults.iter().any(|it| matches!(it, Fault::Slow(..)));
        if held_ms < if has_slow_disk { 1 } else { HOLD_MS_MIN } {
            return Err(format!("expiry is held for {held_ms} ms after the outage"));
        }
        Ok(())
    }

    /// Repairs the faults, and checks the way back to a healthy cluster.
    async fn repair(&self, has_stopped: bool) -> Result<(), String> {
        let stopped_for = self.buyers.granted_at().elapsed();
        for fault in &self.case.faults {
            fault.repair(&self.sim).await;
        }
        self.sim.trace.note("the faults are repaired");

        let repaired_at = Instant::now();
        let is_alone = |(_, it): &(u64, Process)| {
            let sites = it.node.status().site_status();
            sites.is_some_and(|sites| matches!(sites.mode, SiteMode::Alone(_)))
        };
        let was_alone = self.sim.processes().iter().any(is_alone);
        self.expect_sale(DONE_WITHIN, "after the repair").await?;
        if has_stopped && stopped_for >= KNOWN_AFTER && !was_alone {
            self.check_expiry_is_held().await?;
        }

        let hanging = self.case.hanging();
        if !hanging.is_empty() {
            sleep_until(repaired_at + STILL_STALLED).await;
            let sight = self.look().await;
            for id in &hanging {
                sight.check_reports_stall(*id)?;
            }
            if self.case.faults == [Fault::Hangs(hanging[0])] && !self.case.drains {
                self.check_leader(&sight)?;
            }
        }

        self.wait_until_safe().await
    }
}
