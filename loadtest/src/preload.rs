//! Fills a server with orders before a measurement, because a real one holds weeks of them.
//!
//! Invariant: the preload is a run of its own, with its own promotions and its own audit. It fails
//! unless every order was granted.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Runtime;

use crate::client::{AdminClient, Endpoint, ResponseCode};
use crate::drive::{DriveResult, LoadPlan, Pace, ProgressObserver, RunLimit};
use crate::error::LoadTestError;
use crate::run::run;
use crate::workload::{Workload, WorkloadKind};

/// The share of carts among the orders.
const CART_PERCENT: u64 = 10;

/// A small preload has fewer than the usual 1,000 promotions, which take long to create.
const ORDERS_PER_PROMOTION_MIN: u64 = 50;

/// Requests in flight on each connection, for a server without batches.
const PIPELINE: usize = 64;

/// Fills a qiang cluster through its first node, with the credentials of the plan `measured`.
///
/// # Errors
/// The run failed, its audit found a difference, or an order was not granted.
pub fn preload_qiang(
    runtime: &Runtime,
    nodes: &[AdminClient],
    measured: &LoadPlan,
    orders: u64,
    progress: &mut impl ProgressObserver,
) -> Result<(), LoadTestError> {
    let batches =
        Workload { cart_percent: CART_PERCENT, ..workload(WorkloadKind::Batch, measured, orders) };
    let credentials = &measured.targets[0].credentials;
    let plan = LoadPlan {
        workload: Arc::new(batches),
        targets: vec![Endpoint::new(nodes[0].address(), credentials)?],
        pipeline: 1,
        ..plan_of_grabs(measured, orders)
    };

    let result = run(runtime, nodes, &plan, None, progress)?;
    result.findings.differences.require_none()?;
    check(&result.load, orders)
}

/// The preload for the Redis scripts, which have neither batches nor carts.
pub fn plan_of_grabs(measured: &LoadPlan, orders: u64) -> LoadPlan {
    LoadPlan {
        workload: Arc::new(workload(WorkloadKind::Spread, measured, orders)),
        connections: WorkloadKind::Batch.connections() as usize,
        pipeline: PIPELINE,
        pace: Pace::Closed,
        workers: 1,
        warm_up: Duration::ZERO,
        limit: RunLimit::Orders(orders),
        ..measured.clone()
    }
}

fn workload(kind: WorkloadKind, measured: &LoadPlan, orders: u64) -> Workload {
    let workload = Workload::new(kind, measured.workload.seed);
    let promotions = orders.div_ceil(ORDERS_PER_PROMOTION_MIN);
    Workload { promotions: promotions.min(workload.promotions.into()) as u32, ..workload }
}

/// Checks that the preload got all its orders.
///
/// # Errors
/// Some were refused or not sent. The message has the counts of all response codes.
pub fn check(load: &DriveResult, orders: u64) -> Result<(), LoadTestError> {
    let responses = load.record.responses();
    if responses.of(ResponseCode::GRANTED) == orders {
        return Ok(());
    }

    let counts: Vec<String> = responses
        .by_frequency()
        .into_iter()
        .map(|(code, count)| format!("{count} {}", code.as_str()))
        .collect();
    Err(LoadTestError::Server(format!(
        "cannot preload {orders} orders; the responses were: {}",
        counts.join(", ")
    )))
}
