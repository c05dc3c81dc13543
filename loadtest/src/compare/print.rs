//! The results of a comparison, as tables and as JSON. Each goal is printed beside its result,
//! whether it was met or not.

use serde::Serialize;

use super::disk::SLOW_SYNC;
use super::figures::{Figures, MinMedianMax};
use super::restart::RestartFigures;
use super::rows::{ComparisonRow, Goal, MeasureMethod};
use super::whole_sale::WholeSaleFigures;
use crate::opening::OpeningSummary;
use crate::report::{table, thousands};
use crate::workload::WorkloadKind;

/// The share of CPU time, in percent, above which the host has disturbed a system's rounds. Less
/// than that hides in the usual difference between two rounds.
const STEAL_PERCENT_MAX: f64 = 10.0;

/// The results of one contender in a row.
#[derive(Debug, Clone, Serialize)]
pub struct ComparedCase {
    /// The contender's label.
    pub label: String,
    /// The row's main figure over all rounds.
    pub figure: MinMedianMax,
    /// The share of the machine's CPU time that its host took during all rounds, in percent.
    pub steal_percent: f64,
    /// Every measurement, in order.
    pub samples: Vec<Figures>,
}

/// A goal and its result.
#[derive(Debug, Clone, Serialize)]
pub struct GoalResult {
    /// A description of the goal.
    pub goal: String,
    /// The target value.
    pub target: f64,
    /// The measured value over all rounds. Its median is compared with the target.
    pub reached: MinMedianMax,
    /// Whether the goal was met.
    pub is_reached: bool,
}

/// The fastest peer in a row, and how the row's first case compares with it.
#[derive(Debug, Clone, Serialize)]
pub struct FastestPeer {
    /// The label of the peer with the highest median.
    pub label: String,
    /// That peer's main figure over all rounds.
    pub figure: MinMedianMax,
    /// The first case's main figure divided by the peer's.
    pub ratio: MinMedianMax,
}

/// The results of one row.
#[derive(Debug, Clone, Serialize)]
pub struct ComparedRow {
    /// The row's name.
    pub row: &'static str,
    /// The row's description.
    pub title: &'static str,
    /// The unit of the main figure.
    pub unit: &'static str,
    /// The contenders that ran.
    pub cases: Vec<ComparedCase>,
    /// The fastest peer. `None` if none ran, or if the row does not measure a rate.
    pub fastest_peer: Option<FastestPeer>,
    /// The goals whose contenders all ran.
    pub goals: Vec<GoalResult>,
    /// The reasons to distrust the figures. Empty if the machine was not disturbed.
    pub warnings: Vec<String>,
}

impl ComparedRow {
    /// Aggregates the samples of each case in a row.
    pub(super) fn new(row: &ComparisonRow, samples: Vec<Vec<Figures>>) -> Self {
        let cases: Vec<ComparedCase> = row
            .cases
            .iter()
            .zip(samples)
            .filter(|(_, samples)| !samples.is_empty())
            .map(|(case, samples)| ComparedCase {
                label: case.name(),
                figure: MinMedianMax::of(samples.iter().map(|figures| figures.value)),
                steal_percent: steal_percent(&samples),
                samples,
            })
            .collect();

        let find = |number: usize| {
            let label = row.cases[number].name();
            cases.iter().find(|case| case.label == label)
        };

        let fastest = if row.method.is_rate() {
            (0..row.cases.len())
                .filter(|case| row.cases[*case].contender.is_peer())
                .filter_map(find)
                .max_by(|one, other| one.figure.median.total_cmp(&other.figure.median))
        } else {
            None
        };

        let goals = row.goals.iter().filter_map(|goal| evaluate_goal(*goal, find));
        Self {
            row: row.name,
            title: row.title,
            unit: match row.cases[0].workload {
                WorkloadKind::Purchase if row.method.is_rate() => "purchases/s",
                WorkloadKind::Purchase if row.method.counts_instructions() => {
                    "instructions/purchase"
                }
                _ => row.method.unit(),
            },
            fastest_peer: find(0).zip(fastest).map(|(first, peer)| FastestPeer {
                label: peer.label.clone(),
                figure: peer.figure,
                ratio: ratios(first, peer),
            }),
            goals: goals.collect(),
            warnings: cases.iter().flat_map(warnings).collect(),
            cases,
        }
    }
}

/// The mean of the rounds' steal, weighted by their length. NaN if no round has a value.
fn steal_percent(samples: &[Figures]) -> f64 {
    let rounds = || samples.iter().filter(|figures| !figures.steal_percent.is_nan());
    let weighted: f64 = rounds().map(|figures| figures.steal_percent * figures.measured_s).sum();
    let seconds: f64 = rounds().map(|figures| figures.measured_s).sum();
    weighted / seconds
}

/// The reasons to distrust a case's figures.
fn warnings(case: &ComparedCase) -> Vec<String> {
    let label = &case.label;
    let mut warnings = Vec::new();

    if case.steal_percent > STEAL_PERCENT_MAX {
        warnings.push(format!(
            "{label}: the host took {:.1} % of the CPU time; measure again later",
            case.steal_percent
        ));
    }

    for (round, figures) in (1..).zip(&case.samples) {
        if figures.disk_wait.is_some_and(|wait| wait.timed_out) {
            warnings.push(format!(
                "{label}: round {round} started although syncs still took {} ms or more; measure again later",
                SLOW_SYNC.as_millis()
            ));
        }
        if figures.whole_sale.is_some_and(|sale| sale.snapshot_wait.timed_out) {
            warnings.push(format!(
                "{label}: round {round} ended with an unfinished snapshot, so its CPU time is too low"
            ));
        }
    }

    warnings
}

/// The ratio of the two printed medians, with the range of the ratios within each round.
fn ratios(of: &ComparedCase, to: &ComparedCase) -> MinMedianMax {
    let pairs = of.samples.iter().zip(&to.samples);
    MinMedianMax {
        median: of.figure.median / to.figure.median,
        ..MinMedianMax::of(pairs.map(|(of, to)| of.value / to.value))
    }
}

/// Evaluates a goal. Returns `None` if a contender that it needs did not run.
fn evaluate_goal<'a>(
    goal: Goal,
    find: impl Fn(usize) -> Option<&'a ComparedCase>,
) -> Option<GoalResult> {
    let of = find(goal.of)?;
    let to = find(goal.to)?;
    let reached = ratios(of, to);

    Some(GoalResult {
        goal: format!("{} / {}", of.label, to.label),
        target: goal.least,
        reached,
        is_reached: reached.median >= goal.least,
    })
}

/// Formats all rows as tables.
pub fn tables(compared: &[ComparedRow]) -> String {
    let tables: Vec<String> = compared.iter().map(row_table).collect();
    tables.join("\n\n")
}

fn row_table(row: &ComparedRow) -> String {
    let mut text = format!("{}: {}\n{}", row.row, row.title, cases_table(row));

    if row.unit == MeasureMethod::SellOut.unit() {
        text.extend(row.cases.iter().map(opening_line));
    }
    if row.cases.iter().flat_map(|case| &case.samples).any(|figures| figures.whole_sale.is_some()) {
        text.push('\n');
        text.push_str(&whole_sale_table(row));
    }
    if row.cases.iter().flat_map(|case| &case.samples).any(|figures| figures.restart.is_some()) {
        text.push('\n');
        text.push_str(&restart_table(row));
    }
    text.extend(row.cases.iter().filter_map(failures_line));
    text.extend(row.fastest_peer.as_ref().map(|peer| fastest_peer_line(&row.cases[0], peer)));

    if !row.goals.is_empty() {
        let goals: Vec<Vec<String>> = row.goals.iter().map(goal).collect();
        let columns = ["TO REACH", ">TARGET", ">REACHED", ">MIN", ">MAX", ""];
        text.push('\n');
        text.push_str(&table(&columns, &goals));
    }

    text.extend(row.warnings.iter().map(|warning| format!("\nwarning: {warning}")));

    text
}

fn cases_table(row: &ComparedRow) -> String {
    let first = row.cases.first().map_or(f64::NAN, |case| case.figure.median);
    let cases: Vec<Vec<String>> = row
        .cases
        .iter()
        .map(|case| {
            vec![
                case.label.clone(),
                number(case.figure.min),
                number(case.figure.median),
                number(case.figure.max),
                number(first / case.figure.median),
                median_connections(case),
                median(case, |figures| figures.p50_ms),
                median(case, |figures| figures.p99_ms),
                median(case, |figures| figures.server_cpu_us),
                median(case, |figures| figures.client_cpu_us),
                median(case, |figures| figures.written_bytes),
                median(case, |figures| figures.disk.growing_us as f64),
                median(case, |figures| figures.disk.recycled_us as f64),
                number(case.steal_percent),
            ]
        })
        .collect();

    let columns = [
        row.unit,
        ">MIN",
        ">MEDIAN",
        ">MAX",
        ">QIANG ÷ THIS",
        ">CONNECTIONS",
        ">P50 MS",
        ">P99 MS",
        ">SERVER CPU S/M",
        ">OWN CPU S/M",
        ">WRITTEN B",
        ">GROWING µS",
        ">RECYCLED µS",
        ">STEAL %",
    ];
    table(&columns, &cases)
}

/// The size of the sale and its rate, the wait for snapshots, and the CPU time per purchase.
fn whole_sale_table(row: &ComparedRow) -> String {
    let line = |case: &ComparedCase| {
        let median = |figure: fn(WholeSaleFigures) -> f64| {
            let sales = case.samples.iter().filter_map(|figures| figures.whole_sale);
            MinMedianMax::of(sales.map(figure)).median
        };
        vec![
            case.label.clone(),
            thousands(median(|sale| sale.purchases as f64)),
            number(case.figure.median),
            number(median(|sale| sale.snapshot_wait.waited_s)),
            thousands(median(|sale| sale.snapshots as f64)),
            number(median(|sale| sale.servers_cpu_us)),
            number(median(|sale| sale.leader_cpu_us)),
            number(median(|sale| sale.busiest_thread_cpu_us)),
        ]
    };
    let lines: Vec<Vec<String>> = row.cases.iter().map(line).collect();

    let columns = [
        "WITH SNAPSHOTS",
        ">PURCHASES",
        ">PURCHASES/S",
        ">WAIT S",
        ">SNAPSHOTS",
        ">SERVERS CPU µS",
        ">LEADER CPU µS",
        ">BUSIEST THREAD µS",
    ];
    table(&columns, &lines)
}

/// What a whole sale has left to do on one server.
fn restart_table(row: &ComparedRow) -> String {
    let line = |case: &ComparedCase| {
        let median = |figure: fn(RestartFigures) -> f64| {
            let restarts = case.samples.iter().filter_map(|figures| figures.restart);
            number(MinMedianMax::of(restarts.map(figure)).median)
        };
        vec![
            case.label.clone(),
            median(|restart| restart.restart_s),
            median(|restart| restart.restart_cpu_s),
            median(|restart| restart.later_snapshot_cpu_s),
        ]
    };
    let lines: Vec<Vec<String>> = row.cases.iter().map(line).collect();

    table(&["AFTER THE SALE", ">RESTART S", ">RESTART CPU S", ">LATER SNAPSHOT CPU S"], &lines)
}

/// Formats the median of a figure over a case's rounds.
fn median(case: &ComparedCase, figure: fn(&Figures) -> f64) -> String {
    number(MinMedianMax::of(case.samples.iter().map(figure)).median)
}

fn failures_line(case: &ComparedCase) -> Option<String> {
    let failed: u64 = case.samples.iter().map(|figures| figures.failed).sum();
    (failed > 0).then(|| format!("\n{}: {failed} failed responses are not counted", case.label))
}

fn fastest_peer_line(first: &ComparedCase, peer: &FastestPeer) -> String {
    format!(
        "\n{}: {}. Fastest peer, {}: {}. Ratio: {} ({} to {})",
        first.label,
        number(first.figure.median),
        peer.label,
        number(peer.figure.median),
        number(peer.ratio.median),
        number(peer.ratio.min),
        number(peer.ratio.max),
    )
}

/// The result of one round of purchases. A median over the rounds would hide a slow one.
pub(super) fn purchase_round(figures: &Figures) -> String {
    let times = figures.snapshots.map(|times| (times.began_s, times.completed_s));
    let snapshot = match times {
        None => figures.whole_sale.map_or_else(String::new, |sale| {
            format!(
                "; {} snapshots, and a wait of {:.1} s for them",
                sale.snapshots, sale.snapshot_wait.waited_s
            )
        }),
        Some((None, _)) => "; no snapshot".to_owned(),
        Some((Some(began), None)) => {
            format!("; unfinished snapshot from {began:.0} s: raise --duration-s")
        }
        Some((Some(began), Some(completed))) => {
            format!("; snapshot on all servers, from {began:.0} to {completed:.0} s")
        }
    };

    format!(
        "  {} purchases/s for {:.0} s; median {} ms, p99 {} ms, maximum {} ms; {} failed{snapshot}",
        thousands(figures.rate),
        figures.measured_s,
        number(figures.p50_ms),
        number(figures.p99_ms),
        number(figures.max_ms),
        figures.failed,
    )
}

fn median_connections(case: &ComparedCase) -> String {
    let connections = case.samples.iter().map(|figures| figures.connections as f64);
    thousands(MinMedianMax::of(connections).median)
}

fn opening_line(case: &ComparedCase) -> String {
    let median = |figure: fn(OpeningSummary) -> f64| {
        let openings = case.samples.iter().filter_map(|figures| figures.opening);
        number(MinMedianMax::of(openings.map(figure)).median)
    };
    format!(
        "\n{}: p99 of grants {} ms, of refusals {} ms, of confirms {} ms",
        case.label,
        median(|opening| opening.grant_p99_ms),
        median(|opening| opening.refusal_p99_ms),
        median(|opening| opening.confirm_p99_ms),
    )
}

fn goal(goal: &GoalResult) -> Vec<String> {
    vec![
        goal.goal.clone(),
        number(goal.target),
        number(goal.reached.median),
        number(goal.reached.min),
        number(goal.reached.max),
        if goal.is_reached { "reached" } else { "missed" }.to_owned(),
    ]
}

/// Formats a number with a precision that suits its size, and NaN as a dash.
fn number(number: f64) -> String {
    if number.is_nan() {
        "-".to_owned()
    } else if number.abs() >= 1_000.0 {
        thousands(number)
    } else if number.abs() >= 100.0 {
        format!("{number:.0}")
    } else {
        format!("{number:.2}")
    }
}

#[cfg(test)]
mod tests;
