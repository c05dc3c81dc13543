//! One complete run: readiness check, setup, load and audit.
//!
//! Invariant: orders go only to promotions that this run created. Every run ends with an audit,
//! even if it was stopped early.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Runtime;

use crate::audit::{self, Findings};
use crate::client::{AdminClient, CommandCodec, Endpoint, HttpCodec, LibraryCodec};
use crate::drive::{DriveResult, LoadPlan, ProgressObserver, drive};
use crate::error::LoadTestError;
use crate::ids::RunId;
use crate::opening::SaleOpener;
use crate::sale;
use crate::usage::{MachineTicks, ProcessUsage, disk_written_bytes};
use crate::workload::WorkloadKind;

/// The result of a run.
#[derive(Debug)]
pub struct RunResult {
    /// The run id.
    pub run: RunId,
    /// The ledger and the measurements.
    pub load: DriveResult,
    /// The generator's CPU time during the load, in seconds.
    pub client_cpu_seconds: f64,
    /// The servers' resource usage during the load. `None` if they are not monitored.
    pub server: Option<ServerUsage>,
    /// The result of the audit.
    pub findings: Findings,
}

/// The resource usage of the monitored servers during the load, including the warm-up.
#[derive(Debug, Clone, Copy, serde::Serialize)]
pub struct ServerUsage {
    /// CPU time, in seconds.
    pub cpu_seconds: f64,
    /// Bytes that any process wrote to the disk that holds the servers' data. `None` if the kernel
    /// does not report it.
    pub disk_bytes: Option<u64>,
    /// The growth of resident memory, in bytes.
    pub resident_bytes: i64,
    /// The share of the machine's CPU time that its host took, in percent. `None` if the kernel
    /// does not report it.
    pub steal_percent: Option<f64>,
}

/// The servers whose resource usage is measured.
#[derive(Debug, Clone, Copy)]
pub struct MonitoredServers<'a> {
    /// Their process ids.
    pub pids: &'a [u32],
    /// Their data directory.
    pub data: &'a Path,
}

/// A load, the generator's CPU time in seconds, and the servers' usage.
pub type MeasuredLoad = (DriveResult, f64, Option<ServerUsage>);

/// Calls `drive`. Also returns this process's CPU time in seconds, and the resource usage of the
/// monitored servers.
///
/// # Errors
/// As [`drive`].
pub fn measure(
    monitored: Option<MonitoredServers<'_>>,
    drive: impl FnOnce() -> Result<DriveResult, LoadTestError>,
) -> Result<MeasuredLoad, LoadTestError> {
    let sample = || {
        monitored.and_then(|servers| {
            Some((ProcessUsage::of_all(servers.pids)?, disk_written_bytes(servers.data)))
        })
    };

    let machine_before = MachineTicks::now();
    let client_before = ProcessUsage::own();
    let before = sample();
    let load = drive()?;
    let client_after = ProcessUsage::own();
    let after = sample();
    let steal_percent = machine_before.and_then(MachineTicks::steal_percent_since);

    let client_cpu_seconds = client_before
        .zip(client_after)
        .map_or(f64::NAN, |(before, after)| after.cpu_seconds - before.cpu_seconds);

    let usage = before.zip(after).map(|(before, after)| ServerUsage {
        cpu_seconds: after.0.cpu_seconds - before.0.cpu_seconds,
        disk_bytes: after.1.zip(before.1).map(|(after, before)| after - before),
        resident_bytes: after.0.resident_bytes.cast_signed()
            - before.0.resident_bytes.cast_signed(),
        steal_percent,
    });
    Ok((load, client_cpu_seconds, usage))
}

/// Checks the nodes, creates the promotions, runs the plan, and audits the result. The load uses
/// the protocol of the plan's targets. All other requests go to `nodes`.
///
/// # Errors
/// A target is unreachable or not ready, a promotion cannot be created, or the flows cannot be
/// read. Differences are returned as findings, not as errors.
pub fn run(
    runtime: &Runtime,
    nodes: &[AdminClient],
    plan: &LoadPlan,
    monitored: Option<MonitoredServers<'_>>,
    progress: &mut impl ProgressObserver,
) -> Result<RunResult, LoadTestError> {
    let mut plan = plan.clone();
    if plan.workload.name.imitates_libraries()
        && let Some(leader) = runtime.block_on(sale::leader(nodes))
    {
        // The first target gets the grabs.
        plan.targets.sort_by_key(|endpoint| endpoint.target != *leader.address());
    }

    let plan = &plan;
    run_with(runtime, nodes, plan, monitored, |run| {
        if plan.workload.name != WorkloadKind::Opening {
            return drive_api(run, plan, progress);
        }

        let mut opener = SaleOpener { runtime, node: &nodes[0], run, progress, result: Ok(()) };
        let load = drive_api(run, plan, &mut opener)?;
        opener.result.map(|()| load)
    })
}

/// Sends the load in HTTP or with qiang's Redis commands.
fn drive_api(
    run: RunId,
    plan: &LoadPlan,
    progress: &mut impl ProgressObserver,
) -> Result<DriveResult, LoadTestError> {
    let workload = || Arc::clone(&plan.workload);
    if plan.targets[0].target.is_redis() {
        return drive(plan, &|_| CommandCodec::new(run, workload()), progress);
    }

    if plan.workload.name.imitates_libraries() {
        let codec = |endpoint: &Endpoint| {
            let authorization = endpoint.credentials.authorization();
            LibraryCodec::new(run, workload(), endpoint.target.as_str(), authorization)
        };
        return drive(plan, &codec, progress);
    }

    let codec = |endpoint: &Endpoint| {
        HttpCodec::new(run, workload(), endpoint.target.as_str())
            .authorized(endpoint.credentials.authorization())
    };
    drive(plan, &codec, progress)
}

/// Like [`run`], but the caller's `drive` sends the orders, in any protocol.
///
/// # Errors
/// As [`run`].
pub fn run_with(
    runtime: &Runtime,
    nodes: &[AdminClient],
    plan: &LoadPlan,
    monitored: Option<MonitoredServers<'_>>,
    drive: impl FnOnce(RunId) -> Result<DriveResult, LoadTestError>,
) -> Result<RunResult, LoadTestError> {
    let run = RunId::now();
    runtime.block_on(sale::check_ready(nodes))?;
    let cursors = runtime.block_on(audit::Cursors::at_end(&nodes[0]));
    runtime.block_on(sale::create(&nodes[0], &run, &plan.workload))?;

    let (load, client_cpu_seconds, server) = measure(monitored, || drive(run))?;

    let client = audit::ClientView { run: &run, workload: &plan.workload, ledger: &load.ledger };
    let findings = runtime.block_on(async {
        let node = sale::first_ready(nodes).await?;
        audit::run(node, cursors, client).await
    })?;
    Ok(RunResult { run, load, client_cpu_seconds, server, findings })
}

/// Responses per second.
pub fn rate(responses: u64, measured: Duration) -> f64 {
    if measured.is_zero() { 0.0 } else { responses as f64 / measured.as_secs_f64() }
}
