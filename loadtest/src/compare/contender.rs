//! The servers that are compared, and how one measurement is taken.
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

use super::disk::{self, Disk};
use super::process::{Servers, free_ports, interrupted};
use super::redis::{self, Settings, WAITED_FOR};
use crate::client::{Address, Http, Plain, RedisScript, Resp};
use crate::drive::{Driven, Plan, drive};
use crate::failure::Failure;
use crate::identity::RunId;
use crate::progress::Progress;
use crate::run::{Used, Watched, measure, run, run_by};

/// A server setup to measure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contender {
    /// qiang on one node.
    One,
    /// qiang on four nodes.
    Four {
        /// How many of the nodes get connections. The first node is the leader at startup.
        asked: usize,
    },
    /// qiang on one node, called through the published Redis script.
    OneByScript,
    /// qiang on four nodes. The first is called through the published Redis script.
    FourByScript,
    /// Redis with a Lua script.
    Redis(Settings),
    /// A bare HTTP server.
    Bare,
}

/// The environment shared by all measurements.
pub struct Ground {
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
pub struct Running {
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
    pub driven: Driven,
    /// The servers' resource usage.
    pub server: Option<Used>,
    /// The generator's CPU time, in seconds.
    pub client_cpu_seconds: f64,
    /// The disk's sync latency just before the measurement.
    pub disk: Disk,
}

impl Contender {
    /// Starts the contender's servers.
    ///
    /// # Errors
    /// A server failed to start.
    pub fn start(self, ground: &Ground) -> Result<Running, Failure> {
        let mut servers = Servers::new(&ground.directory, Arc::clone(&ground.stop))?;
        let mut by_script = None;
        let (targets, pids) = match self {
            Contender::One | Contender::OneByScript => {
                let (started, redis) = start_one(&mut servers, ground)?;
                by_script = (self == Contender::OneByScript).then_some(redis);
                started
            }
            Contender::FourByScript => {
                let started = start_four(&mut servers, ground, None, &[])?;
                by_script = Some(redis_of_demo(&servers)?);
                started
            }
            Contender::Four { asked } => {
                let (mut targets, pids) = start_four(&mut servers, ground, None, &[])?;
                targets.truncate(asked);
                (targets, pids)
            }
            Contender::Redis(settings) => {
                let address = redis::start(&mut servers, settings)?;
                (vec![address], servers.pids())
            }
            Contender::Bare => start_bare(&mut servers)?,
        };
        Ok(Running {
            servers,
            contender: self,
            targets,
            by_script,
            pids,
        })
    }
}

impl Running {
    /// Runs a plan against this contender, replacing the plan's targets. qiang is audited
    /// afterwards.
    ///
    /// # Errors
    /// The run failed, or the audit found a difference.
    pub fn sample(&self, ground: &Ground, plan: &Plan) -> Result<Sample, Failure> {
        let plan = &Plan {
            targets: self
                .by_script
                .map_or_else(|| self.targets.clone(), |redis| vec![redis]),
            ..plan.clone()
        };
        let disk = disk::probe(self.servers.home())?;
        let (driven, client_cpu_seconds, server) = match self.contender {
            Contender::One
            | Contender::Four { .. }
            | Contender::OneByScript
            | Contender::FourByScript => self.drive_qiang(ground, plan)?,
            Contender::Redis(settings) => {
                let run = RunId::now();
                let (script, workload) = (settings.script, &plan.workload);
                let sha = redis::prepare(self.targets[0], script, run, workload)?;
                let replicas = (settings.replicas > 0).then_some(WAITED_FOR);
                let round = plan.pipeline;
                let protocol =
                    |_| Resp::new(run, Arc::clone(workload), script, &sha, replicas, round);
                let mut watch = Progress::hidden(plan.limit);
                measure(Some(self.watched()), || drive(plan, &protocol, &mut watch))?
            }
            Contender::Bare => {
                let run = RunId::now();
                let host = self.targets[0].to_string();
                let protocol = |_| Http::new(run, Arc::clone(&plan.workload), &host).to_anyone();
                let mut watch = Progress::hidden(plan.limit);
                measure(Some(self.watched()), || drive(plan, &protocol, &mut watch))?
            }
        };
        if ground.stop.load(Ordering::Relaxed) {
            return Err(interrupted());
        }
        if let Some(broken) = &driven.record.broken {
            return Err(Failure::Server(format!(
                "{:?} sent an invalid response: {broken}",
                self.contender
            )));
        }
        Ok(Sample {
            driven,
            server,
            client_cpu_seconds,
            disk,
        })
    }

    fn watched(&self) -> Watched<'_> {
        Watched {
            pids: &self.pids,
            data: self.servers.home(),
        }
    }

    fn drive_qiang(
        &self,
        ground: &Ground,
        plan: &Plan,
    ) -> Result<(Driven, f64, Option<Used>), Failure> {
        let targets: Vec<Address> = self.targets.iter().copied().map(Into::into).collect();
        let mut watch = Progress::hidden(plan.limit);
        let (runtime, watched) = (&ground.runtime, Some(self.watched()));
        let outcome = if let Some(address) = self.by_script {
            let sha = redis::load_published(address)?;
            run_by(runtime, &targets, plan, watched, |run| {
                let (script, round) = (RedisScript::Whole, plan.pipeline);
                let protocol =
                    |_| Resp::new(run, Arc::clone(&plan.workload), script, &sha, None, round);
                drive(plan, &protocol, &mut watch)
            })?
        } else {
            run(runtime, &targets, plan, watched, &mut watch)?
        };
        let findings = outcome.findings;
        if findings.differences.count() > 0 {
            return Err(Failure::Audit(findings.differences.to_string()));
        }
        Ok((outcome.driven, outcome.client_cpu_seconds, outcome.server))
    }

    /// Reads a metric from qiang's first node.
    ///
    /// # Errors
    /// The request failed, or the node has no such metric.
    pub fn metric(&self, ground: &Ground, name: &str) -> Result<f64, Failure> {
        let node = Plain::new(self.targets[0].into());
        let body = ground.runtime.block_on(node.get("/metrics"))?;
        let text = String::from_utf8_lossy(&body);
        let value = text
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
        value.ok_or_else(|| Failure::Server(format!("{} has no metric {name}", node.address())))
    }

    /// The total size of the contender's files, in bytes.
    pub fn stored_bytes(&self) -> u64 {
        self.servers.stored_bytes()
    }
}

type Started = (Vec<SocketAddr>, Vec<u32>);

/// Starts a single node. Also returns its Redis address.
fn start_one(servers: &mut Servers, ground: &Ground) -> Result<(Started, SocketAddr), Failure> {
    let port = free_ports(3);
    let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let mut command = Command::new(&ground.qiang);
    command
        .args(["serve", "--bootstrap", "--data-dir"])
        .arg(servers.home().join("data"))
        .args(["--listen", &address(port).to_string()])
        .args(["--peer-listen", &address(port + 1).to_string()])
        .args(["--redis-listen", &address(port + 2).to_string()]);
    servers.start(&mut command)?;
    wait_ready(servers, ground, &[address(port)])?;
    Ok(((vec![address(port)], servers.pids()), address(port + 2)))
}

/// The offset of a demo's peer ports from its HTTP ports.
const PEER_PORT_OFFSET: u16 = 100;

/// Starts a four-node demo on `port` or on any free port, with `settings` as environment variables.
pub fn start_four(
    servers: &mut Servers,
    ground: &Ground,
    port: Option<u16>,
    settings: &[(&str, &str)],
) -> Result<Started, Failure> {
    const NODES: u16 = 4;
    let port = port.unwrap_or_else(|| free_ports(PEER_PORT_OFFSET + NODES));
    let mut command = Command::new(&ground.qiang);
    command
        .args([
            "demo",
            "--nodes",
            &NODES.to_string(),
            "-o",
            "json",
            "--data-dir",
        ])
        .arg(servers.home().join("demo"))
        .envs(settings.iter().copied())
        .args(["--base-port", &port.to_string()]);
    servers.start(&mut command)?;
    let home = servers.home().to_owned();
    let told = servers.wait("qiang demo", || super::process::json_in(&home))?;
    let nodes = told["nodes"].as_array().map_or(&[][..], Vec::as_slice);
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
        return Err(Failure::Server(format!(
            "cannot read the nodes from the output of qiang demo: {told}"
        )));
    };
    servers.also(&pids);
    wait_ready(servers, ground, &targets)?;
    Ok((targets, pids))
}

/// The Redis address of a running demo's first node.
fn redis_of_demo(servers: &Servers) -> Result<SocketAddr, Failure> {
    let told = super::process::json_in(servers.home()).unwrap_or_default();
    let address = told["nodes"][0]["redis"].as_str();
    let address = address.and_then(|address| address.parse().ok());
    address.ok_or_else(|| Failure::Server(format!("the output of qiang demo has no Redis port: {told}")))
}

fn start_bare(servers: &mut Servers) -> Result<Started, Failure> {
    let own = std::env::current_exe().map_err(|error| {
        Failure::Server(format!("cannot find the path of qiang-load: {error}"))
    })?;
    servers.start(Command::new(own).arg("answer"))?;
    let home = servers.home().to_owned();
    let address = servers.wait("the bare server", || {
        super::process::line_in(&home)?.trim().parse().ok()
    })?;
    Ok((vec![address], servers.pids()))
}

fn wait_ready(
    servers: &mut Servers,
    ground: &Ground,
    targets: &[SocketAddr],
) -> Result<(), Failure> {
    for target in targets {
        let node = Plain::new((*target).into());
        servers.wait("qiang", || {
            ground.runtime.block_on(node.get("/readyz")).ok()
        })?;
    }
    Ok(())
}
