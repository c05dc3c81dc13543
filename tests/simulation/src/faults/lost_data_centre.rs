//! The permanent loss of a data centre, during other faults. An operator runs `recover` in the
//! surviving data centre, or removes the lost nodes if a witness survives. Then new machines
//! replace the lost ones.
//!
//! Some runs add a variation:
//! - Two operators run `recover` at once.
//! - The lost machines are switched on again later.
//! - A surviving node was down while another node joined.
//! - The power returns before the recovery, so nothing was lost after all.
//!
//! Invariant: the lost data centre has either no majority or no power, and the survivors reject its
//! messages after the recovery.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use qiang_engine::routing::SHARDS;
use qiang_raft::runtime::Random;
use qiang_raft::{ClusterChange, Duty, GroupStatus, WITNESS_DC};
use rand::RngExt;
use tokio::time::{Instant, sleep};

use super::{END_EVERY, Faults, change};
use crate::checks::invariants::InvariantChecker;
use crate::scenario::join;
use crate::sim::Sim;

/// The maximum delay before the operator reacts.
const NOTICED_WITHIN_MS: u64 = 3_000;

/// The maximum pause between the operator's attempts, and before a new machine joins.
const TRIES_EVERY_MS: u64 = 500;

/// The approximate duration of a recovery. It is the maximum for three random delays during a
/// recovery: until a node is killed, until that node restarts, and until the lost machines get
/// power.
const RECOVERY_MS: u64 = 900;

/// The maximum duration of a brief return of power.
const POWER_MS: u64 = 1_500;

/// The maximum time that a machine is down while another machine joins. The next constant is the
/// maximum time from that join to the loss of the data centre.
const AWAY_MS: u64 = 6_000;
const JOINS_WITHIN_MS: u64 = 3_000;

/// The maximum time that the surviving data centre is partitioned before the other one is lost. It
/// is long enough for the other data centre and the witness to elect a leader.
const BEFORE_MS: u64 = 1_500;

/// After an operator has waited this long, faults pause for `LULL`. The pause is needed to replace
/// a node: the other nodes must first run for ten seconds without a restart and without contact
/// with that node.
const LULL_AFTER: Duration = Duration::from_secs(30);
const LULL: Duration = Duration::from_secs(20);

/// The timeout for the recovery.
const RECOVERED_WITHIN: Duration = Duration::from_mins(2);

/// A generous time for a paused or partitioned node to process delayed messages.
const DELIVERED_WITHIN: Duration = Duration::from_secs(5);

/// How long faults are injected between checks of whether the operator has finished.
const FAULT_SLICE: Duration = Duration::from_millis(500);

/// How the loss of a data centre ended.
enum LossResult {
    /// The survivors continue without it.
    Alone,
    /// Its power returned before any recovery.
    CameBack,
}

impl Faults {
    /// Loses a data centre, sometimes together with the witness. Returns when the cluster has its
    /// original size again.
    pub async fn lose_data_centre(
        &mut self,
        sim: &Arc<Sim>,
        checker: &mut InvariantChecker,
    ) -> Result<(), String> {
        let (dc, left) = if coin() { ("a", "b") } else { ("b", "a") };
        if coin() && self.extra_node.is_none() {
            self.join_while_one_is_down(sim, checker, left).await;
        }

        // If there is a witness, the data centre that will be lost keeps selling during the
        // partition. Only that data centre and the witness store those sales.
        if coin() || self.has_witness() {
            self.cut_off(sim, checker, left).await;
        }

        let mut lost = self.lose(sim, dc);
        // No node can join a cluster without a quorum.
        self.others_join = false;
        let unnoticed = Duration::from_millis(Random.random_range(1..NOTICED_WITHIN_MS));
        self.inject(sim, checker, unnoticed).await;

        let is_witness = |(_, dc): &(u64, &str)| *dc == WITNESS_DC;
        if let Some(at) = lost.iter().position(is_witness) {
            let witness = lost.remove(at);
            // The two lost nodes and the witness may have sales that no survivor has, so recovery
            // must be refused.
            let refused = expect_refusal(sim.clone(), left);
            self.inject_until(sim, checker, refused).await?;
            sim.trace.note("the witness is switched on again");
            sim.start(witness.0, false).await;
            self.machines.push(witness);
        }

        let ids: Vec<u64> = lost.iter().map(|(id, _)| *id).collect();
        match self.continue_without(sim, checker, left, &ids).await? {
            LossResult::CameBack => self.machines.extend(lost),
            LossResult::Alone => {
                self.lost.extend(&ids);
                if coin() {
                    for id in &ids {
                        sim.trace.note(format_args!("{id} is switched on again"));
                        sim.start(*id, false).await;
                    }
                }
                self.grow(sim, checker, vec![dc, dc]).await?;
            }
        }

        self.others_join = true;
        Ok(())
    }

    /// Partitions the data centre that will survive, just before the loss.
    async fn cut_off(&mut self, sim: &Arc<Sim>, checker: &mut InvariantChecker, dc: &'static str) {
        sim.trace.note(format_args!("data centre {dc} is cut off"));
        let is_there = |(_, there): &&(u64, &str)| *there == dc;
        for (one, _) in self.machines.iter().filter(is_there) {
            for (other, _) in self.machines.iter().filter(|other| !is_there(other)) {
                sim.net.cut(*one, *other);
                sim.net.cut(*other, *one);
            }
        }
        let until = Instant::now() + Duration::from_millis(Random.random_range(1..BEFORE_MS));
        while Instant::now() < until {
            sleep(END_EVERY).await;
            checker.check(sim);
        }
    }

    /// Adds a node to a data centre while another of its nodes is down. That node may miss the join
    /// entirely.
    async fn join_while_one_is_down(
        &mut self,
        sim: &Arc<Sim>,
        checker: &mut InvariantChecker,
        dc: &'static str,
    ) {
        let there = self.machines.iter().filter(|(_, there)| *there == dc);
        let there: Vec<u64> = there.map(|(id, _)| *id).collect();
        let away = there[Random.random_range(0..there.len())];
        self.crash_for(sim, away, Random.random_range(1..AWAY_MS));
        self.add_extra_node(sim, dc).await;
        let joining = Duration::from_millis(Random.random_range(1..JOINS_WITHIN_MS));
        let until = Instant::now() + joining;
        while Instant::now() < until {
            sleep(END_EVERY).await;
            self.end_expired_faults(sim).await;
            checker.check(sim);
        }
    }

    /// Makes the data centre `left` continue without the lost nodes.
    async fn continue_without(
        &mut self,
        sim: &Arc<Sim>,
        checker: &mut InvariantChecker,
        left: &'static str,
        lost: &[u64],
    ) -> Result<LossResult, String> {
        let (operator, gone) = (sim.clone(), lost.to_vec());
        if self.has_witness() {
            let removing =
                async move { remove(&operator, &gone).await.map(|()| LossResult::Alone) };
            return self.inject_until(sim, checker, removing).await;
        }
        let has_second = coin();
        let power = if has_second { Power::Flickers } else { Power::MayStay };
        if has_second {
            let (second, gone) = (sim.clone(), lost.to_vec());
            self.operators.push(tokio::spawn(async move {
                // Ignore the result. The first operator retries until the recovery succeeds.
                let _ = recover_once(&second, left, &gone, power).await;
            }));
        }
        let recovering = async move { recover(&operator, left, &gone, power).await };
        self.inject_until(sim, checker, recovering).await
    }

    /// Adds permanent nodes in these data centres.
    pub async fn grow(
        &mut self,
        sim: &Arc<Sim>,
        checker: &mut InvariantChecker,
        dcs: Vec<&'static str>,
    ) -> Result<(), String> {
        // Temporary nodes would interfere with these joins.
        let others_join = std::mem::replace(&mut self.others_join, false);
        let newcomers: Vec<_> = (self.next_machine..).zip(dcs).collect();
        self.next_machine += newcomers.len() as u64;
        let (first, _) = self.any_machine();
        let (growing, coming) = (sim.clone(), newcomers.clone());
        let joining = async move { join_all(&growing, first, &coming).await };
        self.inject_until(sim, checker, joining).await?;
        self.machines.extend(newcomers);
        self.others_join = others_join;
        Ok(())
    }

    /// Injects faults until the task `doing` finishes.
    pub(super) async fn inject_until<T: Send + 'static>(
        &mut self,
        sim: &Arc<Sim>,
        checker: &mut InvariantChecker,
        doing: impl Future<Output = Result<T, String>> + Send + 'static,
    ) -> Result<T, String> {
        let doing = tokio::spawn(doing);
        let mut lull = Instant::now() + LULL_AFTER;
        while !doing.is_finished() && sim.trace.violation().is_none() {
            if Instant::now() < lull {
                self.inject(sim, checker, FAULT_SLICE).await;
            } else if Instant::now() < lull + LULL {
                self.calm(sim, checker).await;
            } else {
                lull = Instant::now() + LULL_AFTER;
            }
        }
        let panicked = |error| format!("an operator panicked: {error}");
        doing.await.map_err(panicked)?
    }

    fn has_witness(&self) -> bool {
        self.machines.iter().any(|(_, dc)| *dc == WITNESS_DC)
    }

    /// Cuts the power of all machines in a data centre.
    fn lose(&mut self, sim: &Sim, dc: &str) -> Vec<(u64, &'static str)> {
        let is_with_witness = coin();
        sim.trace.note(format_args!(
            "data centre {dc} is lost permanently; witness lost too: {is_with_witness}"
        ));
        sim.lose_centre();
        let is_lost = |(_, there): &(u64, &'static str)| {
            *there == dc || is_with_witness && *there == WITNESS_DC
        };
        let mut lost: Vec<_> = self.machines.extract_if(.., |machine| is_lost(machine)).collect();
        lost.extend(self.extra_node.take_if(|extra_node| is_lost(extra_node)));
        for (id, _) in &lost {
            self.clear_faults(*id);
            sim.crash(*id);
        }
        lost
    }
}

fn coin() -> bool {
    Random.random_range(0..2) == 0
}

/// Whether every group has its planned voters and no membership change in progress.
pub fn has_planned_voters(sim: &Sim) -> bool {
    let Some(cluster) = sim.newest_cluster() else {
        return false;
    };
    let statuses = sim.members().into_iter();
    let statuses =
        statuses.flat_map(|(_, process)| (0..).zip(process.node.status().group_statuses()));
    let is_there = |(_, group): &(u16, GroupStatus)| {
        let is_led = group.leads && group.has_quorum;
        is_led && !group.changing && group.voters == cluster.voters()
    };
    let there = statuses.filter(is_there).map(|(number, _)| number);
    there.collect::<BTreeSet<u16>>().len() == usize::from(SHARDS) + 1
}

/// Removes nodes from a cluster that has a quorum. Returns when all of them are marked as leaving.
pub async fn remove(sim: &Arc<Sim>, leaving: &[u64]) -> Result<(), String> {
    let until = Instant::now() + RECOVERED_WITHIN;
    loop {
        let Some(cluster) = sim.newest_cluster() else {
            pause().await;
            continue;
        };
        let stays = |id: &&u64| {
            let member = cluster.nodes.get(id);
            member.is_some_and(|member| member.duty != Duty::Leaving)
        };
        let Some(id) = leaving.iter().find(stays) else {
            return Ok(());
        };
        if Instant::now() >= until {
            return Err(format!("node {id} is not removed"));
        }
        change(sim, ClusterChange::Remove { node_id: *id, force: false });
        pause().await;
    }
}

/// Whether power may return to the lost machines during the recovery.
#[derive(Clone, Copy, PartialEq)]
enum Power {
    /// Power sometimes returns briefly.
    Flickers,
    /// Power may return permanently.
    MayStay,
    /// Power has returned permanently.
    Stays,
}

/// Runs `recover` in `dc` until it gets the expected refusal: the lost nodes are a majority, so
/// they may store sales that no survivor has.
async fn expect_refusal(sim: Arc<Sim>, dc: &'static str) -> Result<(), String> {
    let until = Instant::now() + RECOVERED_WITHIN;
    loop {
        let (_, attempt) = recover_once(&sim, dc, &[], Power::Flickers).await;
        match attempt {
            Ok(()) => {
                return Err(format!("{dc} was recovered although the lost nodes were a majority"));
            }
            Err(why) if why.contains("a majority of the voters") => return Ok(()),
            Err(why) if Instant::now() >= until => {
                return Err(format!(
                    "the recovery of {dc} was not refused for a lost majority: {why}"
                ));
            }
            Err(_) => {}
        }
    }
}

/// Retries `recover` on random nodes of `dc`, until it succeeds or is no longer needed.
async fn recover(
    sim: &Arc<Sim>,
    dc: &'static str,
    lost: &[u64],
    mut power: Power,
) -> Result<LossResult, String> {
    let until = Instant::now() + RECOVERED_WITHIN;
    let before = sim.incarnation();

    loop {
        let (now, attempt) = recover_once(sim, dc, lost, power).await;
        power = now;
        let Err(why) = attempt else {
            return Ok(LossResult::Alone);
        };

        // The recovery may have succeeded although its response was lost.
        let nodes = sim.newest_cluster().map(|cluster| cluster.nodes);
        let nodes = nodes.unwrap_or_default();
        // A node that has just started knows no members yet.
        let is_recorded = !nodes.is_empty() && nodes.values().all(|node| node.info.dc == dc);
        // A later attempt may have fenced a survivor, and died before it could resume that node.
        if is_recorded && !nodes.keys().any(|id| runs_no_group(sim, *id)) {
            return Ok(LossResult::Alone);
        }

        if power == Power::Stays && sim.all_have_incarnation(before) {
            // A paused node may not have processed the recovery request yet.
            sleep(DELIVERED_WITHIN).await;
            if sim.all_have_incarnation(before) {
                return Ok(LossResult::CameBack);
            }
        }

        if Instant::now() >= until {
            return Err(format!("the recovery of {dc} timed out: {why}"));
        }
    }
}

/// Whether the node's process is up, but has no running Raft group.
fn runs_no_group(sim: &Sim, id: u64) -> bool {
    sim.process(id).is_some_and(|process| {
        let groups = process.node.status().group_statuses();
        groups.iter().all(|group| !group.hosted)
    })
}

/// Makes one recovery attempt. Also returns the new power state of the lost machines. In half of
/// the attempts, a surviving node crashes and restarts during the recovery. In some attempts, power
/// returns to the lost machines.
async fn recover_once(
    sim: &Arc<Sim>,
    dc: &'static str,
    lost: &[u64],
    power: Power,
) -> (Power, Result<(), String>) {
    pause().await;
    let there = sim.processes_in(dc);
    if there.is_empty() {
        return (power, Err("no node runs in that data centre".to_owned()));
    }

    let any = || there[Random.random_range(0..there.len())].clone();
    let ((_, target), (killed, _)) = (any(), any());
    let node = target.node.clone();
    let recovering = target.life.spawn(async move {
        node.admin().recover(dc, &[], false).await.map_err(|error| error.to_string())
    });

    let within = |ms: u64| sleep(Duration::from_millis(Random.random_range(0..ms)));
    let mut power = power;
    match Random.random_range(0..4) {
        0 | 1 => {
            within(RECOVERY_MS).await;
            sim.trace.note(format_args!("{killed} is killed"));
            sim.crash(killed);
            within(RECOVERY_MS).await;
            sim.start(killed, false).await;
        }
        2 if !lost.is_empty() && power != Power::Stays => {
            within(RECOVERY_MS).await;
            sim.trace.note(format_args!("{lost:?} have power"));
            for id in lost {
                sim.start(*id, false).await;
            }
            if power == Power::MayStay {
                power = Power::Stays;
            } else {
                within(POWER_MS).await;
                for id in lost {
                    sim.crash(*id);
                }
            }
        }
        _ => {}
    }

    // Discard the join error. It contains a process-wide task id, which would make traces differ.
    let recovered = recovering.await.map_err(|_| "the node is gone".to_owned());
    sim.trace.note(format_args!("recover {dc} -> {recovered:?}"));
    let recovered = recovered.and_then(|recovered| recovered.map(drop));
    (power, recovered)
}

/// Adds new machines to the cluster through node `first`.
pub(super) async fn join_all(
    sim: &Arc<Sim>,
    first: u64,
    newcomers: &[(u64, &'static str)],
) -> Result<(), String> {
    for (id, dc) in newcomers {
        pause().await;
        // A new node learns the cluster's incarnation from the node through which it joins.
        while sim.process(first).is_none() {
            pause().await;
        }
        sim.trace.note(format_args!("{id} joins permanently"));
        sim.add_machine(*id, dc);
        join(sim, first, (*id, dc)).await?;
    }
    Ok(())
}

/// A random pause between two steps of the operator.
async fn pause() {
    let pause = Random.random_range(1..TRIES_EVERY_MS);
    sleep(Duration::from_millis(pause)).await;
}
