//! The server setups that are compared (the contenders), and how one measurement is taken.
//!
//! Invariant: every measurement uses a freshly started server with an empty data directory. No
//! state carries over, and only one contender runs at a time.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::runtime::Runtime;

use super::disk::{self, DiskLatency};
use super::node::{redis_of_demo, start_four, start_one};
use super::process::{Servers, first_output_line, interrupted};
use super::redis::{self, PeerProgram, RedisSettings, WAIT_REPLICAS};
use super::redis_data::SetupConnection;
use super::security::{Protection, ServerSecrets};
use crate::audit::{ClientView, Differences};
use crate::client::{AdminClient, Credentials, Endpoint, HttpCodec, ScriptCodec, TargetAddress};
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
    /// qiang on one node, called with its own Redis commands.
    OneNodeViaCommands,
    /// qiang on four nodes. The first is called through the published Redis script.
    FourNodesViaScript,
    /// Redis or Valkey with a Lua script.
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
    secrets: ServerSecrets,
    /// qiang's nodes, for the setup and the audit. Empty for other contenders.
    nodes: Vec<AdminClient>,
    /// The addresses that get the load.
    targets: Vec<TargetAddress>,
    /// The plaintext Redis address at which scripts are loaded, if the load calls scripts.
    scripts_at: Option<SocketAddr>,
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

/// The load of a measurement, the generator's CPU time in seconds, and the servers' usage.
type MeasuredLoad = (DriveResult, f64, Option<ServerUsage>);

impl Contender {
    /// The program, if the contender is Redis or Valkey.
    pub fn peer(self) -> Option<PeerProgram> {
        match self {
            Contender::Redis(settings) => Some(settings.program),
            _ => None,
        }
    }

    /// Whether the contender is qiang.
    pub fn is_qiang(self) -> bool {
        !matches!(self, Contender::Redis(_) | Contender::Bare)
    }

    /// Starts the contender's servers. `qiang` is the binary to use if the contender is qiang.
    ///
    /// # Errors
    /// A server failed to start.
    pub fn start(
        self,
        env: &BenchEnv,
        qiang: &Path,
        protection: Protection,
    ) -> Result<RunningContender, LoadTestError> {
        let mut servers = Servers::new(&env.directory, Arc::clone(&env.stop))?;
        let secrets = ServerSecrets::create(protection, servers.dir())?;
        let redis_at = |address: SocketAddr| {
            let target = TargetAddress::from(address).for_redis();
            vec![target.with_tls(secrets.tls.is_some())]
        };
        let (mut nodes, mut scripts_at, mut demo_pids) = (Vec::new(), None, None);
        let targets = match self {
            Contender::OneNode | Contender::OneNodeViaScript | Contender::OneNodeViaCommands => {
                let (node, redis) = start_one(&mut servers, env, qiang, &secrets)?;
                nodes.push(node);
                scripts_at = (self == Contender::OneNodeViaScript).then_some(redis);
                match self {
                    Contender::OneNode => vec![nodes[0].address().clone()],
                    _ => redis_at(redis),
                }
            }
            Contender::FourNodes { .. } | Contender::FourNodesViaScript => {
                let (addresses, pids) = start_four(&mut servers, env, qiang, None, &[])?;
                let node =
                    |at: &SocketAddr| AdminClient::new((*at).into(), &Credentials::default());
                nodes.extend(addresses.iter().map(node));
                demo_pids = Some(pids);
                if let Contender::FourNodes { target_count } = self {
                    addresses
                        .into_iter()
                        .take(target_count)
                        .map(Into::into)
                        .collect()
                } else {
                    redis_at(*scripts_at.insert(redis_of_demo(&servers)?))
                }
            }
            Contender::Redis(settings) => {
                let ports = redis::start(&mut servers, settings, &secrets)?;
                scripts_at = Some(ports.setup);
                redis_at(ports.load)
            }
            Contender::Bare => vec![start_bare(&mut servers)?.into()],
        };
        Ok(RunningContender {
            pids: demo_pids.unwrap_or_else(|| servers.pids()),
            servers,
            contender: self,
            secrets,
            nodes,
            targets,
            scripts_at,
        })
    }
}

impl RunningContender {
    /// Sends the load that `plan` describes to this contender, instead of to the plan's own
    /// targets. The run is then audited, unless the contender is the bare server.
    ///
    /// # Errors
    /// The run failed, or the audit found a difference.
    pub fn sample(&self, env: &BenchEnv, plan: &LoadPlan) -> Result<Sample, LoadTestError> {
        let credentials = self
            .secrets
            .credentials(self.secrets.client_token.as_deref())?;
        let targets = self
            .targets
            .iter()
            .map(|target| Endpoint::new(target, &credentials));
        let plan = &LoadPlan {
            targets: targets.collect::<Result<_, _>>()?,
            ..plan.clone()
        };
        let disk = disk::probe(self.servers.dir())?;
        let (load, client_cpu_seconds, server) = match self.contender {
            Contender::Redis(settings) => self.drive_peer(settings, plan)?,
            Contender::Bare => {
                let (run, host) = (RunId::now(), self.targets[0].as_str());
                let codec = |_: &Endpoint| {
                    HttpCodec::new(run, Arc::clone(&plan.workload), host).without_order_id_check()
                };
                let mut progress = RunProgress::hidden(plan.limit);
                measure(Some(self.monitored()), || {
                    drive(plan, &codec, &mut progress)
                })?
            }
            _ => self.drive_qiang(env, plan)?,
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

    /// Runs `commands` on a new connection to the port at which scripts are loaded.
    fn with_setup<T>(
        &self,
        commands: impl FnOnce(&mut SetupConnection) -> std::io::Result<T>,
    ) -> Result<T, LoadTestError> {
        let address = self.scripts_at.expect("the contender runs scripts");
        let setup = SetupConnection::connect(address, self.secrets.client_token.as_deref());
        let result = setup.and_then(|mut setup| commands(&mut setup));
        result.map_err(|error| {
            LoadTestError::Server(format!(
                "a command to the Redis port {address} failed: {error}"
            ))
        })
    }

    fn drive_peer(
        &self,
        settings: RedisSettings,
        plan: &LoadPlan,
    ) -> Result<MeasuredLoad, LoadTestError> {
        let (run, script, workload) = (RunId::now(), settings.script, &plan.workload);
        let scripts = self.with_setup(|setup| setup.prepare(script, run, workload))?;
        let replicas = (settings.replicas > 0).then_some(WAIT_REPLICAS);
        let codec = |_: &Endpoint| {
            ScriptCodec::new(run, Arc::clone(workload), &scripts, replicas, plan.pipeline)
        };
        let mut progress = RunProgress::hidden(plan.limit);
        let measured = measure(Some(self.monitored()), || {
            drive(plan, &codec, &mut progress)
        })?;
        let client = ClientView {
            run: &run,
            workload,
            ledger: &measured.0.ledger,
        };
        require_clean(&self.with_setup(|setup| setup.audit(script, client))?)?;
        Ok(measured)
    }

    fn drive_qiang(&self, env: &BenchEnv, plan: &LoadPlan) -> Result<MeasuredLoad, LoadTestError> {
        let mut progress = RunProgress::hidden(plan.limit);
        let (runtime, monitored) = (&env.runtime, Some(self.monitored()));
        let result = if self.scripts_at.is_some() {
            let scripts = self.with_setup(SetupConnection::load_published)?;
            run_with(runtime, &self.nodes, plan, monitored, |run| {
                let codec = |_: &Endpoint| {
                    ScriptCodec::new(
                        run,
                        Arc::clone(&plan.workload),
                        &scripts,
                        None,
                        plan.pipeline,
                    )
                };
                drive(plan, &codec, &mut progress)
            })?
        } else {
            run(runtime, &self.nodes, plan, monitored, &mut progress)?
        };
        require_clean(&result.findings.differences)?;
        Ok((result.load, result.client_cpu_seconds, result.server))
    }

    /// Reads a metric from qiang's first node.
    ///
    /// # Errors
    /// The request failed, or the node has no such metric.
    pub fn metric(&self, env: &BenchEnv, name: &str) -> Result<f64, LoadTestError> {
        let node = &self.nodes[0];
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

fn require_clean(differences: &Differences) -> Result<(), LoadTestError> {
    match differences.count() {
        0 => Ok(()),
        _ => Err(LoadTestError::Audit(differences.to_string())),
    }
}

fn start_bare(servers: &mut Servers) -> Result<SocketAddr, LoadTestError> {
    let own = std::env::current_exe().map_err(|error| {
        LoadTestError::Server(format!("cannot find the path of qiang-load: {error}"))
    })?;
    servers.start(Command::new(own).arg("answer"))?;
    let dir = servers.dir().to_owned();
    servers.wait("the bare server", || {
        first_output_line(&dir)?.trim().parse().ok()
    })
}
