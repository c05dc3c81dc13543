//! The server setups that are compared (the contenders), and how one measurement is taken.
//!
//! Invariant: every measurement uses a freshly started server with an empty data directory. No
//! state carries over, and only one contender runs at a time.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;
use tokio::runtime::Runtime;

use super::disk::{self, DiskLatency};
use super::process::{Servers, free_ports, interrupted};
use super::redis::{self, RedisSettings, WAIT_REPLICAS};
use crate::client::{AdminClient, HttpCodec, RedisScript, RespCodec, TargetAddress};
use crate::drive::{DriveResult, LoadPlan, drive};
use crate::error::LoadTestError;
use crate::ids::RunId;
use crate::progress::RunProgress;
use crate::run::{MonitoredServers, ServerUsage, measure, run, run_with};

/// A server setup to measure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contender {
    /// qiang on one node.
    OneNode,
    /// qiang on four nodes.
    FourNodes {
        /// How many of the nodes get connections. The first node is the leader at startup.
        target_count: usize,
    },
    /// qiang on one node, called through the published Redis script.
    OneNodeViaScript,
    /// qiang on four nodes. The first is called through the published Redis script.
    FourNodesViaScript,
    /// Redis with a Lua script.
    Redis(RedisSettings),
    /// A bare HTTP server.
    Bare,
}

/// The environment shared by all measurements.
pub struct BenchEnv {
    /// The path of the qiang binary.
    pub qiang: PathBuf,
    /// The parent directory of the servers' data directories.
    pub directory: PathBuf,
    /// The runtime for admin requests and audits.
    pub runtime: Runtime,
    /// Set to stop early.
    pub stop: Arc<AtomicBool>,
}

/// A running contender.
pub struct RunningContender {
    servers: Servers,
    contender: Contender,
    targets: Vec<SocketAddr>,
    /// qiang's Redis address, if the load uses the Redis protocol.
    by_script: Option<SocketAddr>,
    /// The server processes whose resource usage is measured.
    pids: Vec<u32>,
}

/// One measurement.
#[derive(Debug)]
pub struct Sample {
    /// The ledger and the measurements.
    pub load: DriveResult,
    /// The servers' resource usage.
    pub server: Option<ServerUsage>,
    /// The generator's CPU time, in seconds.
    pub client_cpu_seconds: f64,
    /// The disk's sync latency just before the measurement.
    pub disk: DiskLatency,
}

impl Contender {
    /// Starts the contender's servers.
    ///
    /// # Errors
    /// A server failed to start.
    pub fn start(self, env: &BenchEnv) -> Result<RunningContender, LoadTestError> {
        let mut servers = Servers::new(&env.directory, Arc::clone(&env.stop))?;
        let mut by_script = None;
        let (targets, pids) = match self {
            Contender::OneNode | Contender::OneNodeViaScript => {
                let (started, redis) = start_one(&mut servers, env)?;
                by_script = (self == Contender::OneNodeViaScript).then_some(redis);
                started
            }
            Contender::FourNodesViaScript => {
                let started = start_four(&mut servers, env, None, &[])?;
                by_script = Some(redis_of_demo(&servers)?);
                started
            }
            Contender::FourNodes { target_count } => {
                let (mut targets, pids) = start_four(&mut servers, env, None, &[])?;
                targets.truncate(target_count);
                (targets, pids)
            }
            Contender::Redis(settings) => {
                let address = redis::start(&mut servers, settings)?;
                (vec![address], servers.pids())
            }
            Contender::Bare => start_bare(&mut servers)?,
        };
        Ok(RunningContender {
            servers,
            contender: self,
            targets,
            by_script,
            pids,
        })
    }
}

impl RunningContender {
    /// Sends the load that `plan` describes to this contender, instead of to the plan's own
    /// targets. If the contender is qiang, the run is then audited.
    ///
    /// # Errors
    /// The run failed, or the audit found a difference.
    pub fn sample(&self, env: &BenchEnv, plan: &LoadPlan) -> Result<Sample, LoadTestError> {
        let plan = &LoadPlan {
            targets: self
                .by_script
                .map_or_else(|| self.targets.clone(), |redis| vec![redis]),
            ..plan.clone()
        };
        let disk = disk::probe(self.servers.dir())?;
        let (load, client_cpu_seconds, server) = match self.contender {
            Contender::OneNode
            | Contender::FourNodes { .. }
            | Contender::OneNodeViaScript
            | Contender::FourNodesViaScript => self.drive_qiang(env, plan)?,
            Contender::Redis(settings) => {
                let run = RunId::now();
                let (script, workload) = (settings.script, &plan.workload);
                let sha = redis::prepare(self.targets[0], script, run, workload)?;
                let replicas = (settings.replicas > 0).then_some(WAIT_REPLICAS);
                let round = plan.pipeline;
                let codec =
                    |_| RespCodec::new(run, Arc::clone(workload), script, &sha, replicas, round);
                let mut progress = RunProgress::hidden(plan.limit);
                measure(Some(self.monitored()), || {
                    drive(plan, &codec, &mut progress)
                })?
            }
            Contender::Bare => {
                let run = RunId::now();
                let host = self.targets[0].to_string();
                let codec = |_| {
                    HttpCodec::new(run, Arc::clone(&plan.workload), &host).without_order_id_check()
                };
                let mut progress = RunProgress::hidden(plan.limit);
                measure(Some(self.monitored()), || {
                    drive(plan, &codec, &mut progress)
                })?
            }
        };
        if env.stop.load(Ordering::Relaxed) {
            return Err(interrupted());
        }
        if let Some(broken) = &load.record.broken {
            return Err(LoadTestError::Server(format!(
                "{:?} sent an invalid response: {broken}",
                self.contender
            )));
        }
        Ok(Sample {
            load,
            server,
            client_cpu_seconds,
            disk,
        })
    }

    fn monitored(&self) -> MonitoredServers<'_> {
        MonitoredServers {
            pids: &self.pids,
            data: self.servers.dir(),
        }
    }

    fn drive_qiang(
        &self,
        env: &BenchEnv,
        plan: &LoadPlan,
    ) -> Result<(DriveResult, f64, Option<ServerUsage>), LoadTestError> {
        let targets: Vec<TargetAddress> = self.targets.iter().copied().map(Into::into).collect();
        let mut progress = RunProgress::hidden(plan.limit);
        let (runtime, monitored) = (&env.runtime, Some(self.monitored()));
        let result = if let Some(address) = self.by_script {
            let sha = redis::load_published(address)?;
            run_with(runtime, &targets, plan, monitored, |run| {
                let (script, round) = (RedisScript::Full, plan.pipeline);
                let codec =
                    |_| RespCodec::new(run, Arc::clone(&plan.workload), script, &sha, None, round);
                drive(plan, &codec, &mut progress)
            })?
        } else {
            run(runtime, &targets, plan, monitored, &mut progress)?
        };
        let findings = result.findings;
        if findings.differences.count() > 0 {
            return Err(LoadTestError::Audit(findings.differences.to_string()));
        }
        Ok((result.load, result.client_cpu_seconds, result.server))
    }

    /// Reads a metric from qiang's first node.
    ///
    /// # Errors
    /// The request failed, or the node has no such metric.
    pub fn metric(&self, env: &BenchEnv, name: &str) -> Result<f64, LoadTestError> {
        let node = AdminClient::new(self.targets[0].into());
        let body = env.runtime.block_on(node.get("/metrics"))?;
        let text = String::from_utf8_lossy(&body);
        let value = text
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
        value.ok_or_else(|| {
            LoadTestError::Server(format!("{} has no metric {name}", node.address()))
        })
    }

    /// The total size of the contender's files, in bytes.
    pub fn stored_bytes(&self) -> u64 {
        self.servers.stored_bytes()
    }
}

type StartedServers = (Vec<SocketAddr>, Vec<u32>);

/// Starts a single node. Also returns its Redis address.
fn start_one(
    servers: &mut Servers,
    env: &BenchEnv,
) -> Result<(StartedServers, SocketAddr), LoadTestError> {
    let port = free_ports(3);
    let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let mut command = Command::new(&env.qiang);
    command
        .args(["serve", "--bootstrap", "--data-dir"])
        .arg(servers.dir().join("data"))
        .args(["--listen", &address(port).to_string()])
        .args(["--peer-listen", &address(port + 1).to_string()])
        .args(["--redis-listen", &address(port + 2).to_string()]);
    servers.start(&mut command)?;
    wait_ready(servers, env, &[address(port)])?;
    Ok(((vec![address(port)], servers.pids()), address(port + 2)))
}

/// The offset of a demo's peer ports from its HTTP ports.
const PEER_PORT_OFFSET: u16 = 100;

/// Starts a four-node demo on `port` or on any free port, with `settings` as environment variables.
pub fn start_four(
    servers: &mut Servers,
    env: &BenchEnv,
    port: Option<u16>,
    settings: &[(&str, &str)],
) -> Result<StartedServers, LoadTestError> {
    const NODES: u16 = 4;
    let port = port.unwrap_or_else(|| free_ports(PEER_PORT_OFFSET + NODES));
    let mut command = Command::new(&env.qiang);
    command
        .args([
            "demo",
            "--nodes",
            &NODES.to_string(),
            "-o",
            "json",
            "--data-dir",
        ])
        .arg(servers.dir().join("demo"))
        .envs(settings.iter().copied())
        .args(["--base-port", &port.to_string()]);
    servers.start(&mut command)?;
    let dir = servers.dir().to_owned();
    let output = servers.wait("qiang demo", || super::process::first_json_line(&dir))?;
    let nodes = output["nodes"].as_array().map_or(&[][..], Vec::as_slice);
    let target = |node: &Value| {
        let http = node["http"].as_str()?;
        http.trim_start_matches("http://").parse().ok()
    };
    let targets: Option<Vec<SocketAddr>> = nodes.iter().map(target).collect();
    let pids: Option<Vec<u32>> = nodes
        .iter()
        .map(|node| node["pid"].as_u64().map(|pid| pid as u32))
        .collect();
    let (Some(targets), Some(pids)) = (targets, pids) else {
        return Err(LoadTestError::Server(format!(
            "cannot read the nodes from the output of qiang demo: {output}"
        )));
    };
    servers.track_grandchildren(&pids);
    wait_ready(servers, env, &targets)?;
    Ok((targets, pids))
}

/// The Redis address of a running demo's first node.
fn redis_of_demo(servers: &Servers) -> Result<SocketAddr, LoadTestError> {
    let output = super::process::first_json_line(servers.dir()).unwrap_or_default();
    let address = output["nodes"][0]["redis"].as_str();
    let address = address.and_then(|address| address.parse().ok());
    address.ok_or_else(|| {
        LoadTestError::Server(format!(
            "the output of qiang demo has no Redis port: {output}"
        ))
    })
}

fn start_bare(servers: &mut Servers) -> Result<StartedServers, LoadTestError> {
    let own = std::env::current_exe().map_err(|error| {
        LoadTestError::Server(format!("cannot find the path of qiang-load: {error}"))
    })?;
    servers.start(Command::new(own).arg("answer"))?;
    let dir = servers.dir().to_owned();
    let address = servers.wait("the bare server", || {
        super::process::first_output_line(&dir)?.trim().parse().ok()
    })?;
    Ok((vec![address], servers.pids()))
}

fn wait_ready(
    servers: &mut Servers,
    env: &BenchEnv,
    targets: &[SocketAddr],
) -> Result<(), LoadTestError> {
    for target in targets {
        let node = AdminClient::new((*target).into());
        servers.wait("qiang", || env.runtime.block_on(node.get("/readyz")).ok())?;
    }
    Ok(())
}
