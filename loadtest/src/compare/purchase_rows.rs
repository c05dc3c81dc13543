//! The rows for purchases of one hot promotion on four nodes, which include the README's headline.
//!
//! Invariant: both systems get the same batches. A batch's settles are sent after its reserves have
//! been acknowledged by three servers. Only asynchronous Valkey acknowledges them from one.
//!
//! Valkey runs a script for each order, which is the published design, and a script for each batch,
//! which is much faster.

use super::Effort;
use super::contender::Contender;
use super::peer_setups::{
    VALKEY_BATCH_NO_REWRITE, VALKEY_BATCH_REPLICATED, VALKEY_BATCH_TWO_SITES,
    VALKEY_HOLD_ASYNCHRONOUS, VALKEY_HOLD_NO_REWRITE, VALKEY_HOLD_REPLICATED,
    VALKEY_HOLD_TWO_SITES,
};
use super::print::ComparedRow;
use super::rows::{Case, ComparisonRow, Goal, MeasureMethod, case};
use super::security::Protection;
use crate::drive::RunLimit;
use crate::workload::WorkloadKind::Purchase;

/// The rows, in the order of the report.
pub fn rows() -> [ComparisonRow; 4] {
    let leader = Contender::FourNodes { target_count: 1 };
    let one_site = Case { pipeline: 16, ..case("qiang, four nodes", leader, Purchase, 64) };
    let whole_sale = Case { pipeline: 32, connections: 128, ..one_site };
    let single = Case { pipeline: 1, ..one_site };
    // A purchase takes at least 22 ms, so these 4,096 callers can make 186,000 per second.
    let two_sites = Case {
        pipeline: 32,
        protection: Protection::TlsAndToken,
        ..case("qiang, 2 + 2 nodes", Contender::TwoSites, Purchase, 128)
    };

    let ahead_of = |to, least| Goal { of: 0, to, least };
    [
        ComparisonRow {
            name: "whole-sale",
            title: "A whole sale of one promotion by 4,096 callers, in batches of 32, four nodes, real syncs, loopback network",
            method: MeasureMethod::WholeSale,
            cases: vec![
                whole_sale,
                VALKEY_BATCH_REPLICATED.beside(whole_sale),
                VALKEY_BATCH_NO_REWRITE.beside(whole_sale),
            ],
            goals: vec![ahead_of(1, 2.0), ahead_of(2, 2.0)],
        },
        ComparisonRow {
            name: "whole-sale-single",
            title: "A whole sale of one promotion by 64 callers, one buyer in each request, four nodes, real syncs, loopback network",
            method: MeasureMethod::WholeSale,
            cases: vec![
                single,
                VALKEY_HOLD_REPLICATED.beside(single),
                VALKEY_HOLD_NO_REWRITE.beside(single),
            ],
            goals: Vec::new(),
        },
        ComparisonRow {
            name: "cluster-purchase",
            title: "Purchases of one promotion over 64 connections, in batches of 16, four nodes, real syncs, loopback network",
            method: MeasureMethod::Rate,
            cases: vec![
                one_site,
                VALKEY_HOLD_REPLICATED.beside(one_site),
                VALKEY_HOLD_ASYNCHRONOUS.beside(one_site),
                VALKEY_BATCH_REPLICATED.beside(one_site),
            ],
            goals: vec![ahead_of(1, 2.0), ahead_of(3, 1.0)],
        },
        ComparisonRow {
            name: "headline",
            title: "Purchases of one promotion by 4,096 callers, TLS, simulated 10 ms round trip, simulated 1 ms sync",
            method: MeasureMethod::SustainedRate,
            cases: vec![
                two_sites,
                VALKEY_HOLD_TWO_SITES.beside(two_sites),
                VALKEY_BATCH_TWO_SITES.beside(two_sites),
            ],
            goals: vec![ahead_of(2, 1.0)],
        },
    ]
}

/// The row that follows a sustained rate: the latencies at half the slowest case's median rate.
pub fn at_half_rate(row: &ComparisonRow, rates: &ComparedRow) -> Option<ComparisonRow> {
    if row.method != MeasureMethod::SustainedRate {
        return None;
    }

    let slowest = rates.cases.iter().map(|case| case.figure.median).min_by(f64::total_cmp)?;
    #[expect(clippy::cast_sign_loss, reason = "the value is at least 1")]
    let rate = (slowest / 2.0).max(1.0) as u32;

    Some(ComparisonRow {
        name: "headline-p99",
        title: "Latency of a reserve or a settle at half the slowest system's rate, open loop, simulated network and syncs",
        method: MeasureMethod::Latency { rate },
        cases: row.cases.clone(),
        goals: Vec::new(),
    })
}

/// The rounds of that row are a third as long, because they wait for no snapshot.
pub fn latency_effort(effort: Effort) -> Effort {
    let limit = match effort.limit {
        RunLimit::Duration(duration) => RunLimit::Duration(duration / 3),
        orders @ RunLimit::Orders(_) => orders,
    };
    Effort { limit, ..effort }
}
