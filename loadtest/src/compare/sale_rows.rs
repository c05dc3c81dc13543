//! The rows for the traffic of a whole sale: TLS, confirms, cancels and reads. All use one node and
//! 64 connections with 16 pipelined requests.
//!
//! Invariant: a row contains every case that its goals need, so that it can be measured alone.

use super::contender::Contender;
use super::peer_setups::{REDIS_THREE, VALKEY_THREE, VALKEY_THREE_ALWAYS, VALKEY_THREE_THREADED};
use super::rows::{Case, ComparisonRow, Goal, MeasureMethod, case};
use super::security::Protection;
use crate::workload::WorkloadKind;

/// The label of the case that other loads are compared with.
const PLAIN_GRABS: &str = "qiang, plain grabs";

/// The rows, in the order of the report.
pub fn rows() -> Vec<ComparisonRow> {
    let http =
        |label, workload, protection| pipelined(label, Contender::OneNode, workload, protection);
    let commands = |label, workload, protection| {
        pipelined(label, Contender::OneNodeViaCommands, workload, protection)
    };

    let plain = http(PLAIN_GRABS, WorkloadKind::Spread, Protection::None);
    let of_plain = |least| vec![Goal::MinRatio { of: 0, to: 1, least }];
    let checkout = http("qiang, HTTP", WorkloadKind::Checkout, Protection::TlsAndToken);

    vec![
        row(
            "sale-grabs",
            "Plain grabs over 64 connections, 16 pipelined, one node",
            [plain, commands("qiang, GRAB", WorkloadKind::Spread, Protection::None)],
            Vec::new(),
        ),
        row(
            "sale-tls",
            "Grabs with TLS over 64 connections, 16 pipelined, one node",
            [http("qiang, grabs with TLS", WorkloadKind::Spread, Protection::Tls), plain],
            of_plain(0.7),
        ),
        row(
            "sale-confirm",
            "Grabs and confirms alternating in HTTP, over 64 connections, 16 pipelined, one node",
            [http("qiang, grab and confirm", WorkloadKind::Confirm, Protection::None), plain],
            of_plain(0.7),
        ),
        row(
            "sale-confirm-redis",
            "GRAB and GRAB.CONFIRM alternating, over 64 connections, 16 pipelined, one node",
            [
                commands("qiang, GRAB and GRAB.CONFIRM", WorkloadKind::Confirm, Protection::None),
                plain,
            ],
            of_plain(0.7),
        ),
        row(
            "sale-read",
            "Promotion reads over 64 connections, 16 pipelined, one node",
            [http("qiang, GET /v1/promotions/{id}", WorkloadKind::Read, Protection::None), plain],
            of_plain(1.0),
        ),
        row(
            "sale-checkout",
            "Checkout with TLS and a token, over 64 connections, 16 pipelined, one node",
            [checkout, commands("qiang, Redis protocol", checkout.workload, checkout.protection)],
            Vec::new(),
        ),
    ]
}

fn pipelined(
    label: &'static str,
    contender: Contender,
    workload: WorkloadKind,
    protection: Protection,
) -> Case {
    Case { pipeline: 16, protection, ..case(label, contender, workload, 64) }
}

/// A row with two cases of qiang. The peers get the load and the protection of the first.
fn row(
    name: &'static str,
    title: &'static str,
    qiang: [Case; 2],
    goals: Vec<Goal>,
) -> ComparisonRow {
    let peers = [REDIS_THREE, VALKEY_THREE, VALKEY_THREE_THREADED, VALKEY_THREE_ALWAYS];
    let peers = peers.map(|peer| peer.beside(qiang[0]));
    ComparisonRow {
        name,
        title,
        method: MeasureMethod::Rate,
        cases: qiang.into_iter().chain(peers).collect(),
        goals,
    }
}
