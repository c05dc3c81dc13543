//! The rows whose traffic is only grabs: their rate on four nodes, their latency across two data
//! centres, and their memory.

use super::contender::Contender;
use super::peer_setups::{
    REDIS_FULL, REDIS_MINIMAL, REDIS_REPLICATED, VALKEY_REPLICATED, VALKEY_TWO_SITES,
};
use super::rows::{Case, ComparisonRow, Goal, MeasureMethod, case};
use crate::workload::WorkloadKind::Spread;

/// The rows, in the order of the report.
pub fn rows() -> [ComparisonRow; 4] {
    [pipelined(), one_at_a_time(), two_sites(), memory()]
}

/// qiang on four nodes, with connections to all of them and without pipelining.
fn on_four_nodes() -> Case {
    case("qiang, four nodes", Contender::FourNodes { target_count: 4 }, Spread, 64)
}

/// The same load with all connections to the leader, as Redis clients all connect to the master.
fn on_leader(load: Case) -> Case {
    let leader = Contender::FourNodes { target_count: 1 };
    load.on("qiang, four nodes, all connections to the first", leader)
}

fn pipelined() -> ComparisonRow {
    let qiang = Case { pipeline: 16, ..on_four_nodes() };
    ComparisonRow {
        name: "cluster-x16",
        title: "Grabs of 1,000 promotions over 64 connections, 16 pipelined, four nodes on this machine",
        method: MeasureMethod::Rate,
        cases: vec![
            qiang,
            REDIS_REPLICATED.beside(qiang),
            qiang.on("qiang, four nodes, the first by the script", Contender::FourNodesViaScript),
            on_leader(qiang),
            VALKEY_REPLICATED.beside(qiang),
        ],
        goals: vec![Goal { of: 0, to: 1, least: 3.0 }, Goal { of: 2, to: 1, least: 3.0 }],
    }
}

fn one_at_a_time() -> ComparisonRow {
    let qiang = on_four_nodes();
    ComparisonRow {
        name: "cluster-64",
        title: "Grabs of 1,000 promotions over 64 connections, four nodes on this machine",
        method: MeasureMethod::Rate,
        cases: vec![
            qiang,
            REDIS_REPLICATED.beside(qiang),
            on_leader(qiang),
            VALKEY_REPLICATED.beside(qiang),
        ],
        goals: vec![Goal { of: 0, to: 1, least: 3.0 }],
    }
}

fn two_sites() -> ComparisonRow {
    let qiang = case("qiang, 2 + 2 nodes", Contender::TwoSites, Spread, 256);
    ComparisonRow {
        name: "sites-p99",
        title: "p99 at 5,000 grabs per second, 10 ms round trip between the sites, 1 ms sync",
        method: MeasureMethod::Latency { rate: 5_000 },
        cases: vec![qiang, VALKEY_TWO_SITES.beside(qiang)],
        goals: Vec::new(),
    }
}

fn memory() -> ComparisonRow {
    let qiang = Case { pipeline: 16, ..case("qiang, one node", Contender::OneNode, Spread, 64) };
    ComparisonRow {
        name: "memory",
        title: "Resident memory of each held order, after as many others",
        method: MeasureMethod::Memory,
        cases: vec![qiang, REDIS_FULL.beside(qiang), REDIS_MINIMAL.beside(qiang)],
        goals: Vec::new(),
    }
}
