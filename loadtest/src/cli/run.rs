//! `qiang-load run`. The report is printed even if the audit found differences. The exit code then
//! shows the failure.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use tokio::runtime::{Builder, Runtime};

use super::{OutputFormat, print};
use crate::client::{AdminClient, Credentials, Endpoint, TargetAddress};
use crate::drive::{LoadPlan, Pace, RunLimit};
use crate::error::LoadTestError;
use crate::preload::preload_qiang;
use crate::progress::RunProgress;
use crate::report::{RunSummary, page, report};
use crate::workload::{Workload, WorkloadKind};
use crate::{opening, run, sale};

/// The API's maximum number of grabs in one request.
const BATCH_MAX: i64 = 8_192;

/// The API's maximum number of items in one order.
const CART_ITEMS_MAX: i64 = 32;

/// The API's maximum quantity of a promotion.
const QUANTITY_MAX: i64 = 1 << 31;

/// Maximum number of promotions in a run. Each is created by a separate request.
const PROMOTIONS_MAX: i64 = 1_000_000;

/// The default duration of the measurement.
const DEFAULT_DURATION: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  qiang-load run spread                                  64 connections, 10 s, closed loop
  qiang-load run hot --connections 64 --pipeline 16      16 requests in flight per connection
  qiang-load run spread --rate 20000 --html report.html  open loop at a fixed request rate
  qiang-load run cart --target 127.0.0.1:7400 --target 127.0.0.1:7401 --count 100000
  qiang-load run rush --target 127.0.0.1:7400 --target 127.0.0.1:7401 --rate 20000
  qiang-load run purchase --batch 16                     reserves and settles, 16 in each request
  qiang-load run stampede --count 1000000 -o json
  qiang-load run opening --preload 2000000               the start of a sale on a full node
  qiang-load run checkout --pipeline 16 --target https://node-1:7400 --ca authority.pem --token @admin.tokens
  qiang-load run checkout --pipeline 16 --redis redis://127.0.0.1:6379")]
pub(super) struct RunArgs {
    /// The workload to run
    #[arg(value_enum)]
    workload: WorkloadKind,
    /// Address of a node, host:port or `https://host:port`; repeat it to spread the connections
    /// over several nodes
    #[arg(long = "target", value_name = "ADDRESS", default_value = "127.0.0.1:7400")]
    targets: Vec<TargetAddress>,
    /// Send the load in the Redis protocol to this address, host:port or `rediss://host:port`; may
    /// be repeated. Setup and audit still use --target
    #[arg(long, value_name = "ADDRESS", value_parser = TargetAddress::parse_redis)]
    redis: Vec<TargetAddress>,
    /// PEM file with the CA certificates to trust for TLS. Default: the system's trust store
    #[arg(long, env = "QIANG_CA", value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Admin token, if the nodes require tokens (a run creates promotions); @FILE reads the first
    /// token in a file
    #[arg(long, env = "QIANG_TOKEN", hide_env_values = true, value_name = "TOKEN")]
    token: Option<String>,
    /// Total number of connections over all targets. Default: 64; 8 for `batch` and `library`; 1000
    /// for `opening`. `rush` and `library` open this many to each target
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=60_000))]
    connections: Option<u32>,
    /// Maximum number of requests in flight on one connection
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pipeline: u32,
    /// Open loop: schedule this many requests per second, regardless of responses. Latency is
    /// measured from each request's scheduled time
    #[arg(long, value_name = "PER_SECOND", value_parser = parse_rate)]
    rate: Option<f64>,
    /// Duration of the measurement, in seconds. Default: 10; 2 for `opening`
    #[arg(long, value_name = "SECONDS", conflicts_with = "count", value_parser = clap::value_parser!(u64).range(1..=86_400))]
    duration_s: Option<u64>,
    /// Stop after this many orders (reads, in `read`) instead of after a duration
    #[arg(long, value_name = "ORDERS", value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    count: Option<u64>,
    /// Warm-up before the measurement, in seconds; its orders are audited too. Default: 0; 2 for
    /// `opening`
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(0..=3_600))]
    warm_up_s: Option<u64>,
    /// First store this many orders, a tenth of them carts. They stay held for 30 days, so use a
    /// cluster that you will discard
    #[arg(long, value_name = "ORDERS", conflicts_with = "clean_up", value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    preload: Option<u64>,
    /// Seed for all random choices
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    seed: u64,
    /// Number of promotions; the default depends on the workload
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=PROMOTIONS_MAX))]
    promotions: Option<u32>,
    /// Units of each promotion; the default depends on the workload
    #[arg(long, value_name = "UNITS", value_parser = clap::value_parser!(u32).range(1..=QUANTITY_MAX))]
    quantity: Option<u32>,
    /// Orders per request. Default: 1000 for `batch` and `library`; 1 for `purchase`
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=BATCH_MAX))]
    batch: Option<u32>,
    /// Items per order in the `cart` workload. Default: 2 to 5
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=CART_ITEMS_MAX))]
    items: Option<u32>,
    /// Number of threads that send requests
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=256))]
    threads: u32,
    /// Response timeout, in milliseconds; a connection that times out is closed and reopened
    #[arg(long, value_name = "MS", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=600_000))]
    timeout_ms: u64,
    /// Output format
    #[arg(short = 'o', long, value_enum, value_name = "FORMAT", default_value_t = OutputFormat::Table)]
    output: OutputFormat,
    /// Write an HTML report with plots to this file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// After a clean audit, cancel all orders of this run and delete its promotions
    #[arg(long)]
    clean_up: bool,
}

fn parse_rate(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(rate) if (0.01..=10_000_000.0).contains(&rate) => Ok(rate),
        _ => Err("expected requests per second, from 0.01 to 10000000".to_owned()),
    }
}

pub(super) fn run(args: &RunArgs) -> Result<(), LoadTestError> {
    let credentials = credentials(args)?;
    let plan = plan(args, &credentials)?;
    let nodes: Vec<AdminClient> =
        args.targets.iter().map(|target| AdminClient::new(target.clone(), &credentials)).collect();
    let runtime = runtime()?;
    stop_on_interrupt(&runtime, Arc::clone(&plan.stop));

    if let Some(orders) = args.preload {
        let mut progress = RunProgress::new("preload", RunLimit::Orders(orders));
        let preloaded = preload_qiang(&runtime, &nodes, &plan, orders, &mut progress);
        progress.end();
        preloaded?;
    }

    let title = format!("{:?}", args.workload).to_lowercase();
    let mut progress = RunProgress::new(&title, plan.limit);
    let result = run::run(&runtime, &nodes, &plan, None, &mut progress);
    progress.end();
    let result = result?;

    let targets: Vec<String> =
        plan.targets.iter().map(|endpoint| endpoint.target.to_string()).collect();
    let summary = RunSummary::of(&plan, &targets, &result);
    if let Some(path) = &args.html {
        std::fs::write(path, page(&summary)).map_err(|error| {
            LoadTestError::Server(format!(
                "cannot write the HTML report to {}: {error}",
                path.display()
            ))
        })?;
    }
    match args.output {
        OutputFormat::Table => print(&report(&summary))?,
        OutputFormat::Json => {
            let json = serde_json::to_string(&summary).expect("all keys of a summary are strings");
            print(&json)?;
        }
    }

    result.findings.differences.require_none()?;

    if args.clean_up {
        runtime.block_on(async {
            let node = sale::first_ready(&nodes).await?;
            sale::clean_up(node, &result.run, plan.workload.promotions).await
        })?;
        eprintln!("cleaned up: cancelled the orders of this run and deleted its promotions");
    }

    match summary.broken {
        Some(broken) => Err(LoadTestError::Server(broken)),
        None => require_a_purchase(&summary),
    }
}

/// Fails if `purchase` has completed none of its orders. Its figures then describe only failures.
fn require_a_purchase(summary: &RunSummary) -> Result<(), LoadTestError> {
    let orders = summary.orders;
    if summary.workload != WorkloadKind::Purchase || orders.begun == 0 || orders.confirmed > 0 {
        return Ok(());
    }

    let step = if orders.granted > 0 { "settle" } else { "reserve" };
    Err(LoadTestError::Server(format!(
        "no {step} succeeded, so this run measured no purchase: see the response codes in the report"
    )))
}

fn plan(args: &RunArgs, credentials: &Credentials) -> Result<LoadPlan, LoadTestError> {
    let mut workload = Workload::new(args.workload, args.seed);
    workload.promotions = args.promotions.unwrap_or(workload.promotions);
    workload.quantity = args.quantity.unwrap_or(workload.quantity);
    workload.batch = args.batch.unwrap_or(workload.batch);
    if let Some(items) = args.items {
        workload.cart_items = (items, items);
    }

    let (warm_up, duration) = if args.workload != WorkloadKind::Opening {
        (Duration::ZERO, DEFAULT_DURATION)
    } else if args.count.is_some() || args.warm_up_s == Some(0) {
        return Err(LoadTestError::Usage(
            "`opening` starts its sale after the warm-up and runs for a duration: omit --count, and use a --warm-up-s of at least 1".to_owned(),
        ));
    } else {
        (opening::PHASE, opening::PHASE)
    };

    let connections = args.connections.unwrap_or(args.workload.connections());
    let targets = if args.redis.is_empty() {
        &args.targets
    } else if args.workload == WorkloadKind::Purchase {
        return Err(LoadTestError::Usage(
            "the Redis protocol has no reserve or settle: omit --redis, or run `confirm`"
                .to_owned(),
        ));
    } else if args.workload.sends_batches() {
        return Err(LoadTestError::Usage(
            "the Redis protocol has no batches: omit --redis, or run `spread` with --pipeline"
                .to_owned(),
        ));
    } else {
        &args.redis
    };
    let targets = targets
        .iter()
        .map(|target| Endpoint::new(target, credentials))
        .collect::<Result<_, _>>()?;

    Ok(LoadPlan {
        workload: Arc::new(workload),
        targets,
        connections: connections as usize,
        pipeline: args.pipeline as usize,
        pace: args.rate.map_or(Pace::Closed, |rate| Pace::Open { rate }),
        // More threads than connections would be idle.
        workers: args.threads.min(connections) as usize,
        warm_up: args.warm_up_s.map_or(warm_up, Duration::from_secs),
        limit: args.count.map_or(
            RunLimit::Duration(args.duration_s.map_or(duration, Duration::from_secs)),
            RunLimit::Orders,
        ),
        timeout: Duration::from_millis(args.timeout_ms),
        stop: Arc::new(AtomicBool::new(false)),
    })
}

fn credentials(args: &RunArgs) -> Result<Credentials, LoadTestError> {
    let mut credentials = Credentials::default();
    if let Some(token) = &args.token {
        credentials = credentials.with_token(token)?;
    }
    if args.targets.iter().chain(&args.redis).any(TargetAddress::is_tls) {
        credentials = credentials.trusting(args.ca.as_deref())?;
    }
    Ok(credentials)
}

/// The runtime for admin requests and the audit. Each load worker has its own runtime.
pub(super) fn runtime() -> Result<Runtime, LoadTestError> {
    Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .map_err(|error| LoadTestError::Server(format!("cannot create the async runtime: {error}")))
}

/// The first Ctrl-C stops the load, and the run is then audited and reported. A second Ctrl-C exits
/// at once.
pub(super) fn stop_on_interrupt(runtime: &Runtime, stop: Arc<AtomicBool>) {
    runtime.spawn(async move {
        if tokio::signal::ctrl_c().await.is_ok() {
            stop.store(true, Ordering::Relaxed);
            eprintln!("stopping early; press Ctrl-C again to exit without an audit");
        }
        if tokio::signal::ctrl_c().await.is_ok() {
            const INTERRUPTED: i32 = 130;
            std::process::exit(INTERRUPTED);
        }
    });
}
