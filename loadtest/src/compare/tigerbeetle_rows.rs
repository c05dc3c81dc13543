//! The rows that compare purchases of one hot promotion with TigerBeetle, on three replicas each.
//!
//! Invariant: both systems have the same callers. Each sends a batch of reserves, waits for the
//! response, and then sends their settles.

use super::contender::Contender::{ThreeNodes, TigerBeetle};
use super::rows::{Case, ComparisonRow, Goal, MeasureMethod, case};
use crate::workload::WorkloadKind::Purchase;

/// The rows, in the order of the report.
pub fn rows() -> [ComparisonRow; 3] {
    let ahead_of = |to| Goal { of: 0, to, least: 1.5 };
    [
        ComparisonRow {
            name: "tigerbeetle-x32",
            title: "Purchases of one promotion by 4,096 buyers, 32 in each request, three replicas on this machine",
            method: MeasureMethod::Rate,
            cases: cases(128, 32),
            goals: vec![ahead_of(1), ahead_of(2)],
        },
        ComparisonRow {
            name: "tigerbeetle-64",
            title: "Purchases of one promotion by 64 buyers, one in each request, three replicas on this machine",
            method: MeasureMethod::Rate,
            cases: cases(64, 1),
            goals: vec![ahead_of(1), ahead_of(2)],
        },
        ComparisonRow {
            name: "tigerbeetle-x1000",
            title: "Purchases of one promotion by 16,000 buyers, 1,000 in each request, three replicas on this machine",
            method: MeasureMethod::Rate,
            cases: cases(16, 1_000),
            goals: Vec::new(),
        },
    ]
}

fn cases(callers: usize, batch: usize) -> Vec<Case> {
    let qiang =
        Case { pipeline: batch, ..case("qiang, three nodes", ThreeNodes, Purchase, callers) };
    vec![
        qiang,
        qiang.on("TigerBeetle, one session", TigerBeetle { sessions: 1 }),
        qiang.on("TigerBeetle, eight sessions", TigerBeetle { sessions: 8 }),
    ]
}
