//! The rows whose traffic is only grabs: on one node and on four, granted and refused, and their
//! cost in latency, memory and disk writes.

use super::contender::Contender;
use super::peer_setups::{
    REDIS_FULL, REDIS_MINIMAL, REDIS_MINIMAL_ALWAYS, REDIS_REPLICATED, VALKEY_MINIMAL_ALWAYS,
    VALKEY_REPLICATED, VALKEY_TWO_SITES,
};
use super::rows::{Case, ComparisonRow, Goal, MeasureMethod, case};
use crate::workload::WorkloadKind;

const ONE_BY_SCRIPT: &str = "qiang, one node, by the script";

/// The rows, in the order of the report.
pub fn rows() -> Vec<ComparisonRow> {
    let mut rows = one_node();
    rows.extend(pipelined());
    rows.extend(four_nodes());
    rows.extend(two_sites());
    rows.extend(sold_out());
    rows.extend(latencies());
    rows.extend(costs());
    rows
}

/// qiang on one node, without pipelining.
fn on_one_node(workload: WorkloadKind, connections: usize) -> Case {
    case("qiang, one node", Contender::OneNode, workload, connections)
}

/// qiang on four nodes, with connections to all of them and without pipelining.
fn on_four_nodes(connections: usize) -> Case {
    let nodes = Contender::FourNodes { target_count: 4 };
    case("qiang, four nodes", nodes, WorkloadKind::Spread, connections)
}

/// The same load with all connections to the leader, as Redis clients all connect to the master.
fn on_leader(load: Case) -> Case {
    let leader = Contender::FourNodes { target_count: 1 };
    load.on("qiang, four nodes, all connections to the first", leader)
}

/// The same load with 16 pipelined requests.
fn x16(load: Case) -> Case {
    Case { pipeline: 16, ..load }
}

/// The cases of a single-node row: qiang, two Redis setups, the bare server and Valkey.
fn grabs(workload: WorkloadKind, connections: usize) -> Vec<Case> {
    let qiang = on_one_node(workload, connections);
    vec![
        qiang,
        REDIS_FULL.beside(qiang),
        REDIS_MINIMAL_ALWAYS.beside(qiang),
        qiang.on("bare hyper", Contender::Bare),
        VALKEY_MINIMAL_ALWAYS.beside(qiang),
    ]
}

fn one_node() -> Vec<ComparisonRow> {
    let memory = |least| Goal::MinRatio { of: 0, to: 1, least };
    vec![
        ComparisonRow {
            name: "grabs-64",
            title: "Grabs of 1,000 promotions over 64 connections, one per request, one node",
            method: MeasureMethod::Rate,
            cases: grabs(WorkloadKind::Spread, 64),
            goals: vec![memory(1.3)],
        },
        ComparisonRow {
            name: "hot-64",
            title: "Grabs of one promotion over 64 connections, one per request, one node",
            method: MeasureMethod::Rate,
            cases: grabs(WorkloadKind::Hot, 64),
            goals: vec![memory(1.2)],
        },
        ComparisonRow {
            name: "grabs-1024",
            title: "Grabs of 1,000 promotions over 1,024 connections, one per request, one node",
            method: MeasureMethod::Rate,
            cases: grabs(WorkloadKind::Spread, 1_024),
            goals: vec![memory(2.3)],
        },
        ComparisonRow {
            name: "batch",
            title: "Batches of 1,000 grabs over 8 connections, one node",
            method: MeasureMethod::Rate,
            cases: vec![on_one_node(WorkloadKind::Batch, 8)],
            goals: Vec::new(),
        },
    ]
}

/// The rows in which clients pipeline their requests.
fn pipelined() -> Vec<ComparisonRow> {
    let row = |name, title, cases, least| ComparisonRow {
        name,
        title,
        method: MeasureMethod::Rate,
        cases,
        goals: by_both_protocols(least),
    };

    let node = x16(on_one_node(WorkloadKind::Spread, 64));
    let one_node_cases = vec![
        node,
        REDIS_FULL.beside(node),
        node.on(ONE_BY_SCRIPT, Contender::OneNodeViaScript),
        REDIS_MINIMAL.beside(node),
        REDIS_MINIMAL_ALWAYS.beside(node),
        VALKEY_MINIMAL_ALWAYS.beside(node),
    ];

    let cluster = x16(on_four_nodes(64));
    let four_node_cases = vec![
        cluster,
        REDIS_REPLICATED.beside(cluster),
        cluster.on("qiang, four nodes, the first by the script", Contender::FourNodesViaScript),
        on_leader(cluster),
        VALKEY_REPLICATED.beside(cluster),
    ];

    vec![
        row(
            "grabs-x16",
            "Grabs of 1,000 promotions over 64 connections, 16 pipelined, one node",
            one_node_cases,
            5.0,
        ),
        row(
            "cluster-x16",
            "Grabs of 1,000 promotions over 64 connections, 16 pipelined, four nodes on this machine",
            four_node_cases,
            3.0,
        ),
    ]
}

/// The goals for a row that measures qiang over HTTP (case 0), then Redis (case 1), then qiang over
/// the Redis protocol (case 2). Both qiang cases are compared with Redis.
fn by_both_protocols(least: f64) -> Vec<Goal> {
    Vec::from([0, 2].map(|of| Goal::MinRatio { of, to: 1, least }))
}

fn four_nodes() -> Vec<ComparisonRow> {
    let row = |name, title, qiang, least| ComparisonRow {
        name,
        title,
        method: MeasureMethod::Rate,
        cases: vec![
            qiang,
            REDIS_REPLICATED.beside(qiang),
            on_leader(qiang),
            VALKEY_REPLICATED.beside(qiang),
        ],
        goals: vec![Goal::MinRatio { of: 0, to: 1, least }],
    };

    vec![
        row(
            "cluster-64",
            "Grabs of 1,000 promotions over 64 connections, four nodes on this machine",
            on_four_nodes(64),
            3.0,
        ),
        row(
            "cluster-1024",
            "Grabs of 1,000 promotions over 1,024 connections, four nodes on this machine",
            on_four_nodes(1_024),
            4.0,
        ),
    ]
}

fn two_sites() -> [ComparisonRow; 2] {
    let row = |name, title, method, connections| {
        let qiang =
            case("qiang, 2 + 2 nodes", Contender::TwoSites, WorkloadKind::Spread, connections);
        ComparisonRow {
            name,
            title,
            method,
            cases: vec![qiang, VALKEY_TWO_SITES.beside(qiang)],
            goals: Vec::new(),
        }
    };

    [
        row(
            "sites-64",
            "Grabs over 64 connections, 10 ms round trip between the sites, 1 ms sync",
            MeasureMethod::Rate,
            64,
        ),
        row(
            "sites-p99",
            "p99 at 5,000 grabs per second, 10 ms round trip between the sites, 1 ms sync",
            MeasureMethod::Latency { rate: 5_000 },
            256,
        ),
    ]
}

fn sold_out() -> Vec<ComparisonRow> {
    let unpipelined = on_one_node(WorkloadKind::Stampede, 64);
    let pipelined = x16(unpipelined);
    vec![
        ComparisonRow {
            name: "sold-out-64",
            title: "Stampede on 100 units over 64 connections, one per request, one node",
            method: MeasureMethod::Rate,
            cases: vec![
                unpipelined,
                unpipelined.on("bare hyper", Contender::Bare),
                REDIS_MINIMAL.beside(unpipelined),
            ],
            goals: vec![Goal::MinRatio { of: 0, to: 1, least: 0.8 }],
        },
        ComparisonRow {
            name: "sold-out-x16",
            title: "Stampede on 100 units over 64 connections, 16 pipelined, one node",
            method: MeasureMethod::Rate,
            cases: vec![
                pipelined,
                REDIS_MINIMAL.beside(pipelined),
                pipelined.on(ONE_BY_SCRIPT, Contender::OneNodeViaScript),
                pipelined.on("bare hyper", Contender::Bare),
            ],
            goals: by_both_protocols(7.0),
        },
    ]
}

/// The rates are well below what every contender can sustain on two cores.
fn latencies() -> Vec<ComparisonRow> {
    let cluster = on_four_nodes(64);
    vec![
        ComparisonRow {
            name: "p99",
            title: "p99 at 10,000 grabs per second, open loop, 64 connections, one node",
            method: MeasureMethod::Latency { rate: 10_000 },
            cases: grabs(WorkloadKind::Spread, 64),
            goals: Vec::new(),
        },
        ComparisonRow {
            name: "p99-cluster",
            title: "p99 at 4,000 grabs per second, open loop, 64 connections, four nodes on this machine",
            method: MeasureMethod::Latency { rate: 4_000 },
            cases: vec![
                cluster,
                REDIS_REPLICATED.beside(cluster),
                on_leader(cluster),
                VALKEY_REPLICATED.beside(cluster),
            ],
            goals: Vec::new(),
        },
    ]
}

fn costs() -> Vec<ComparisonRow> {
    let qiang = x16(on_one_node(WorkloadKind::Spread, 64));
    vec![
        ComparisonRow {
            name: "memory",
            title: "Resident memory of each held order, after as many others",
            method: MeasureMethod::Memory,
            cases: vec![qiang, REDIS_FULL.beside(qiang), REDIS_MINIMAL.beside(qiang)],
            goals: Vec::new(),
        },
        written(
            "written-64",
            "Written to the disk for each grab, over 64 connections, 16 pipelined",
            64,
            16,
        ),
        written(
            "written-1024",
            "Written to the disk for each grab, over 1,024 connections, one per request",
            1_024,
            1,
        ),
    ]
}

fn written(
    name: &'static str,
    title: &'static str,
    connections: usize,
    pipeline: usize,
) -> ComparisonRow {
    let qiang = Case { pipeline, ..on_one_node(WorkloadKind::Spread, connections) };
    ComparisonRow {
        name,
        title,
        method: MeasureMethod::Written,
        cases: vec![qiang, REDIS_MINIMAL_ALWAYS.beside(qiang)],
        goals: vec![Goal::Max {
            of: 0,
            what: "bytes a grab (at most 1.5 × its record + 32)",
            figure: |figures| figures.value,
            most: |figures| 1.5 * figures.record_bytes + 32.0,
        }],
    }
}
