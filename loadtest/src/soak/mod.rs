//! The soak test. It runs four nodes under a constant mixed load with a retention of one minute.
//! Their resource usage must level off.
//!
//! Invariant: a run passes only if the cluster kept selling throughout and the counters equal the
//! flows.

mod curve;
mod shop;

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::client::{AdminClient, Credentials};
use crate::compare::BenchEnv;
use crate::compare::node::start_demo;
use crate::compare::process::{Servers, interrupted};
use crate::error::LoadTestError;
use crate::usage::ProcessUsage;
use curve::Curve;
use shop::{ROUNDS_PER_SECOND, SoakShop};

/// How many minutes the cluster needs before it deletes old data as fast as the load adds new data.
/// The growth check ignores these first minutes.
pub const SETTLING_MINUTES: u64 = 2;

/// How often resource usage is sampled.
const SAMPLES_PER_MINUTE: u64 = 6;

/// One in this many rounds of requests may fail, for example during an election on a busy machine.
const FAILING_ONE_IN: u64 = 10;

/// Small limits, so that buffers fill up and snapshots start within the first minutes.
const SETTINGS: [(&str, &str); 3] = [
    ("QIANG_STORAGE__MEMTABLE_BYTES", "4194304"),
    ("QIANG_STORAGE__WAL_WARM_BYTES", "4194304"),
    ("QIANG_STORAGE__SNAPSHOT_ENTRIES", "500"),
];

/// Keys per order that the Bloom filters may accumulate before they are rebuilt. They allow six
/// for each shard of an order, and this load's orders average one and a half shards.
const FILTER_KEYS_PER_ORDER: f64 = 9.0;

/// The name of each monitored resource, and how much growth counts as noise for it. The order
/// matches the values from [`sample_usage`].
const CURVES: [(&str, f64); 7] = [
    ("promotions", 20.0),
    ("orders", 1_000.0),
    ("spare-keys", 30_000.0),
    ("memory-MB", 5.0),
    ("disk-MB", 10.0),
    ("threads", 4.0),
    ("open-files", 8.0),
];

/// The parameters of a soak test.
#[derive(Debug, Clone, Copy)]
pub struct Soak {
    /// The duration in minutes.
    pub minutes: u64,
    /// Orders per second.
    pub rate: u64,
    /// The first node's port. `None` picks a free one.
    pub base_port: Option<u16>,
}

impl Soak {
    /// Runs the test and prints one line per minute.
    ///
    /// # Errors
    /// Too many rounds failed, a curve does not level off, or the counters differ from the flows.
    pub fn run(
        self,
        env: &BenchEnv,
        print: impl Fn(&str) -> Result<(), LoadTestError>,
    ) -> Result<(), LoadTestError> {
        let mut servers = Servers::new(&env.directory, Arc::clone(&env.stop))?;
        let (targets, pids) =
            start_demo(&mut servers, env, &env.qiang, 4, self.base_port, &SETTINGS)?;
        let nodes: Vec<AdminClient> = targets
            .iter()
            .map(|target| AdminClient::new((*target).into(), &Credentials::default()))
            .collect();

        let mut curves = CURVES.map(|(name, slack)| Curve { name, slack, values: Vec::new() });
        let mut shop = SoakShop::new(&nodes, self.rate);
        let mut failures_left = self.minutes * 60 * ROUNDS_PER_SECOND / FAILING_ONE_IN;

        print(&line("minute", CURVES.map(|(name, _)| name.to_owned())))?;
        for minute in 1..=self.minutes {
            let mut values = [0.0; CURVES.len()];
            for _ in 0..SAMPLES_PER_MINUTE {
                env.runtime.block_on(sell_until_next_sample(&mut shop, env, &mut failures_left))?;
                values = env.runtime.block_on(sample_usage(&nodes, &pids, &servers))?;
                for (curve, value) in curves.iter_mut().zip(values) {
                    curve.values.push(value);
                }
            }
            print(&line(&minute.to_string(), values.map(|value| format!("{value:.0}"))))?;
        }

        let cpu_seconds = ProcessUsage::of_all(&pids).ok_or_else(node_exited)?.cpu_seconds;
        print(&format!(
            "{} orders; the nodes used {cpu_seconds:.0} s of CPU time; {} orders were settled",
            shop.granted, shop.settled
        ))?;

        verify(env, &nodes[0])?;
        check_growth(&curves)?;
        print("every curve levels off, and the counters equal the flows")
    }
}

fn line(first: &str, cells: [String; CURVES.len()]) -> String {
    format!("{first:>6}{}", cells.map(|cell| format!("{cell:>12}")).concat())
}

async fn sell_until_next_sample(
    shop: &mut SoakShop<'_>,
    env: &BenchEnv,
    failures_left: &mut u64,
) -> Result<(), LoadTestError> {
    let mut pace = tokio::time::interval(Duration::from_millis(1_000 / ROUNDS_PER_SECOND));
    pace.tick().await;
    for _ in 0..60 / SAMPLES_PER_MINUTE * ROUNDS_PER_SECOND {
        if env.stop.load(Ordering::Relaxed) {
            return Err(interrupted());
        }

        if let Err(error) = shop.run_round().await {
            eprintln!("a round failed: {error}");
            *failures_left = failures_left.checked_sub(1).ok_or(error)?;
        }
        pace.tick().await;
    }
    Ok(())
}

/// Measures each resource on every node and returns the highest value per resource. Disk usage is
/// the mean over the nodes instead.
async fn sample_usage(
    nodes: &[AdminClient],
    pids: &[u32],
    servers: &Servers,
) -> Result<[f64; CURVES.len()], LoadTestError> {
    let disk_mb = servers.stored_bytes() as f64 / 1e6 / nodes.len() as f64;
    let mut highest = [0.0_f64; CURVES.len()];
    for (node, pid) in nodes.iter().zip(pids) {
        let page = node.get("/metrics").await?;
        let page = String::from_utf8_lossy(&page);
        let orders = metric(&page, "qiang_shard_orders")?;

        let entries = |folder: &str| {
            std::fs::read_dir(format!("/proc/{pid}/{folder}"))
                .map(|entries| entries.count() as f64)
                .map_err(|_| node_exited())
        };
        let values = [
            metric(&page, "qiang_promotions_kept")?,
            orders,
            metric(&page, "qiang_filter_keys")? - FILTER_KEYS_PER_ORDER * orders,
            ProcessUsage::of(*pid).ok_or_else(node_exited)?.resident_bytes as f64 / 1e6,
            disk_mb,
            entries("task")?,
            entries("fd")?,
        ];

        for (highest, value) in highest.iter_mut().zip(values) {
            *highest = highest.max(value);
        }
    }
    Ok(highest)
}

/// The sum of a metric over all its labels.
fn metric(page: &str, name: &str) -> Result<f64, LoadTestError> {
    page.lines()
        .filter(|line| line.split([' ', '{']).next() == Some(name))
        .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
        .reduce(|sum, value| sum + value)
        .ok_or_else(|| LoadTestError::Server(format!("a node has no metric {name}")))
}

fn node_exited() -> LoadTestError {
    LoadTestError::Server("a node's process has exited".to_owned())
}

fn verify(env: &BenchEnv, node: &AdminClient) -> Result<(), LoadTestError> {
    let server = format!("http://{}", node.address());
    let output = Command::new(&env.qiang)
        .args(["flows", "verify", "--server", &server])
        .output()
        .map_err(|error| LoadTestError::Server(format!("cannot start qiang: {error}")))?;

    if output.status.success() {
        return Ok(());
    }
    let text = [output.stdout, output.stderr].concat();
    Err(LoadTestError::Audit(format!("qiang flows verify: {}", String::from_utf8_lossy(&text))))
}

fn check_growth(curves: &[Curve]) -> Result<(), LoadTestError> {
    let settling = (SETTLING_MINUTES * SAMPLES_PER_MINUTE) as usize;
    let growth = |curve: &Curve| {
        let (earlier, later) = curve.growth(settling)?;
        Some(format!("{} from {earlier:.0} to {later:.0}", curve.name))
    };

    let growing: Vec<String> = curves.iter().filter_map(growth).collect();
    if growing.is_empty() {
        Ok(())
    } else {
        Err(LoadTestError::Audit(format!(
            "resource usage is still growing: {}",
            growing.join(", ")
        )))
    }
}
