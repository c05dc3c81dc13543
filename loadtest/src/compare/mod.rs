//! Benchmarks qiang against the usual alternatives on this machine.
//!
//! Invariant: the compared servers are measured in turn (A B A B …), so that a slow period of the
//! machine affects all of them. A result of qiang counts only if the audit of that same run finds
//! no difference.

mod bare;
pub(crate) mod contender;
mod disk;
mod figures;
mod print;
pub(crate) mod process;
mod redis;
mod rows;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub use bare::serve as serve_bare;
pub use contender::BenchEnv;
pub use print::{ComparedRow, tables};
pub use rows::{ComparisonRow, rows};

use contender::{Contender, Sample};
use figures::Figures;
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
    /// The duration of each measurement.
    pub measured: Duration,
    /// The number of orders, for rows that measure a fixed count instead of a duration.
    pub orders: u64,
}

impl Effort {
    /// For results that will be published.
    pub const FULL: Effort = Effort {
        rounds: 5,
        warm_up: Duration::from_secs(2),
        measured: Duration::from_secs(5),
        orders: 1_000_000,
    };

    /// For a quick estimate.
    pub const QUICK: Effort = Effort {
        rounds: 2,
        warm_up: Duration::from_secs(1),
        measured: Duration::from_secs(2),
        orders: 100_000,
    };
}

/// Receives progress events from a comparison.
pub trait CompareObserver {
    /// Called when a measurement starts.
    fn on_case(&mut self, row: &str, case: &str, round: usize);
    /// Called with a notice for the user.
    fn on_note(&mut self, note: &str);
}

/// Runs the benchmarks in `rows`, in order.
///
/// # Errors
/// A server failed to start, a run failed, an audit found a difference, or the user interrupted.
pub fn compare(
    env: &BenchEnv,
    rows: Vec<ComparisonRow>,
    effort: Effort,
    observer: &mut impl CompareObserver,
) -> Result<Vec<ComparedRow>, LoadTestError> {
    let has_redis = redis::is_installed();
    if !has_redis && rows.iter().flat_map(|row| &row.cases).any(is_redis) {
        observer.on_note(
            "Redis is not installed, so it is skipped. To compare with it: apt-get install redis-server",
        );
    }
    let mut compared = Vec::new();
    for row in rows {
        let mut samples = vec![Vec::new(); row.cases.len()];
        for round in 0..effort.rounds {
            for (case, samples) in row.cases.iter().zip(&mut samples) {
                if is_redis(case) && !has_redis {
                    continue;
                }
                if env.stop.load(Ordering::Relaxed) {
                    return Err(process::interrupted());
                }
                observer.on_case(row.name, case.label, round + 1);
                samples.push(figures(env, row.method, case, effort)?);
            }
        }
        compared.push(ComparedRow::new(&row, samples));
    }
    Ok(compared)
}

fn is_redis(case: &Case) -> bool {
    matches!(case.contender, Contender::Redis(_))
}

fn figures(
    env: &BenchEnv,
    method: MeasureMethod,
    case: &Case,
    effort: Effort,
) -> Result<Figures, LoadTestError> {
    let running = case.contender.start(env)?;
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
        authorization: None,
        connections: case.connections,
        pipeline: case.pipeline,
        pace: Pace::Closed,
        workers: 1,
        warm_up: effort.warm_up,
        limit: RunLimit::Duration(effort.measured),
        timeout: TIMEOUT,
        stop: Arc::<AtomicBool>::clone(&env.stop),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::WorkloadKind;

    /// The Redis scripts support only single-item grabs.
    fn redis_supports(workload: WorkloadKind) -> bool {
        matches!(
            workload,
            WorkloadKind::Spread | WorkloadKind::Hot | WorkloadKind::Stampede
        )
    }

    #[test]
    fn redis_gets_only_workloads_that_its_scripts_support() {
        for row in rows() {
            for case in row.cases.iter().filter(|case| is_redis(case)) {
                assert!(redis_supports(case.workload), "{} {}", row.name, case.label);
            }
        }
    }
}
