//! Benchmarks qiang against the usual alternatives on this machine.
//!
//! Invariant: the compared servers are measured in turn (A B A B …), so that a slow period of the
//! machine affects all of them. A result of qiang, Redis or Valkey counts only if the audit of that
//! same run finds no difference.

mod bare;
mod contender;
mod disk;
mod figures;
mod grab_rows;
pub(crate) mod node;
mod print;
pub(crate) mod process;
mod redis;
mod redis_data;
mod rows;
mod sale_rows;
mod security;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub use bare::serve as serve_bare;
pub use contender::BenchEnv;
pub use print::{ComparedRow, tables};
pub use rows::{ComparisonRow, rows};

use contender::{Contender, Sample};
use figures::Figures;
use redis::PeerProgram;
use rows::{Case, MeasureMethod};

use crate::drive::{LoadPlan, Pace, RunLimit};
use crate::error::LoadTestError;
use crate::workload::Workload;

/// The response timeout.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The metric that counts the bytes of a node's log entries.
const RECORD_BYTES: &str = "qiang_storage_bytes_total";

/// The number and length of the measurements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Effort {
    /// Measurements per contender.
    pub rounds: usize,
    /// The warm-up before each measurement.
    pub warm_up: Duration,
    /// When each measurement ends.
    pub limit: RunLimit,
    /// The number of orders, for rows that measure a fixed count instead of a duration.
    pub orders: u64,
}

impl Effort {
    /// For results that will be published.
    pub const FULL: Effort = Effort {
        rounds: 5,
        warm_up: Duration::from_secs(2),
        limit: RunLimit::Duration(Duration::from_secs(5)),
        orders: 1_000_000,
    };

    /// For a quick estimate.
    pub const QUICK: Effort = Effort {
        rounds: 2,
        warm_up: Duration::from_secs(1),
        limit: RunLimit::Duration(Duration::from_secs(2)),
        orders: 100_000,
    };
}

/// What to measure.
#[derive(Debug)]
pub struct ComparisonPlan {
    /// The benchmarks, in order.
    pub rows: Vec<ComparisonRow>,
    /// The number and length of the measurements.
    pub effort: Effort,
    /// A second qiang binary, which is measured beside the first in every case.
    pub baseline: Option<PathBuf>,
    /// Whether to skip Redis, Valkey and the bare server.
    pub is_qiang_only: bool,
}

/// Receives progress events from a comparison.
pub trait CompareObserver {
    /// Called once with the total number of measurements.
    fn on_plan(&mut self, measurements: usize);
    /// Called when a measurement starts.
    fn on_case(&mut self, row: &str, case: &str, round: usize);
    /// Called with a notice for the user.
    fn on_note(&mut self, note: &str);
}

/// Runs the benchmarks of the plan.
///
/// # Errors
/// A server failed to start, a run failed, an audit found a difference, or the user interrupted.
pub fn compare(
    env: &BenchEnv,
    mut plan: ComparisonPlan,
    observer: &mut impl CompareObserver,
) -> Result<Vec<ComparedRow>, LoadTestError> {
    if plan.baseline.is_some() {
        plan.rows.iter_mut().for_each(ComparisonRow::add_baseline);
    }
    let installed = installed_peers(&plan, observer);
    let is_measured = |case: &Case| match case.contender.peer() {
        Some(program) => installed.contains(&program),
        None => case.contender.is_qiang() || !plan.is_qiang_only,
    };
    let cases = plan.rows.iter().flat_map(|row| &row.cases);
    observer.on_plan(cases.filter(|case| is_measured(case)).count() * plan.effort.rounds);
    let mut compared = Vec::new();
    for row in &plan.rows {
        let mut samples = vec![Vec::new(); row.cases.len()];
        for round in 0..plan.effort.rounds {
            for index in row.schedule(round) {
                let case = &row.cases[index];
                if !is_measured(case) {
                    continue;
                }
                if env.stop.load(Ordering::Relaxed) {
                    return Err(process::interrupted());
                }
                observer.on_case(row.name, &case.name(), round + 1);
                let baseline = plan.baseline.as_ref().filter(|_| case.is_baseline);
                let qiang = baseline.unwrap_or(&env.qiang);
                let measured = figures(env, qiang, row.method, case, plan.effort);
                samples[index].push(measured.map_err(|error| match error {
                    LoadTestError::Audit(found) => {
                        LoadTestError::Audit(format!("{}: {}: {found}", row.name, case.name()))
                    }
                    error => error,
                })?);
            }
        }
        compared.push(ComparedRow::new(row, samples));
    }
    Ok(compared)
}

/// The peers that the plan needs and that are installed. Reports each one's version or absence.
fn installed_peers(plan: &ComparisonPlan, observer: &mut impl CompareObserver) -> Vec<PeerProgram> {
    let mut installed = Vec::new();
    for program in [PeerProgram::Redis, PeerProgram::Valkey] {
        let mut cases = plan.rows.iter().flat_map(|row| &row.cases);
        if plan.is_qiang_only || !cases.any(|case| case.contender.peer() == Some(program)) {
            continue;
        }
        let version = program.version();
        observer.on_note(version.as_deref().unwrap_or(program.how_to_install()));
        installed.extend(version.map(|_| program));
    }
    installed
}

fn figures(
    env: &BenchEnv,
    qiang: &Path,
    method: MeasureMethod,
    case: &Case,
    effort: Effort,
) -> Result<Figures, LoadTestError> {
    let running = case.contender.start(env, qiang, case.protection)?;
    let plan = plan(env, case, effort);
    match method {
        MeasureMethod::Rate => Ok(Figures::of(&running.sample(env, &plan)?)),
        MeasureMethod::HalfOfSaturation => {
            let saturated = Figures::of(&running.sample(env, &plan)?);
            let pace = Pace::Open {
                rate: saturated.rate / 2.0,
            };
            let half = running.sample(env, &LoadPlan { pace, ..plan })?;
            let mut figures = Figures::of(&half);
            figures.value = figures.p99_ms;
            Ok(figures)
        }
        MeasureMethod::Memory => {
            let plan = by_orders(plan, effort.orders);
            // A first run fills fixed-size buffers and caches, so that they are not counted.
            running.sample(env, &plan)?;
            let sample = running.sample(env, &plan)?;
            let mut figures = Figures::of(&sample);
            figures.value = sample.server.map_or(f64::NAN, |used| {
                used.resident_bytes as f64 / effort.orders as f64
            });
            Ok(figures)
        }
        MeasureMethod::Written => {
            let plan = by_orders(plan, effort.orders);
            let logged = || match case.contender {
                Contender::OneNode => running.metric(env, RECORD_BYTES),
                _ => Ok(f64::NAN),
            };
            let before = logged()?;
            let sample: Sample = running.sample(env, &plan)?;
            let mut figures = Figures::of(&sample);
            figures.record_bytes = (logged()? - before) / effort.orders as f64;
            figures.stored_bytes = running.stored_bytes() as f64 / effort.orders as f64;
            figures.value = figures.written_bytes;
            Ok(figures)
        }
    }
}

fn by_orders(plan: LoadPlan, orders: u64) -> LoadPlan {
    LoadPlan {
        warm_up: Duration::ZERO,
        limit: RunLimit::Orders(orders),
        ..plan
    }
}

fn plan(env: &BenchEnv, case: &Case, effort: Effort) -> LoadPlan {
    const SEED: u64 = 1;
    LoadPlan {
        workload: Arc::new(Workload::new(case.workload, SEED)),
        targets: Vec::new(),
        connections: case.connections,
        pipeline: case.pipeline,
        pace: Pace::Closed,
        workers: 1,
        warm_up: effort.warm_up,
        limit: effort.limit,
        timeout: TIMEOUT,
        stop: Arc::<AtomicBool>::clone(&env.stop),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::RedisScript;
    use crate::workload::WorkloadKind::{Checkout, Confirm, Hot, Read, Spread, Stampede};
    use security::Protection;

    #[test]
    fn a_contender_gets_only_loads_that_it_supports() {
        for row in rows() {
            for case in &row.cases {
                let only_grabs = matches!(case.workload, Spread | Hot | Stampede);
                let is_sale = only_grabs || matches!(case.workload, Confirm | Read | Checkout);
                let is_plain = case.protection == Protection::None;
                let is_supported = match case.contender {
                    Contender::OneNode => true,
                    Contender::OneNodeViaCommands => is_sale,
                    Contender::FourNodes { .. } => is_plain,
                    Contender::Redis(peer) if peer.script == RedisScript::ThreeCommands => {
                        is_sale && peer.replicas == 0
                    }
                    _ => only_grabs && is_plain,
                };
                assert!(is_supported, "{} {}", row.name, case.label);
            }
        }
    }
}
