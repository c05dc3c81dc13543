//! The rows for the opening of a sale, and for a SQL database.

use super::contender::Contender;
use super::postgres::SqlDesign;
use super::rows::{Case, ComparisonRow, MeasureMethod, case};
use super::security::Protection;
use crate::workload::WorkloadKind;

/// The rows, in the order of the report.
pub fn rows() -> Vec<ComparisonRow> {
    vec![
        opening(),
        sql("sql-hot", "Synced grabs of one promotion, one per request, against PostgreSQL", 1),
        sql("sql-hot-x16", "Synced grabs of one promotion, 16 pipelined, against PostgreSQL", 16),
    ]
}

/// The peers' scripts have no start time, so only qiang is measured.
fn opening() -> ComparisonRow {
    let workload = WorkloadKind::Opening;
    let connections = workload.connections() as usize;
    ComparisonRow {
        name: "opening",
        title: "1,000 connections with TLS and a token rush 1,000 units at their start time",
        method: MeasureMethod::SellOut,
        cases: vec![Case {
            protection: Protection::TlsAndToken,
            ..case("qiang, HTTP", Contender::OneNode, workload, connections)
        }],
        goals: Vec::new(),
    }
}

fn sql(name: &'static str, title: &'static str, pipeline: usize) -> ComparisonRow {
    let hot = |label, contender| Case { pipeline, ..case(label, contender, WorkloadKind::Hot, 64) };
    ComparisonRow {
        name,
        title,
        method: MeasureMethod::Rate,
        cases: vec![
            hot("qiang, one node", Contender::OneNode),
            hot("PostgreSQL, SKIP LOCKED", Contender::Postgres(SqlDesign::SkipLocked)),
            hot("PostgreSQL, UPDATE", Contender::Postgres(SqlDesign::Update)),
        ],
        goals: Vec::new(),
    }
}
