//! One complete run: readiness check, setup, load and audit.
//!
//! Invariant: orders go only to promotions that this run created. Every run ends with an audit,
//! even if it was stopped early.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Runtime;

use crate::audit::{self, Findings};
use crate::client::{Address, Http, Plain};
use crate::drive::{Driven, Plan, Watch, drive};
use crate::failure::Failure;
use crate::identity::RunId;
use crate::sale;
use crate::usage::{Usage, disk_written_bytes};

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The run id.
    pub run: RunId,
    /// The ledger and the measurements.
    pub driven: Driven,
    /// The generator's CPU time during the load, in seconds.
    pub client_cpu_seconds: f64,
    /// The servers' resource usage during the load. `None` if they are not monitored.
    pub server: Option<Used>,
    /// The result of the audit.
    pub findings: Findings,
}

/// The resource usage of the monitored servers during the load, including the warm-up.
#[derive(Debug, Clone, Copy, serde::Serialize)]
pub struct Used {
    /// CPU time, in seconds.
    pub cpu_seconds: f64,
    /// Bytes that any process wrote to the disk that holds the servers' data. `None` if the kernel
    /// does not report it.
    pub disk_bytes: Option<u64>,
    /// The growth of resident memory, in bytes.
    pub resident_bytes: i64,
}

/// The servers whose resource usage is measured.
#[derive(Debug, Clone, Copy)]
pub struct Watched<'a> {
    /// Their process ids.
    pub pids: &'a [u32],
    /// Their data directory.
    pub data: &'a Path,
}

/// Calls `drive`. Also returns this process's CPU time in seconds, and the resource usage of the
/// monitored servers.
///
/// # Errors
/// As [`drive`].
pub fn measure(
    watched: Option<Watched<'_>>,
    drive: impl FnOnce() -> Result<Driven, Failure>,
) -> Result<(Driven, f64, Option<Used>), Failure> {
    let look = || watched.and_then(|w| Some((Usage::of_all(w.pids)?, disk_written_bytes(w.data))));
    let (own_before, before) = (Usage::own(), look());
    let driven = drive()?;
    let (own_after, after) = (Usage::own(), look());
    let own = own_before.zip(own_after);
    let client_cpu_seconds = own.map_or(f64::NAN, |(before, after)| {
        after.cpu_seconds - before.cpu_seconds
    });
    let used = before.zip(after).map(|(before, after)| Used {
        cpu_seconds: after.0.cpu_seconds - before.0.cpu_seconds,
        disk_bytes: after.1.zip(before.1).map(|(after, before)| after - before),
        resident_bytes: after.0.resident_bytes.cast_signed()
            - before.0.resident_bytes.cast_signed(),
    });
    Ok((driven, client_cpu_seconds, used))
}

/// Checks the targets, creates the promotions, runs the plan over HTTP, and audits the result.
///
/// # Errors
/// A target is unreachable or not ready, a promotion cannot be created, or the flows cannot be
/// read. Differences are returned as findings, not as errors.
pub fn run(
    runtime: &Runtime,
    targets: &[Address],
    plan: &Plan,
    watched: Option<Watched<'_>>,
    watch: &mut impl Watch,
) -> Result<Outcome, Failure> {
    let hosts: Vec<_> = plan.targets.iter().zip(targets).collect();
    run_by(runtime, targets, plan, watched, |run| {
        let protocol = |target| {
            let host = hosts.iter().find(|(address, _)| **address == target);
            let (_, host) = host.expect("connections go to the plan's targets");
            let http = Http::new(run, Arc::clone(&plan.workload), host.as_str());
            http.authorized(plan.authorization.as_ref())
        };
        drive(plan, &protocol, watch)
    })
}

/// Like [`run`], but the caller's `drive` sends the orders, in any protocol.
///
/// # Errors
/// As [`run`].
pub fn run_by(
    runtime: &Runtime,
    targets: &[Address],
    plan: &Plan,
    watched: Option<Watched<'_>>,
    drive: impl FnOnce(RunId) -> Result<Driven, Failure>,
) -> Result<Outcome, Failure> {
    let run = RunId::now();
    let authorization = plan.authorization.as_ref();
    let node = Plain::new(targets[0].clone()).authorized(authorization);
    runtime.block_on(async {
        sale::check_ready(targets).await?;
        sale::create(&node, &run, &plan.workload).await
    })?;
    let (driven, client_cpu_seconds, server) = measure(watched, || drive(run))?;
    let client = audit::Client {
        run: &run,
        workload: &plan.workload,
        ledger: &driven.ledger,
    };
    let findings = runtime.block_on(async {
        let node = sale::first_ready(targets, authorization).await?;
        audit::run(&node, client).await
    })?;
    Ok(Outcome {
        run,
        driven,
        client_cpu_seconds,
        server,
        findings,
    })
}

/// Responses per second.
pub fn rate(answers: u64, measured: Duration) -> f64 {
    if measured.is_zero() {
        0.0
    } else {
        answers as f64 / measured.as_secs_f64()
    }
}
