//! A running contender: its preload, and the load and audit of one measurement.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustix::process::Signal;

use super::callgrind::InstructionCounter;
use super::contender::{BenchEnv, Contender};
use super::disk::{self, DiskLatency};
use super::postgres::Postgres;
use super::process::{Servers, interrupted};
use super::redis::{Persistence, RedisSettings, WAIT_REPLICAS};
use super::redis_data::SetupConnection;
use super::security::ServerSecrets;
use super::tigerbeetle::TigerBeetle;
use crate::audit::ClientView;
use crate::client::{AdminClient, Endpoint, ScriptCodec, TargetAddress};
use crate::drive::{DriveResult, LoadPlan, ProgressObserver, RunLimit, drive};
use crate::error::LoadTestError;
use crate::ids::RunId;
use crate::preload::{self, preload_qiang};
use crate::progress::RunProgress;
use crate::run::{MeasuredLoad, MonitoredServers, ServerUsage, measure, run, run_with};
use crate::sale;
use crate::workload::WorkloadKind;

/// A running contender.
pub struct RunningContender {
    pub(super) servers: Servers,
    pub(super) contender: Contender,
    pub(super) secrets: ServerSecrets,
    /// qiang's nodes, for the setup and the audit. Empty for other contenders.
    pub(super) nodes: Vec<AdminClient>,
    /// The addresses that get the load.
    pub(super) targets: Vec<TargetAddress>,
    /// The replicas of a Redis master. They get only the reads of a rush.
    pub(super) replicas: Vec<TargetAddress>,
    /// The plaintext Redis address at which scripts are loaded, if the load calls scripts.
    pub(super) scripts_at: Option<SocketAddr>,
    /// The database, if the contender is one.
    pub(super) postgres: Option<Postgres>,
    /// The cluster, if the contender is TigerBeetle.
    pub(super) tigerbeetle: Option<TigerBeetle>,
    /// The server processes whose resource usage is measured.
    pub(super) pids: Vec<u32>,
}

/// One measurement.
#[derive(Debug)]
pub struct Sample {
    /// The load that was sent.
    pub plan: LoadPlan,
    /// The ledger and the measurements.
    pub load: DriveResult,
    /// The servers' resource usage.
    pub server: Option<ServerUsage>,
    /// The generator's CPU time, in seconds.
    pub client_cpu_seconds: f64,
    /// The disk's sync latency just before the measurement.
    pub disk: DiskLatency,
}

impl RunningContender {
    /// Stores `orders` orders. `plan` is the load that follows.
    ///
    /// # Errors
    /// An order was not granted, or the audit found a difference.
    pub fn preload(
        &self,
        env: &BenchEnv,
        plan: &LoadPlan,
        orders: u64,
    ) -> Result<(), LoadTestError> {
        match (self.contender, self.postgres) {
            _ if let Some(cluster) = &self.tigerbeetle => cluster.preload(plan, orders),
            (_, Some(postgres)) => postgres.preload(orders),
            (Contender::Redis(_), _) => {
                let sample = self.sample(env, &preload::plan_of_grabs(plan, orders))?;
                preload::check(&sample.load, orders)
            }
            _ => {
                let mut progress = RunProgress::hidden(RunLimit::Orders(orders));
                let plan = self.aim(plan)?;
                preload_qiang(&env.runtime, &self.nodes, &plan, orders, &mut progress)
            }
        }
    }

    /// Stops the server until [`Self::resume`], so that its background work cannot disturb another
    /// contender. A contender of several processes is ended instead, because they would suspect
    /// each other after the pause.
    pub fn pause(self) -> Option<Self> {
        let is_one_process = self.pids.len() == 1 && self.postgres.is_none();
        if !is_one_process {
            return None;
        }

        self.servers.signal(Signal::STOP);
        Some(self)
    }

    /// Continues a paused server, and waits until it is ready.
    ///
    /// # Errors
    /// The server does not become ready.
    pub fn resume(mut self, env: &BenchEnv) -> Result<Self, LoadTestError> {
        self.servers.signal(Signal::CONT);
        let is_ready = || env.runtime.block_on(sale::check_ready(&self.nodes)).ok();
        self.servers.wait("the paused server", is_ready)?;
        Ok(self)
    }

    /// Sends the load that `plan` describes to this contender, instead of to the plan's own
    /// targets. The run is then audited.
    ///
    /// # Errors
    /// The run failed, or the audit found a difference.
    pub fn sample(&self, env: &BenchEnv, plan: &LoadPlan) -> Result<Sample, LoadTestError> {
        self.observed_sample(env, plan, &mut RunProgress::hidden(plan.limit))
    }

    /// Like [`Self::sample`], for a node in callgrind. Also returns its instructions.
    ///
    /// # Errors
    /// As [`Self::sample`], or callgrind failed.
    pub fn count_instructions(
        &self,
        env: &BenchEnv,
        plan: &LoadPlan,
    ) -> Result<(Sample, f64), LoadTestError> {
        let directory = self.servers.dir();
        let mut counter =
            InstructionCounter::new(self.pids[self.contender.measured_node()], directory);
        let sample = self.observed_sample(env, plan, &mut counter)?;
        Ok((sample, counter.result?))
    }

    /// The plan with this contender's targets.
    fn aim(&self, plan: &LoadPlan) -> Result<LoadPlan, LoadTestError> {
        let credentials = self.secrets.credentials(self.secrets.client_token.as_deref())?;

        let mut targets = self.targets.clone();
        if plan.workload.name == WorkloadKind::Rush {
            targets.extend_from_slice(&self.replicas);
        }
        let targets = targets
            .iter()
            .map(|target| Endpoint::new(target, &credentials))
            .collect::<Result<_, _>>()?;
        Ok(LoadPlan { targets, ..plan.clone() })
    }

    /// `progress` observes only a load on qiang, Redis or Valkey.
    pub(super) fn observed_sample(
        &self,
        env: &BenchEnv,
        plan: &LoadPlan,
        progress: &mut impl ProgressObserver,
    ) -> Result<Sample, LoadTestError> {
        let plan = &self.aim(plan)?;
        let disk = disk::probe(self.servers.dir())?;

        let (load, client_cpu_seconds, server) = match (self.contender, self.postgres) {
            (_, Some(postgres)) => postgres.drive(plan, self.monitored())?,
            _ if let Some(cluster) = &self.tigerbeetle => cluster.drive(plan, self.monitored())?,
            (Contender::Redis(settings), _) => self.drive_peer(settings, plan, progress)?,
            _ => self.drive_qiang(env, plan, progress)?,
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

        Ok(Sample { plan: plan.clone(), load, server, client_cpu_seconds, disk })
    }

    fn monitored(&self) -> MonitoredServers<'_> {
        MonitoredServers { pids: &self.pids, data: self.servers.dir() }
    }

    /// Runs `commands` on a new connection to the port at which scripts are loaded.
    fn with_setup<T>(
        &self,
        commands: impl FnOnce(&mut SetupConnection) -> std::io::Result<T>,
    ) -> Result<T, LoadTestError> {
        self.with_setup_at(self.scripts_at.expect("the contender runs scripts"), commands)
    }

    /// Runs `commands` on a new connection to a plaintext Redis port.
    fn with_setup_at<T>(
        &self,
        address: SocketAddr,
        commands: impl FnOnce(&mut SetupConnection) -> std::io::Result<T>,
    ) -> Result<T, LoadTestError> {
        SetupConnection::connect(address, self.secrets.client_token.as_deref())
            .and_then(|mut setup| commands(&mut setup))
            .map_err(|error| {
                LoadTestError::Server(format!(
                    "a command to the Redis port {address} failed: {error}"
                ))
            })
    }

    fn drive_peer(
        &self,
        settings: RedisSettings,
        plan: &LoadPlan,
        progress: &mut impl ProgressObserver,
    ) -> Result<MeasuredLoad, LoadTestError> {
        let run = RunId::now();
        let script = settings.script;
        let workload = &plan.workload;
        let scripts = self.with_setup(|setup| {
            let scripts = setup.prepare(script, run, workload)?;
            setup.wait_for_replicas(settings.replicas)?;
            Ok(scripts)
        })?;

        // `WAIT` is sent before the grab's result is known. In a rush it would slow down refusals,
        // which need no replica.
        let waits = settings.replicas > 0
            && settings.persistence == Persistence::Always
            && workload.name != WorkloadKind::Rush;
        let replicas = waits.then_some(WAIT_REPLICAS);
        let codec = |_: &Endpoint| {
            ScriptCodec::new(run, Arc::clone(workload), &scripts, replicas, plan.pipeline)
        };

        let measured = measure(Some(self.monitored()), || drive(plan, &codec, progress))?;

        let client = ClientView { run: &run, workload, ledger: &measured.0.ledger };
        self.with_setup(|setup| setup.audit(script, client))?.require_none()?;
        Ok(measured)
    }

    fn drive_qiang(
        &self,
        env: &BenchEnv,
        plan: &LoadPlan,
        progress: &mut impl ProgressObserver,
    ) -> Result<MeasuredLoad, LoadTestError> {
        let runtime = &env.runtime;
        let monitored = Some(self.monitored());
        let result = if self.scripts_at.is_some() {
            let scripts = self.with_setup(SetupConnection::load_published)?;
            run_with(runtime, &self.nodes, plan, monitored, |run| {
                let codec = |_: &Endpoint| {
                    ScriptCodec::new(run, Arc::clone(&plan.workload), &scripts, None, plan.pipeline)
                };
                drive(plan, &codec, progress)
            })?
        } else {
            run(runtime, &self.nodes, plan, monitored, progress)?
        };

        result.findings.differences.require_none()?;
        Ok((result.load, result.client_cpu_seconds, result.server))
    }

    /// Reads a metric from qiang's measured node.
    ///
    /// # Errors
    /// The request failed, or the node has no such metric.
    pub fn metric(&self, env: &BenchEnv, name: &str) -> Result<f64, LoadTestError> {
        let node = &self.nodes[self.contender.measured_node()];
        let body = env.runtime.block_on(node.get("/metrics"))?;
        let text = String::from_utf8_lossy(&body);

        text.lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
            .ok_or_else(|| {
                LoadTestError::Server(format!("{} has no metric {name}", node.address()))
            })
    }

    /// The replies of a Redis master and of its replicas to `INFO persistence`.
    ///
    /// # Errors
    /// A server did not reply.
    pub fn persistence_infos(&self) -> Result<Vec<String>, LoadTestError> {
        let info = |setup: &mut SetupConnection| setup.call(&[b"INFO", b"persistence"]);

        let mut infos = vec![self.with_setup(info)?];
        for replica in &self.replicas {
            infos.push(self.with_setup_at(replica.resolve()?, info)?);
        }
        Ok(infos)
    }

    /// The process of the first server, which gets the load. `None` if it is a node of qiang that
    /// is not the leader.
    pub fn leader_pid(&self, env: &BenchEnv) -> Option<u32> {
        if self.contender.is_qiang() {
            env.runtime.block_on(sale::leader(&self.nodes[..1]))?;
        }
        Some(self.pids[0])
    }

    /// The directory of each server's snapshots, for a contender with four servers.
    pub fn snapshot_directories(&self) -> Vec<PathBuf> {
        let directory = |index| match self.contender {
            Contender::Redis(_) => format!("redis-{index}/appendonlydir"),
            Contender::TwoSites => format!("node-{}/snapshots/0", index + 1),
            _ => format!("demo/node-{}/snapshots/0", index + 1),
        };
        (0..self.pids.len()).map(|index| self.servers.dir().join(directory(index))).collect()
    }
}
