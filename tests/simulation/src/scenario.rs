//! The default mode. One random run forms a cluster, runs the `workloads` while `faults` are
//! injected, heals everything, and `checks` the final state.
//!
//! The runs differ in these ways:
//! - Every fifth seed has one node in each of three zones. It begins by losing each site in turn.
//! - The other seeds have four nodes in two data centres, and one in four of them has a witness. A
//!   third of them lose a data centre for good.
//! - Half of the runs that lose no data centre lose a disk.
//! - One run in five grows by four nodes during the faults, and then shrinks to two per data
//!   centre.
//! - One run in three has a rolling upgrade (`faults::upgrade`).
//! - Half of the runs have short retention periods (`environment::retention`).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use qiang_engine::Command;
use qiang_engine::promotion::Terms;
use qiang_engine::routing::SHARDS;
use qiang_raft::runtime::Random;
use qiang_raft::{Duty, Member, WITNESS_DC};
use qiang_storage::node_number;
use rand::RngExt;
use tokio::time::{Instant, sleep, timeout};

use crate::RunConfig;
use crate::checks::invariants::{InvariantChecker, check_all};
use crate::checks::restore;
use crate::environment::machine::any_speed;
use crate::environment::net::Net;
use crate::environment::retention::Retention;
use crate::faults::{Faults, begin_older, has_planned_voters, remove, wait_for_newer_protocol};
use crate::sim::{MACHINES, Sim};
use crate::trace::Trace;
use crate::workloads::backups;
use crate::workloads::buyers::{self, ObservedOrder};
use crate::workloads::card_changes;
use crate::workloads::checkouts;
use crate::workloads::concurrent_edits;
use crate::workloads::draws;
use crate::workloads::erasures;
use crate::workloads::fair_sales;
use crate::workloads::feed_reader;
use crate::workloads::flow_readers;
use crate::workloads::pipelines;
use crate::workloads::purchase_limits;
use crate::workloads::restock;
use crate::workloads::stop_resume;
use crate::workloads::ticket_sales;
use crate::workloads::timed_sales;

/// The witness at a third site. One in `HAS_WITNESS_ONE_IN` runs has it.
const WITNESS: (u64, &str) = (5, WITNESS_DC);
const HAS_WITNESS_ONE_IN: u32 = 4;

/// The seeds that are a multiple of this have one node in each of three zones.
const THREE_ZONES_EVERY: u64 = 5;

/// The timeout for a cluster to form, and to settle after healing.
const SETTLE_WITHIN: Duration = Duration::from_mins(1);

/// One in this many runs adds four machines, one at a time, so that replicas move.
const GROWS_ONE_IN: u32 = 5;

/// One in this many runs permanently loses a data centre.
const LOSES_CENTRE_ONE_IN: u32 = 3;

/// Of the runs that lose a data centre, one in this many loses a second one after the first was
/// replaced.
const LOSES_ANOTHER_ONE_IN: u32 = 3;

/// How many orders with an unknown outcome are retried concurrently at the end of a run.
const RESOLVED_AT_ONCE: usize = 32;

/// How long the final retries of orders may also go to machines outside the cluster. Such a request
/// waits for a timeout. The limit ensures that the run ends before the long payment timeout passes.
const OUTSIDERS_TRIED_FOR: Duration = Duration::from_mins(2);

/// The maximum pause before the next machine joins a growing cluster.
const JOINS_EVERY_MS: u64 = 1_500;

/// Of the runs that lose no data centre, one in this many loses a disk.
const LOSES_DISK_ONE_IN: u32 = 2;

/// The short payment timeout.
const EXPIRES_MS: u64 = 3_000;

/// The long payment timeout, which is also the maximum duration of a run.
const HELD_MS: u64 = 3_600_000;

/// Runs one seed to completion.
pub async fn play(seed: u64, config: RunConfig) -> Trace {
    let home = home();
    let sim =
        Sim::new(Trace::new(seed, home.path()), home.path(), Retention::any(), |_| any_speed());
    let kept = sim.retention;
    sim.trace.note(format_args!("{kept:?}"));
    let run_max = Duration::from_millis(HELD_MS);
    let endless = |_| Err(format!("the run has not ended after {run_max:?}"));
    tokio::select! {
        biased;
        played = timeout(run_max, play_on(&sim, config, seed.is_multiple_of(THREE_ZONES_EVERY))) => {
            if let Err(why) = played.unwrap_or_else(endless) {
                sim.trace.violate(why);
            }
        }
        () = first_violation(&sim.trace) => {}
    }
    sim.crash_all();
    sim.trace.clone()
}

/// Completes once the run has a violation. The rest of such a run would only cost time, and push
/// the cause out of the printed events.
pub async fn first_violation(trace: &Trace) {
    while trace.violation().is_none() {
        sleep(Duration::from_millis(100)).await;
    }
}

/// A temporary directory for one run, in memory if the system has `/dev/shm`.
pub fn home() -> tempfile::TempDir {
    tempfile::Builder::new().prefix("qiang-simulation-").tempdir_in(memory()).expect("a directory")
}

fn memory() -> PathBuf {
    let shared = Path::new("/dev/shm");
    if shared.is_dir() { shared.to_owned() } else { std::env::temp_dir() }
}

async fn play_on(sim: &Arc<Sim>, config: RunConfig, has_three_zones: bool) -> Result<(), String> {
    let (machines, upgrades) = form_layout(sim, has_three_zones).await?;
    create_offers(sim).await?;

    // Start the workloads. They run until the faults have ended.
    let mut users: Vec<_> =
        (0..config.buyers).map(|number| tokio::spawn(buyers::run(sim.clone(), number))).collect();
    users.push(tokio::spawn(buyers::watch(sim.clone())));
    users.push(tokio::spawn(fair_sales::run(sim.clone())));
    users.push(tokio::spawn(checkouts::run(sim.clone())));
    users.push(tokio::spawn(card_changes::run(sim.clone())));
    users.push(tokio::spawn(feed_reader::follow(sim.clone())));
    users.push(tokio::spawn(backups::run(sim.clone())));
    users.push(tokio::spawn(ticket_sales::run(sim.clone())));
    users.push(tokio::spawn(erasures::run(sim.clone())));
    users.extend(
        (0..draws::OPERATORS).map(|operator| tokio::spawn(draws::run(sim.clone(), operator))),
    );
    users.extend((0..pipelines::CLIENTS).map(|it| tokio::spawn(pipelines::run(sim.clone(), it))));
    users.extend((0..restock::ADMINS).map(|admin| tokio::spawn(restock::run(sim.clone(), admin))));
    users.extend(
        (0..purchase_limits::BUYERS)
            .map(|limited_buyer| tokio::spawn(purchase_limits::run(sim.clone(), limited_buyer))),
    );
    users.extend(
        (0..stop_resume::ADMINS).map(|admin| tokio::spawn(stop_resume::run(sim.clone(), admin))),
    );
    users.extend(
        (0..timed_sales::ADMINS).map(|admin| tokio::spawn(timed_sales::run(sim.clone(), admin))),
    );
    users.extend(
        (0..concurrent_edits::TEAMS)
            .map(|team| tokio::spawn(concurrent_edits::run(sim.clone(), team))),
    );
    users.extend((0..SHARDS).map(|shard| tokio::spawn(flow_readers::follow(sim.clone(), shard))));

    let mut faults = Faults::new(machines);
    faults.upgrades = upgrades;
    let mut checker = InvariantChecker::default();
    if has_three_zones {
        faults.lose_each_site(sim, &mut checker).await?;
    }
    if Random.random_range(0..GROWS_ONE_IN) == 0 {
        faults.grow(sim, &mut checker, vec!["a", "b", "a", "b"]).await?;
    }

    // In three zones, a site that is lost for good is a lost disk.
    if !has_three_zones && Random.random_range(0..LOSES_CENTRE_ONE_IN) == 0 {
        faults.inject(sim, &mut checker, config.faults_last / 2).await;
        faults.lose_data_centre(sim, &mut checker).await?;
        faults.inject(sim, &mut checker, config.faults_last / 2).await;
        if Random.random_range(0..LOSES_ANOTHER_ONE_IN) == 0 && has_planned_voters(sim) {
            faults.lose_data_centre(sim, &mut checker).await?;
        }
    } else {
        faults.inject(sim, &mut checker, config.faults_last / 2).await;
        if Random.random_range(0..LOSES_DISK_ONE_IN) == 0 {
            faults.lose_disk(sim, &mut checker).await?;
        }
        faults.inject(sim, &mut checker, config.faults_last / 2).await;
    }

    sim.set_stopping(true);
    faults.heal(sim).await;
    for user in users {
        user.await.map_err(|error| format!("a workload panicked: {error}"))?;
    }
    faults.join_tasks().await?;

    // Bring the cluster to rest, so that its final state can be checked.
    shrink(sim).await?;
    settle(sim, &mut checker).await?;
    resolve(sim).await?;
    wait_for_newer_protocol(sim).await?;
    settle(sim, &mut checker).await?;

    check_all(sim).await;
    if sim.trace.violation().is_none() {
        restore::check(sim).await?;
    }

    sim.trace.note("the end");
    Ok(())
}

/// Forms the cluster of a random run. Returns its machines, and whether some need an upgrade.
async fn form_layout(
    sim: &Arc<Sim>,
    has_three_zones: bool,
) -> Result<(Vec<(u64, &'static str)>, bool), String> {
    let mut machines = MACHINES.to_vec();
    for (id, _) in machines.extract_if(.., |(id, _)| has_three_zones && id.is_multiple_of(2)) {
        sim.remove_machine(id);
    }
    let ids: Vec<u64> = machines.iter().map(|(id, _)| *id).collect();
    let upgrades = begin_older(sim, &ids);
    form_of(sim, &machines).await?;
    if has_three_zones || Random.random_range(0..HAS_WITNESS_ONE_IN) == 0 {
        let (id, dc) = WITNESS;
        sim.add_machine(id, dc);
        join(sim, 1, WITNESS).await?;
        machines.push(WITNESS);
    }
    if has_three_zones {
        settle(sim, &mut InvariantChecker::default()).await?;
    }
    Ok((machines, upgrades))
}

/// Starts the initial machines as one cluster.
pub async fn form(sim: &Arc<Sim>) -> Result<(), String> {
    form_of(sim, &MACHINES).await
}

async fn form_of(sim: &Arc<Sim>, machines: &[(u64, &'static str)]) -> Result<(), String> {
    sim.start(1, true).await;
    for machine in &machines[1..] {
        join(sim, 1, *machine).await?;
    }
    settle(sim, &mut InvariantChecker::default()).await
}

/// Adds new machines, one at a time, through node `first`.
pub async fn grow(
    sim: &Arc<Sim>,
    first: u64,
    machines: impl IntoIterator<Item = (u64, &'static str)>,
) -> Result<(), String> {
    for (id, dc) in machines {
        sleep(Duration::from_millis(Random.random_range(1..JOINS_EVERY_MS))).await;
        sim.add_machine_with_clock_of(id, dc, first).await;
        join(sim, first, (id, dc)).await?;
    }
    Ok(())
}

/// Removes random nodes until each data centre has two. Every node then hosts all Raft groups,
/// which a node needs in order to take a backup.
async fn shrink(sim: &Arc<Sim>) -> Result<(), String> {
    loop {
        let cluster = sim.newest_cluster().ok_or("no node is running")?;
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
        leave(sim, leaving).await?;
        sim.remove_machine(leaving);
    }
}

/// Removes a node and waits until the removal is complete.
pub async fn leave(sim: &Arc<Sim>, leaving: u64) -> Result<(), String> {
    remove(sim, &[leaving]).await?;
    let until = Instant::now() + SETTLE_WITHIN;
    let is_gone = |sim: &Sim| {
        let known = sim.newest_cluster();
        known.is_some_and(|known| known.removed.contains(&leaving))
    };
    while !is_gone(sim) {
        if Instant::now() >= until {
            return Err(format!("node {leaving} was not removed from a healthy cluster"));
        }
        sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

/// Starts a machine and adds it through node `first`.
pub async fn join(sim: &Arc<Sim>, first: u64, (id, dc): (u64, &'static str)) -> Result<(), String> {
    sim.start(id, false).await;
    let until = Instant::now() + SETTLE_WITHIN;
    while let Err(why) = add(sim, first, id, dc).await {
        sim.trace.note(format_args!("{id} is added -> {why}"));
        // The node may have been added although the response was lost.
        if sim.members().iter().any(|(member, _)| *member == id) {
            break;
        }
        if Instant::now() >= until {
            return Err(format!("node {id} was not added: {why}"));
        }
        sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

async fn add(sim: &Arc<Sim>, first: u64, id: u64, dc: &'static str) -> Result<(), String> {
    let process = sim.process(first);
    let process = process.ok_or_else(|| format!("node {first} does not run"))?;
    let (node, number) = (process.node.clone(), node_number(id));
    let adding = process
        .life
        .spawn(async move { node.admin().add_node(number, &Net::address(id), dc, false).await });
    // Discard the join error. It contains a process-wide task id, which would make traces differ.
    let added = adding.await.map_err(|_| format!("node {first} is gone"))?;
    added.map(drop).map_err(|response| format!("{response:?}"))
}

/// Creates the permanent promotions.
pub async fn create_offers(sim: &Arc<Sim>) -> Result<(), String> {
    let process = sim.process(1).ok_or("node 1 does not run")?;
    for offer in &sim.offers {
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
        let creating = process.life.spawn(async move { service.promotion(&id, create).await });
        let created = creating.await.map_err(|error| error.to_string())?;
        created.map_err(|refusal| format!("{} was not created: {refusal:?}", offer.id))?;
    }
    Ok(())
}

/// Waits until every group has its planned voters and one leader, and all replicas have applied the
/// same entries.
pub async fn settle(sim: &Arc<Sim>, checker: &mut InvariantChecker) -> Result<(), String> {
    let until = Instant::now() + SETTLE_WITHIN;
    loop {
        checker.check(sim);
        if sim.trace.violation().is_some() {
            return Ok(());
        }
        let state = unsettled(sim);
        let Some(why) = state else { return Ok(()) };
        if Instant::now() >= until {
            return Err(format!("not settled after {SETTLE_WITHIN:?}: {why}"));
        }
        sleep(Duration::from_millis(100)).await;
    }
}

fn unsettled(sim: &Sim) -> Option<String> {
    let mut seen: BTreeMap<String, (u64, u64, Option<u64>)> = BTreeMap::new();
    for (id, process) in sim.members() {
        let cluster = process.node.cluster();
        let wanted = cluster.voters();
        for group in process.node.status().group_statuses() {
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

/// Retries every order with an unknown outcome until it gets a definite result, as its buyer would.
async fn resolve(sim: &Arc<Sim>) -> Result<(), String> {
    let mut orders: Vec<(String, ObservedOrder)> = sim.observations().into_iter().collect();
    orders.retain(|(_, observed)| observed.in_doubt && observed.granted.is_none());
    let began = Instant::now();
    // A retry may wait seconds for a machine outside the cluster. The other orders do not wait for
    // it, because every simulated second costs CPU time, even on an idle cluster.
    let resolve = |(order, _): (String, ObservedOrder)| async move {
        if began.elapsed() > OUTSIDERS_TRIED_FOR {
            switch_outsiders_off(sim);
        }
        resolve_one(sim, &order).await
    };
    let orders = stream::iter(orders).map(Ok);
    orders.try_for_each_concurrent(RESOLVED_AT_ONCE, resolve).await
}

fn switch_outsiders_off(sim: &Sim) {
    let members: Vec<u64> = sim.members().into_iter().map(|(id, _)| id).collect();
    for id in sim.machines() {
        if !members.contains(&id) {
            sim.trace.note(format_args!("{id} is switched off"));
            sim.remove_machine(id);
        }
    }
}

async fn resolve_one(sim: &Arc<Sim>, order: &str) -> Result<(), String> {
    let mut until = Instant::now() + SETTLE_WITHIN;
    let mut meets_outsiders = sim.machines().len() > sim.members().len();
    while !buyers::grab(sim, order).await {
        if Instant::now() >= until {
            // By chance, every retry may have gone to a machine outside the cluster.
            if !std::mem::take(&mut meets_outsiders) {
                return Err(format!(
                    "order {order} gets no definite response from a healthy cluster"
                ));
            }
            switch_outsiders_off(sim);
            until = Instant::now() + SETTLE_WITHIN;
        }
        sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}
