//! The rows for a rush, for the opening of a sale, and for a SQL database.

use super::contender::Contender;
use super::peer_setups::{REDIS_READ_REPLICAS, VALKEY_READ_REPLICAS};
use super::postgres::SqlDesign;
use super::rows::{Case, ComparisonRow, MeasureMethod, case};
use super::security::Protection;
use crate::workload::WorkloadKind;

/// The rows, in the order of the report.
pub fn rows() -> Vec<ComparisonRow> {
    vec![
        rush(),
        opening(),
        sql("sql-hot", "Synced grabs of one promotion, one per request, against PostgreSQL", 1),
        sql("sql-hot-x16", "Synced grabs of one promotion, 16 pipelined, against PostgreSQL", 16),
    ]
}

/// The peers run `q_min.lua`, which refuses a grab with one read and no write.
fn rush() -> ComparisonRow {
    let nodes = Contender::FourNodes { target_count: 4 };
    let qiang = case("qiang, four nodes", nodes, WorkloadKind::Rush, 64);
    ComparisonRow {
        name: "cluster-rush",
        title: "A rush of 64 clients on 1,000 units, four nodes on this machine",
        method: MeasureMethod::Rate,
        cases: vec![qiang, REDIS_READ_REPLICAS.beside(qiang), VALKEY_READ_REPLICAS.beside(qiang)],
        goals: Vec::new(),
    }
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
