//! The data centres are far apart, and the network between them loses packets. With the default
//! timeouts, no group may hold an election and no node may report that it is not ready, even while
//! a node is down.

use std::sync::Arc;
use std::time::Duration;

use qiang_engine::{Command, PromotionId};
use tokio::time::{Instant, sleep};

use super::{Leader, active_leader, grab};
use crate::environment::machine::Process;
use crate::environment::net::LossyTcp;
use crate::sim::Sim;
use crate::workloads::buyers::promotion_command;

/// A round trip of 31 ms, and 1 % packet loss in each direction.
const LINK: LossyTcp = LossyTcp { delay: Duration::from_micros(15_500), lost_ppm: 10_000 };

/// The speed of all clocks, in thousandths.
const SPEED: u64 = 1_000;

/// How long the cluster is watched with all nodes, and then with one node down.
const WATCHED_FOR: Duration = Duration::from_secs(30);

/// The interval of readiness probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(20);

/// The interval of grabs. It is so long that only heartbeats keep the lease alive.
const GRAB_INTERVAL: Duration = Duration::from_millis(700);

/// The documented time from a leader's crash until its successor accepts writes.
const FAILOVER_WITHIN: Duration = Duration::from_secs(1);

/// Runs the schedule. The node that goes down is the leader's neighbour, so that the leader needs
/// both nodes of the other data centre.
pub async fn play(seed: u64) -> Result<(), String> {
    let schedule = async |sim: &Arc<Sim>| {
        let leader = Leader::of(sim, &sim.offers[1].id).await?;
        separate(sim, LINK);
        let with_all = watch(sim, &leader, "all").await;
        let mut neighbours = sim.processes_in(&leader.process.node.options().info.dc);
        neighbours.retain(|(id, _)| *id != leader.id);
        let before = terms(&leader.process);
        sim.crash(neighbours[0].0);
        let degraded = watch(sim, &leader, "degraded").await;
        if (with_all, degraded) != ((0, 0), (0, 0)) {
            return Err(format!(
                "(elections, failed probes): {with_all:?} with all nodes, then {degraded:?} from \
                 the terms {before:?}"
            ));
        }
        Ok(())
    };
    super::play(seed, |_| SPEED, schedule).await
}

/// Crashes the leader. Returns whether its successor accepted writes within the documented time.
pub async fn play_failover(seed: u64) -> Result<bool, String> {
    let schedule = async |sim: &Arc<Sim>| {
        let leader = Leader::of(sim, &sim.offers[1].id).await?;
        separate(sim, LINK);
        sleep(GRAB_INTERVAL).await;
        sim.crash(leader.id);
        sleep(FAILOVER_WITHIN).await;
        Ok(active_leader(sim, leader.promotion, Some(leader.id)).is_some())
    };
    super::play(seed, |_| SPEED, schedule).await
}

/// Sends one grab per millisecond. Returns the most log entries that were in flight.
pub async fn play_steady_load(seed: u64) -> Result<usize, String> {
    const GRABS: u64 = 1_000;
    let schedule = async |sim: &Arc<Sim>| {
        let promotion = PromotionId::new("steady").expect("an id");
        let create = Command::CreatePromotion {
            promotion_id: promotion.clone(),
            quantity: 2 * GRABS,
            terms: Box::default(),
        };
        promotion_command(sim, &promotion, create).await;
        let leader = Leader::of(sim, &promotion).await?;
        separate(sim, LossyTcp { lost_ppm: 0, ..LINK });
        let mut in_flight_max = 0;
        for number in 0..GRABS {
            let (process, promotion) = (leader.process.clone(), promotion.clone());
            let buyer = async move { grab(&process, &promotion, &format!("o-{number}")).await };
            drop(leader.process.life.spawn(buyer));
            sleep(Duration::from_millis(1)).await;
            in_flight_max = in_flight_max.max(leader.status().pending_entries);
        }
        Ok(in_flight_max)
    };
    super::play(seed, |_| SPEED, schedule).await
}

/// Puts `link` between the data centres.
fn separate(sim: &Sim, link: LossyTcp) {
    for (near, _) in sim.processes_in("a") {
        for (far, _) in sim.processes_in("b") {
            sim.net.set_lossy_tcp(near, far, link);
            sim.net.set_lossy_tcp(far, near, link);
        }
    }
}

/// Sells slowly and probes all nodes. Returns the number of elections and of failed probes.
async fn watch(sim: &Sim, leader: &Leader<'_>, name: &str) -> (u64, usize) {
    let (began, before) = (Instant::now(), terms(&leader.process));
    let (mut failed, mut grabs) = (0, 0);
    while began.elapsed() < WATCHED_FOR {
        if began.elapsed() >= GRAB_INTERVAL * grabs {
            grabs += 1;
            let (process, promotion) = (leader.process.clone(), leader.promotion.clone());
            let order = format!("{name}-{grabs}");
            tokio::spawn(async move { grab(&process, &promotion, &order).await });
        }
        let processes = sim.processes().into_iter();
        failed += processes.filter(|(_, process)| !is_ready(process)).count();
        sleep(PROBE_INTERVAL).await;
    }
    let after = terms(&leader.process);
    (after[0] + after[1] - before[0] - before[1], failed)
}

/// The terms of the sales group and of `meta`.
fn terms(process: &Process) -> [u64; 2] {
    let statuses = process.node.status().group_statuses();
    [statuses[0].term, statuses[statuses.len() - 1].term]
}

/// The conditions of `/readyz` that depend on the network.
fn is_ready(process: &Process) -> bool {
    let mut statuses = process.node.status().readiness_statuses().into_iter();
    statuses.all(|status| status.has_quorum && (status.deciding || !status.leads))
}
