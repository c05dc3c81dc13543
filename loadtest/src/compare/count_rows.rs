//! The rows that count instructions and log bytes. They hardly depend on the machine's speed.

use super::contender::{Contender, Role};
use super::rows::{Case, ComparisonRow, MeasureMethod, case};
use super::security::Protection;
use crate::workload::WorkloadKind;

/// The purchases in each request, as in the row `whole-sale`.
const PURCHASES_PER_BATCH: usize = 32;

/// The rows, in the order of the report.
pub fn rows() -> Vec<ComparisonRow> {
    vec![
        requests(
            "instructions-checkout",
            "Instructions per request of a checkout with TLS and a token",
            WorkloadKind::Checkout,
            Protection::TlsAndToken,
        ),
        requests(
            "instructions-grab",
            "Instructions per plain grab",
            WorkloadKind::Spread,
            Protection::None,
        ),
        requests(
            "instructions-rush",
            "Instructions per request of a rush",
            WorkloadKind::Rush,
            Protection::None,
        ),
        purchases(
            "instructions-purchase",
            "Instructions per purchase of one promotion, in batches of 32, two nodes",
            MeasureMethod::Instructions,
        ),
        snapshot(),
        purchases(
            "log-purchase",
            "Log bytes per purchase of one promotion, in batches of 32, two nodes",
            MeasureMethod::LogBytes,
        ),
    ]
}

fn requests(
    name: &'static str,
    title: &'static str,
    workload: WorkloadKind,
    protection: Protection,
) -> ComparisonRow {
    ComparisonRow {
        name,
        title,
        method: MeasureMethod::Instructions,
        cases: vec![Case {
            // The client libraries do not pipeline.
            pipeline: if workload.imitates_libraries() { 1 } else { 16 },
            protection,
            ..case("qiang, HTTP", Contender::OneNodeInCallgrind, workload, 64)
        }],
        goals: Vec::new(),
    }
}

fn purchases(name: &'static str, title: &'static str, method: MeasureMethod) -> ComparisonRow {
    let is_in_callgrind = method == MeasureMethod::Instructions;
    let on = |label, measured| Case {
        pipeline: PURCHASES_PER_BATCH,
        ..case(label, Contender::TwoNodes { measured, is_in_callgrind }, WorkloadKind::Purchase, 16)
    };

    ComparisonRow {
        name,
        title,
        method,
        cases: vec![on("qiang, leader", Role::Leader), on("qiang, follower", Role::Follower)],
        goals: Vec::new(),
    }
}

/// With one connection, every run fills the data directory with the same log entries.
fn snapshot() -> ComparisonRow {
    ComparisonRow {
        name: "instructions-snapshot",
        title: "Instructions of a snapshot, per purchase in its log",
        method: MeasureMethod::SnapshotInstructions,
        cases: vec![Case {
            pipeline: PURCHASES_PER_BATCH,
            ..case("qiang, one node", Contender::OneNode, WorkloadKind::Purchase, 1)
        }],
        goals: Vec::new(),
    }
}
