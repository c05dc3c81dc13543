//! The rows for the server's CPU time per request, with the server alone on one core.
//!
//! If the server and the generator share their cores, a ratio of rates mostly shows how the cores
//! are divided. These rows compare the servers core for core.

use super::contender::Contender;
use super::peer_setups::{
    PeerSetup, REDIS_MINIMAL, REDIS_THREE, VALKEY_MINIMAL, VALKEY_MINIMAL_ALWAYS, VALKEY_THREE,
    VALKEY_THREE_ALWAYS,
};
use super::rows::{Case, ComparisonRow, Goal, MeasureMethod, case};
use super::rush_rows;
use super::security::Protection;
use crate::workload::WorkloadKind;

const THREE_COMMANDS: [PeerSetup; 3] = [VALKEY_THREE, VALKEY_THREE_ALWAYS, REDIS_THREE];
const MINIMAL: [PeerSetup; 3] = [VALKEY_MINIMAL, VALKEY_MINIMAL_ALWAYS, REDIS_MINIMAL];

/// The rows, in the order of the report.
pub fn rows() -> Vec<ComparisonRow> {
    let grabs = case("qiang, one node", Contender::OneNode, WorkloadKind::Spread, 64);
    let pipelined = Case { pipeline: 16, ..grabs };
    let checkout =
        Case { workload: WorkloadKind::Checkout, protection: Protection::TlsAndToken, ..pipelined };
    let rush = row(
        "cpu-rush",
        "CPU time in a rush of 64 clients, on one core",
        rush_rows::on_one_node(),
        MINIMAL,
    );

    vec![
        ComparisonRow { goals: vec![Goal::MaxRatio { of: 0, to: 1, most: 1.2 }], ..rush },
        row(
            "cpu-checkout",
            "CPU time of a checkout with TLS and a token, 64 connections, 16 pipelined, on one core",
            checkout,
            THREE_COMMANDS,
        ),
        row(
            "cpu-grabs-x16",
            "CPU time of grabs over 64 connections, 16 pipelined, on one core",
            pipelined,
            THREE_COMMANDS,
        ),
        row(
            "cpu-grabs-64",
            "CPU time of grabs over 64 connections, one per request, on one core",
            grabs,
            THREE_COMMANDS,
        ),
    ]
}

fn row(
    name: &'static str,
    title: &'static str,
    qiang: Case,
    peers: [PeerSetup; 3],
) -> ComparisonRow {
    let peers = peers.map(|peer| peer.beside(qiang));
    ComparisonRow {
        name,
        title,
        method: MeasureMethod::CpuTime,
        cases: std::iter::once(qiang).chain(peers).collect(),
        goals: Vec::new(),
    }
}
