//! One measurement of one case: starts or resumes the contender, and applies the row's method.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::contender::{BenchEnv, Contender, Role};
use super::figures::Figures;
use super::rows::{Case, ComparisonRow, MeasureMethod};
use super::running::RunningContender;
use super::snapshots::SnapshotWatch;
use super::{
    CompareObserver, ComparisonPlan, Effort, callgrind, disk, postgres, restart, snapshot_count,
    whole_sale,
};
use crate::drive::{LoadPlan, Pace, RunLimit};
use crate::error::LoadTestError;
use crate::opening;
use crate::workload::{Workload, WorkloadKind};

/// The response timeout.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The metric that counts the bytes of a node's log entries.
const RECORD_BYTES: &str = "qiang_storage_bytes_total";

/// The most orders for which instructions are counted. Callgrind makes a server 50 times slower.
const COUNTED_ORDERS_MAX: u64 = 20_000;

/// Measures a case of `row` once. A preload takes much longer than a measurement, so `paused` keeps
/// the filled server for the case's next round.
pub(super) fn take(
    env: &BenchEnv,
    comparison: &ComparisonPlan,
    row: &ComparisonRow,
    case: &Case,
    paused: &mut Option<RunningContender>,
    observer: &mut impl CompareObserver,
) -> Result<Figures, LoadTestError> {
    let mut running = match paused.take() {
        Some(running) => running.resume(env)?,
        None => start(env, comparison, case)?,
    };
    let disk_wait = if comparison.waits_for_calm_disk {
        Some(disk::wait_until_calm(&env.directory, &env.stop)?)
    } else {
        None
    };
    let mut figures = measure(env, comparison, row, case, &running)?;
    figures.disk_wait = disk_wait;
    if row.method == MeasureMethod::WholeSale {
        // The sale is measured and audited, so a failed restart costs only its own figures.
        match restart::measure(env, &mut running) {
            Ok(restart) => figures.restart = Some(restart),
            Err(error) if env.stop.load(Ordering::Relaxed) => return Err(error),
            Err(error) => observer.on_note(&format!("error: {}: {error}", case.name())),
        }
    }

    if row.method == MeasureMethod::SnapshotInstructions {
        figures.value =
            snapshot_count::measure(env, &mut running)? / counted_orders(comparison) as f64;
    }
    if row.method.counts_instructions() {
        keep_profile(comparison, row, case, &running)?;
    }

    if comparison.preload.is_some() && row.method.is_timed() {
        *paused = running.pause();
    } else {
        drop(running);
    }

    if let Contender::TigerBeetle { sessions } = case.contender {
        figures.connections = sessions;
        // Deleting its files, which have gigabytes, must not delay the next contender's syncs.
        disk::sync(&env.directory)?;
    }

    Ok(figures)
}

fn start(
    env: &BenchEnv,
    comparison: &ComparisonPlan,
    case: &Case,
) -> Result<RunningContender, LoadTestError> {
    let qiang = match &comparison.baseline {
        Some(baseline) if case.is_baseline => baseline,
        _ => &env.qiang,
    };
    let running = case.contender.start(env, qiang, case.protection)?;

    if let Some(orders) = comparison.preload {
        running.preload(env, &plan(env, case, comparison.effort), orders)?;
    }
    Ok(running)
}

fn measure(
    env: &BenchEnv,
    comparison: &ComparisonPlan,
    row: &ComparisonRow,
    case: &Case,
    running: &RunningContender,
) -> Result<Figures, LoadTestError> {
    let effort = comparison.effort;
    let mut plan = plan(env, case, effort);
    if matches!(case.contender, Contender::Postgres(_)) {
        plan.connections = best_connections(env, running, &plan)?;
    }

    match row.method {
        MeasureMethod::Rate => Ok(Figures::of(&running.sample(env, &plan)?)),
        MeasureMethod::SustainedRate => {
            let mut watch = SnapshotWatch::extend(&mut plan, running.snapshot_directories());
            let mut figures = Figures::of(&running.observed_sample(env, &plan, &mut watch)?);
            figures.snapshots = Some(watch.times);
            Ok(figures)
        }
        MeasureMethod::WholeSale => {
            whole_sale::measure(env, running, &by_orders(plan, effort.sale_orders))
        }
        MeasureMethod::Latency { rate } => {
            plan.pace = open_loop(&plan.workload, rate.into());
            let mut figures = Figures::of(&running.sample(env, &plan)?);
            figures.value = figures.p99_ms;
            Ok(figures)
        }
        MeasureMethod::Memory => measure_memory(env, running, plan, effort.orders),
        MeasureMethod::SellOut => {
            plan.warm_up = opening::PHASE;
            plan.limit = RunLimit::Duration(opening::PHASE);

            let mut figures = Figures::of(&running.sample(env, &plan)?);
            figures.value = figures.opening.map_or(f64::NAN, |summary| summary.sold_out_after_ms);
            Ok(figures)
        }
        MeasureMethod::Instructions => {
            measure_instructions(env, running, plan, counted_orders(comparison))
        }
        MeasureMethod::SnapshotInstructions => {
            Ok(Figures::of(&running.sample(env, &by_orders(plan, counted_orders(comparison)))?))
        }
        MeasureMethod::LogBytes => measure_log_bytes(env, running, plan, effort.orders),
    }
}

/// Measures the resident memory of each of `orders` orders.
fn measure_memory(
    env: &BenchEnv,
    running: &RunningContender,
    plan: LoadPlan,
    orders: u64,
) -> Result<Figures, LoadTestError> {
    let plan = by_orders(plan, orders);
    // A first run fills fixed-size buffers and caches, so that they are not counted.
    running.sample(env, &plan)?;
    let sample = running.sample(env, &plan)?;

    let mut figures = Figures::of(&sample);
    figures.value =
        sample.server.map_or(f64::NAN, |usage| usage.resident_bytes as f64 / orders as f64);
    Ok(figures)
}

/// Measures the bytes that each of `orders` orders adds to the log of qiang's measured node.
fn measure_log_bytes(
    env: &BenchEnv,
    running: &RunningContender,
    plan: LoadPlan,
    orders: u64,
) -> Result<Figures, LoadTestError> {
    let before = running.metric(env, RECORD_BYTES)?;
    let mut figures = Figures::of(&running.sample(env, &by_orders(plan, orders))?);
    figures.value = (running.metric(env, RECORD_BYTES)? - before) / orders as f64;
    Ok(figures)
}

fn counted_orders(comparison: &ComparisonPlan) -> u64 {
    comparison.effort.orders.min(COUNTED_ORDERS_MAX)
}

/// Counts the instructions per purchase, or else per response.
fn measure_instructions(
    env: &BenchEnv,
    running: &RunningContender,
    plan: LoadPlan,
    orders: u64,
) -> Result<Figures, LoadTestError> {
    let (sample, instructions) = running.count_instructions(env, &by_orders(plan, orders))?;
    let count = match sample.plan.workload.name {
        WorkloadKind::Purchase => orders,
        _ => sample.load.record.responses_total,
    };

    let mut figures = Figures::of(&sample);
    figures.value = instructions / count as f64;
    Ok(figures)
}

/// Keeps callgrind's profile, if the user has asked for it.
fn keep_profile(
    comparison: &ComparisonPlan,
    row: &ComparisonRow,
    case: &Case,
    running: &RunningContender,
) -> Result<(), LoadTestError> {
    let Some(directory) = &comparison.profile_dir else {
        return Ok(());
    };

    let role = match case.contender {
        Contender::TwoNodes { measured: Role::Follower, .. } => "-follower",
        _ => "",
    };
    let binary = if case.is_baseline { "-baseline" } else { "" };
    let destination = directory.join(format!("{}{role}{binary}.callgrind", row.name));

    let profile = callgrind::profile_in(running.servers.dir());
    std::fs::copy(profile, &destination).map(drop).map_err(|error| {
        LoadTestError::Server(format!("cannot write {}: {error}", destination.display()))
    })
}

/// The number of connections with the highest rate in short trials. Unlike qiang and Redis, a
/// database gets slower when too many connections compete for its locks.
fn best_connections(
    env: &BenchEnv,
    running: &RunningContender,
    plan: &LoadPlan,
) -> Result<usize, LoadTestError> {
    let limit = match plan.limit {
        RunLimit::Duration(duration) => RunLimit::Duration(duration / 4),
        RunLimit::Orders(orders) => RunLimit::Orders(orders.div_ceil(4)),
    };
    // A trial of a few orders cannot keep many connections busy.
    let is_busy = |connections: &usize| match limit {
        RunLimit::Duration(_) => true,
        RunLimit::Orders(orders) => (connections * plan.pipeline) as u64 <= orders,
    };

    let mut best_rate = 0.0;
    let mut best_count = 1;
    for connections in postgres::CONNECTIONS.into_iter().filter(is_busy) {
        let trial = LoadPlan { connections, warm_up: plan.warm_up / 4, limit, ..plan.clone() };
        let rate = Figures::of(&running.sample(env, &trial)?).rate;
        if rate > best_rate {
            best_rate = rate;
            best_count = connections;
        }
    }
    Ok(best_count)
}

/// The pace for `rate` requests or purchases per second. A batch of purchases takes two requests.
fn open_loop(workload: &Workload, rate: f64) -> Pace {
    let rate = match workload.name {
        WorkloadKind::Purchase => 2.0 * rate / f64::from(workload.batch),
        _ => rate,
    };
    Pace::Open { rate }
}

fn by_orders(plan: LoadPlan, orders: u64) -> LoadPlan {
    LoadPlan { warm_up: Duration::ZERO, limit: RunLimit::Orders(orders), ..plan }
}

fn plan(env: &BenchEnv, case: &Case, effort: Effort) -> LoadPlan {
    const SEED: u64 = 1;

    let mut workload = Workload::new(case.workload, SEED);
    let mut pipeline = case.pipeline;
    if case.workload == WorkloadKind::Purchase {
        workload.batch = pipeline as u32;
        pipeline = 1;
    }

    LoadPlan {
        workload: Arc::new(workload),
        targets: Vec::new(),
        connections: case.connections,
        pipeline,
        pace: Pace::Closed,
        workers: 1,
        warm_up: effort.warm_up,
        limit: effort.limit,
        timeout: TIMEOUT,
        stop: Arc::<AtomicBool>::clone(&env.stop),
    }
}
