//! Benchmarks qiang against the usual alternatives on this machine.
//!
//! Invariant: the compared servers are measured in turn (A B A B …), so that a slow period of the
//! machine affects all of them. A result of qiang or of a peer counts only if the audit of that
//! same run finds no difference. Whether the machine counts as disturbed never depends on a result.

mod callgrind;
mod contender;
mod count_rows;
mod disk;
mod figures;
mod grab_rows;
mod measurement;
pub(crate) mod node;
mod peer;
mod peer_setups;
mod postgres;
mod print;
pub(crate) mod process;
mod purchase_rows;
mod quiet;
mod redis;
mod redis_data;
mod restart;
mod rows;
mod running;
mod security;
mod shop_rows;
mod sites;
mod snapshot_count;
mod snapshots;
mod tigerbeetle;
mod tigerbeetle_rows;
mod whole_sale;

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

pub use contender::BenchEnv;
pub use print::{ComparedRow, tables};
pub use rows::{ComparisonRow, rows};
pub use tigerbeetle::TigerBeetleSetup;

use contender::Contender;
use peer::PeerProgram;
use rows::{Case, MeasureMethod};

use crate::drive::RunLimit;
use crate::error::LoadTestError;
use crate::workload::WorkloadKind;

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
    /// The number of purchases in a whole sale.
    pub sale_orders: u64,
}

impl Effort {
    /// For results that will be published.
    pub const FULL: Effort = Effort {
        rounds: 5,
        warm_up: Duration::from_secs(2),
        limit: RunLimit::Duration(Duration::from_secs(10)),
        orders: 1_000_000,
        sale_orders: 3_000_000,
    };

    /// For a quick estimate.
    pub const QUICK: Effort = Effort {
        rounds: 2,
        warm_up: Duration::from_secs(1),
        limit: RunLimit::Duration(Duration::from_secs(2)),
        orders: 100_000,
        sale_orders: 100_000,
    };
}

/// What to measure.
#[derive(Debug, Clone)]
pub struct ComparisonPlan {
    /// The benchmarks, in order.
    pub rows: Vec<ComparisonRow>,
    /// The number and length of the measurements.
    pub effort: Effort,
    /// A second qiang binary, which is measured beside the first in every case.
    pub baseline: Option<PathBuf>,
    /// Whether to skip the peers.
    pub is_qiang_only: bool,
    /// Cases whose label contains one of these texts are skipped.
    pub skipped: Vec<String>,
    /// The number of orders that each server gets before its first measurement.
    pub preload: Option<u64>,
    /// Where to keep callgrind's profiles.
    pub profile_dir: Option<PathBuf>,
    /// Whether each round first waits for a calm disk.
    pub waits_for_calm_disk: bool,
}

impl ComparisonPlan {
    /// Whether the user has not excluded the case.
    fn includes(&self, case: &Case) -> bool {
        let is_skipped = self.skipped.iter().any(|text| case.label.contains(text));
        !is_skipped && (case.contender.is_qiang() || !self.is_qiang_only)
    }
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

    let counts_instructions = |row: &ComparisonRow| row.method.counts_instructions();
    if plan.rows.iter().any(counts_instructions) && !callgrind::is_installed() {
        observer.on_note(callgrind::HOW_TO_INSTALL);
        plan.rows.retain(|row| !counts_instructions(row));
    }

    let has_sites = |row: &ComparisonRow| row.cases[0].contender == Contender::TwoSites;
    if plan.rows.iter().any(has_sites) && !sites::is_supported() {
        observer.on_note(sites::HOW_TO_INSTALL);
        plan.rows.retain(|row| !has_sites(row));
    }

    check_tigerbeetle(env, &mut plan, observer)?;

    let is_measured = |case: &Case| {
        let peer = case.contender.peer();
        plan.includes(case) && peer.is_none_or(|program| installed.contains(&program))
    };
    let is_sustained = |row: &&ComparisonRow| row.method == MeasureMethod::SustainedRate;
    let case_count = plan
        .rows
        .iter()
        .chain(plan.rows.iter().filter(is_sustained))
        .flat_map(|row| &row.cases)
        .filter(|case| is_measured(case))
        .count();
    observer.on_plan(case_count * plan.effort.rounds);

    let mut compared = Vec::new();
    for row in &plan.rows {
        let result = compare_row(env, &plan, row, is_measured, observer)?;
        let latencies = purchase_rows::at_half_rate(row, &result);
        compared.push(result);

        if let Some(row) = latencies {
            let plan = ComparisonPlan {
                effort: purchase_rows::latency_effort(plan.effort),
                ..plan.clone()
            };
            compared.push(compare_row(env, &plan, &row, is_measured, observer)?);
        }
    }

    Ok(compared)
}

fn compare_row(
    env: &BenchEnv,
    plan: &ComparisonPlan,
    row: &ComparisonRow,
    is_measured: impl Fn(&Case) -> bool,
    observer: &mut impl CompareObserver,
) -> Result<ComparedRow, LoadTestError> {
    let mut samples = vec![Vec::new(); row.cases.len()];
    let mut paused: Vec<_> = row.cases.iter().map(|_| None).collect();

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
            let measured = measurement::take(env, plan, row, case, &mut paused[index], observer);
            if round + 1 == plan.effort.rounds {
                paused[index] = None;
            }

            let figures = measured.map_err(|error| match error {
                LoadTestError::Audit(differences) => {
                    LoadTestError::Audit(format!("{}: {}: {differences}", row.name, case.name()))
                }
                error => error,
            })?;

            if case.workload == WorkloadKind::Purchase && row.method.is_timed() {
                observer.on_note(&print::purchase_round(&figures));
            }
            samples[index].push(figures);
        }
    }

    let compared = ComparedRow::new(row, samples);
    for warning in &compared.warnings {
        observer.on_note(&format!("warning: {}: {warning}", row.name));
    }
    Ok(compared)
}

/// Tries TigerBeetle out if the plan needs it, or removes its rows if the user has not named it.
fn check_tigerbeetle(
    env: &BenchEnv,
    plan: &mut ComparisonPlan,
    observer: &mut impl CompareObserver,
) -> Result<(), LoadTestError> {
    let mut cases = plan.rows.iter().flat_map(|row| &row.cases);
    if !cases.any(|case| plan.includes(case) && case.contender.is_tigerbeetle()) {
        return Ok(());
    }

    if let Some(setup) = &env.tigerbeetle {
        observer.on_note(&setup.try_out(env)?);
    } else {
        observer.on_note(tigerbeetle::HOW_TO_NAME);
        plan.rows.retain(|row| !row.cases.iter().any(|case| case.contender.is_tigerbeetle()));
    }
    Ok(())
}

/// The peers that the plan needs and that are installed. Reports each one's version or absence.
fn installed_peers(plan: &ComparisonPlan, observer: &mut impl CompareObserver) -> Vec<PeerProgram> {
    let mut installed = Vec::new();
    for program in PeerProgram::ALL {
        let mut cases = plan.rows.iter().flat_map(|row| &row.cases);
        if !cases.any(|case| plan.includes(case) && case.contender.peer() == Some(program)) {
            continue;
        }

        let version = program.version();
        observer.on_note(version.as_deref().unwrap_or(program.how_to_install()));
        if version.is_some() {
            installed.push(program);
        }
    }
    installed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::WorkloadKind::{Hot, Purchase, Rush, Spread};
    use security::Protection;

    #[test]
    fn a_contender_gets_only_loads_that_it_supports() {
        for row in rows() {
            for case in &row.cases {
                let only_grabs = matches!(case.workload, Spread | Hot);
                let is_plain = case.protection == Protection::None;
                let is_supported = match case.contender {
                    Contender::OneNode | Contender::OneNodeInCallgrind => true,
                    Contender::Postgres(_) => case.workload == Hot && is_plain,
                    Contender::TwoNodes { .. }
                    | Contender::ThreeNodes
                    | Contender::FourNodes { .. } => is_plain,
                    Contender::TigerBeetle { .. } => {
                        case.workload == Purchase && is_plain && row.method == MeasureMethod::Rate
                    }
                    Contender::Redis(peer) if peer.script.has_deadlines() => {
                        case.workload == Purchase
                    }
                    Contender::TwoSites if case.workload == Purchase => true,
                    Contender::Redis(_) => (only_grabs || case.workload == Rush) && is_plain,
                    _ => only_grabs && is_plain,
                };
                assert!(is_supported, "{} {}", row.name, case.label);
            }
        }
    }
}
