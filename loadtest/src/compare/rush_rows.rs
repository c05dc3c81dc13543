//! The rows for a rush: page reads and refused grabs, as the client libraries send them.
//!
//! Invariant: the peers run `q_min.lua`, which refuses a grab with one read and no write. The
//! three-command script would write and undo every refused order.

use super::contender::Contender;
use super::peer_setups::{
    REDIS_MINIMAL, REDIS_READ_REPLICAS, VALKEY_MINIMAL, VALKEY_MINIMAL_ALWAYS, VALKEY_READ_REPLICAS,
};
use super::rows::{Case, ComparisonRow, MeasureMethod, case};
use crate::workload::WorkloadKind;

/// The rows, in the order of the report.
pub fn rows() -> Vec<ComparisonRow> {
    let node = on_one_node();
    let cluster = node.on("qiang, four nodes", Contender::FourNodes { target_count: 4 });
    let replicated =
        vec![cluster, REDIS_READ_REPLICAS.beside(cluster), VALKEY_READ_REPLICAS.beside(cluster)];

    vec![
        ComparisonRow {
            name: "rush",
            title: "A rush of 64 clients on 1,000 units, one node",
            method: MeasureMethod::Rate,
            cases: vec![
                node,
                REDIS_MINIMAL.beside(node),
                VALKEY_MINIMAL.beside(node),
                VALKEY_MINIMAL_ALWAYS.beside(node),
            ],
            goals: Vec::new(),
        },
        ComparisonRow {
            name: "cluster-rush",
            title: "A rush of 64 clients on 1,000 units, four nodes on this machine",
            method: MeasureMethod::Rate,
            cases: replicated.clone(),
            goals: Vec::new(),
        },
        ComparisonRow {
            name: "p99-rush",
            title: "p99 of a rush at 10,000 requests per second, open loop, four nodes on this machine",
            method: MeasureMethod::Latency { rate: 10_000 },
            cases: replicated,
            goals: Vec::new(),
        },
    ]
}

/// The rush on one node of qiang.
pub fn on_one_node() -> Case {
    case("qiang, one node", Contender::OneNode, WorkloadKind::Rush, 64)
}
