//! The benchmarks of the comparison. Each is called a row, and lists the servers to compare and the
//! performance goals.
//!
//! Invariant: all servers in a row get the same load, one at a time. It comes from the same
//! generator, except for TigerBeetle, which only its own client library can call.

use super::contender::Contender;
use super::security::Protection;
use crate::workload::WorkloadKind;

/// What a row measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MeasureMethod {
    /// Responses per second in a closed loop.
    Rate,
    /// The same, in rounds that last until a snapshot that has begun is complete. A row with the
    /// latencies at half that rate follows.
    SustainedRate,
    /// Purchases per second over a fixed number of them. CPU time counts until no snapshot is
    /// running or due. One server is then restarted.
    WholeSale,
    /// The p99 latency in milliseconds, in an open loop at the same rate for every contender.
    Latency {
        /// Requests per second, or purchases per second.
        rate: u32,
    },
    /// Resident memory per order, in bytes. A warm-up first sends as many orders as the measurement
    /// does.
    Memory,
    /// Milliseconds from the start of a sale until its last unit is granted.
    SellOut,
    /// The server's instructions per request, or per purchase.
    Instructions,
    /// The instructions of a snapshot, per purchase in the log that it replays.
    SnapshotInstructions,
    /// The bytes of a node's log entries per purchase.
    LogBytes,
}

impl MeasureMethod {
    /// Whether the result is a rate or a time. Other results depend on the server's earlier loads.
    pub(super) fn is_timed(self) -> bool {
        self.is_rate() || matches!(self, Self::Latency { .. } | Self::SellOut)
    }

    /// Whether the result is a rate. For every other result, less is better.
    pub(super) fn is_rate(self) -> bool {
        matches!(self, Self::Rate | Self::SustainedRate | Self::WholeSale)
    }

    /// Whether the method needs Valgrind.
    pub(super) fn counts_instructions(self) -> bool {
        matches!(self, Self::Instructions | Self::SnapshotInstructions)
    }

    /// The unit of the figure.
    pub fn unit(self) -> &'static str {
        match self {
            MeasureMethod::Rate | MeasureMethod::SustainedRate | MeasureMethod::WholeSale => {
                "answers/s"
            }
            MeasureMethod::Latency { .. } => "p99 ms",
            MeasureMethod::Memory => "bytes/order",
            MeasureMethod::SellOut => "ms to sell out",
            MeasureMethod::Instructions => "instructions/request",
            MeasureMethod::SnapshotInstructions => "instructions/purchase",
            MeasureMethod::LogBytes => "log bytes/purchase",
        }
    }
}

/// One contender under one load.
#[derive(Debug, Clone, Copy)]
pub struct Case {
    /// The label in the results.
    pub label: &'static str,
    /// The server setup.
    pub contender: Contender,
    /// The workload.
    pub workload: WorkloadKind,
    /// The number of connections. PostgreSQL gets the number with which it is fastest instead.
    pub connections: usize,
    /// Requests in flight on each connection. Purchases send them as one batch.
    pub pipeline: usize,
    /// Whether the load uses TLS and a token. Only single servers and two sites support them.
    pub protection: Protection,
    /// Whether the case runs the qiang binary of `--baseline`.
    pub is_baseline: bool,
}

impl Case {
    /// The same load on another contender.
    pub(super) fn on(self, label: &'static str, contender: Contender) -> Self {
        Self { label, contender, ..self }
    }

    /// The label, with a suffix for the baseline binary. It is unique within a row.
    pub fn name(&self) -> String {
        let suffix = if self.is_baseline { " (baseline)" } else { "" };
        format!("{}{suffix}", self.label)
    }
}

/// A performance goal: a minimum ratio between the main figures of two cases, which are identified
/// by their index in the row.
#[derive(Debug, Clone, Copy)]
pub struct Goal {
    /// The case in the numerator.
    pub of: usize,
    /// The case in the denominator.
    pub to: usize,
    /// The minimum ratio.
    pub least: f64,
}

/// A row of the comparison.
#[derive(Debug, Clone)]
pub struct ComparisonRow {
    /// The name used with `--only`.
    pub name: &'static str,
    /// The row's description.
    pub title: &'static str,
    /// What the row measures.
    pub method: MeasureMethod,
    /// The contenders and their loads.
    pub cases: Vec<Case>,
    /// The performance goals.
    pub goals: Vec<Goal>,
}

impl ComparisonRow {
    /// Adds a case with the baseline binary for each case of qiang, and the goal that the main
    /// figure is at most 5 % worse than the baseline's.
    pub(super) fn add_baseline(&mut self) {
        for current in 0..self.cases.len() {
            let case = self.cases[current];
            if !case.contender.is_qiang() {
                continue;
            }
            let baseline = self.cases.len();
            self.cases.push(Case { is_baseline: true, ..case });
            let (of, to) =
                if self.method.is_rate() { (current, baseline) } else { (baseline, current) };
            self.goals.push(Goal { of, to, least: 0.95 });
        }
    }

    /// The indexes of the cases in the order of their measurement. A baseline is measured next to
    /// its case: after it in even rounds, and before it in odd rounds.
    pub(super) fn schedule(&self, round: usize) -> Vec<usize> {
        let mut indexes: Vec<usize> = (0..self.cases.len()).collect();
        indexes.sort_by_key(|index| {
            let case = &self.cases[*index];
            let first = self.cases.iter().position(|other| other.label == case.label);
            (first, case.is_baseline == round.is_multiple_of(2))
        });
        indexes
    }
}

/// All rows.
pub fn rows() -> Vec<ComparisonRow> {
    let mut rows = super::shop_rows::rows();
    rows.extend(super::count_rows::rows());
    rows.extend(super::grab_rows::rows());
    rows.extend(super::purchase_rows::rows());
    rows.extend(super::tigerbeetle_rows::rows());
    rows
}

/// A case without pipelining, TLS or a token.
pub(super) fn case(
    label: &'static str,
    contender: Contender,
    workload: WorkloadKind,
    connections: usize,
) -> Case {
    Case {
        label,
        contender,
        workload,
        connections,
        pipeline: 1,
        protection: Protection::None,
        is_baseline: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn goals_refer_to_existing_cases() {
        for row in rows() {
            for goal in &row.goals {
                let cases = [goal.of, goal.to];
                assert!(cases.iter().all(|case| *case < row.cases.len()), "{}", row.name);
                let is_qiang = |case: &usize| row.cases[*case].contender.is_qiang();
                assert!(cases.iter().any(is_qiang), "goals are qiang's: {}", row.name);
            }
        }
    }

    #[test]
    fn a_baseline_is_measured_next_to_its_case_in_alternating_order() {
        let mut row = rows().into_iter().find(|row| row.name == "cluster-64").unwrap();
        row.add_baseline();
        assert_eq!(row.cases[4].name(), "qiang, four nodes (baseline)");
        assert_eq!(row.schedule(0), [0, 4, 1, 2, 5, 3]);
        assert_eq!(row.schedule(1), [4, 0, 1, 5, 2, 3]);
    }

    #[test]
    fn rows_have_different_names() {
        let mut names: Vec<_> = rows().iter().map(|row| row.name).collect();
        names.sort_unstable();
        let all = names.len();
        names.dedup();
        assert_eq!(names.len(), all);
    }
}
