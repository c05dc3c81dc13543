//! The server setups that are compared (the contenders), and how each is started.
//!
//! Invariant: a contender starts with an empty data directory, and only one runs at a time.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tokio::runtime::Runtime;

use super::node::{redis_of_demo, start_demo, start_in_two_sites, start_one, start_two};
use super::peer::PeerProgram;
use super::postgres::{Postgres, SqlDesign};
use super::process::Servers;
use super::redis::RedisSettings;
use super::running::RunningContender;
use super::security::{Protection, ServerSecrets};
use super::tigerbeetle::TigerBeetleSetup;
use super::{callgrind, redis};
use crate::client::{AdminClient, Credentials, TargetAddress};
use crate::error::LoadTestError;

/// A server setup to measure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contender {
    /// qiang on one node.
    OneNode,
    /// qiang on one node, in Valgrind's callgrind.
    OneNodeInCallgrind,
    /// qiang on two voters, so that every entry waits for the follower.
    TwoNodes {
        /// The node whose work is counted.
        measured: Role,
        /// Whether that node runs in Valgrind's callgrind.
        is_in_callgrind: bool,
    },
    /// qiang on three nodes. The leader gets all connections.
    ThreeNodes,
    /// qiang on four nodes.
    FourNodes {
        /// How many of the nodes get connections. The first node is the leader at startup.
        target_count: usize,
    },
    /// qiang on four nodes in two distant data centres. The leader gets all connections.
    TwoSites,
    /// qiang on four nodes. The first is called through the published Redis script.
    FourNodesViaScript,
    /// Redis or Valkey with a Lua script.
    Redis(RedisSettings),
    /// PostgreSQL.
    Postgres(SqlDesign),
    /// TigerBeetle on three replicas.
    TigerBeetle {
        /// The number of client sessions that the callers share.
        sessions: usize,
    },
}

/// One of [`Contender::TwoNodes`]. Its value is its position among the nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Leader,
    Follower,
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
    /// TigerBeetle, if the user has named it.
    pub tigerbeetle: Option<TigerBeetleSetup>,
}

impl Contender {
    /// The program, if the contender is Redis, Valkey or PostgreSQL.
    pub fn peer(self) -> Option<PeerProgram> {
        match self {
            Contender::Redis(settings) => Some(settings.program),
            Contender::Postgres(_) => Some(PeerProgram::Postgres),
            _ => None,
        }
    }

    /// Whether the contender is TigerBeetle.
    pub fn is_tigerbeetle(self) -> bool {
        matches!(self, Contender::TigerBeetle { .. })
    }

    /// Whether the contender is another system that sells.
    pub fn is_peer(self) -> bool {
        self.peer().is_some() || self.is_tigerbeetle()
    }

    /// Whether the contender is qiang.
    pub fn is_qiang(self) -> bool {
        !self.is_peer()
    }

    /// The position of the node whose instructions and metrics are read.
    pub(super) fn measured_node(self) -> usize {
        match self {
            Contender::TwoNodes { measured, .. } => measured as usize,
            _ => 0,
        }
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

        let mut nodes = Vec::new();
        let mut scripts_at = None;
        let mut demo_pids = None;
        let mut postgres = None;
        let mut tigerbeetle = None;
        let mut replicas = Vec::new();
        let targets = match self {
            Contender::OneNodeInCallgrind => {
                let command = callgrind::command(qiang, servers.dir());
                nodes.push(start_one(&mut servers, env, qiang, command, &secrets)?);
                vec![nodes[0].address().clone()]
            }

            Contender::OneNode => {
                nodes.push(start_one(&mut servers, env, qiang, Command::new(qiang), &secrets)?);
                vec![nodes[0].address().clone()]
            }

            Contender::ThreeNodes | Contender::FourNodes { .. } | Contender::FourNodesViaScript => {
                let count = if self == Contender::ThreeNodes { 3 } else { 4 };
                let (addresses, pids) = start_demo(&mut servers, env, qiang, count, None, &[])?;
                nodes.extend(
                    addresses.iter().map(|address| {
                        AdminClient::new((*address).into(), &Credentials::default())
                    }),
                );
                demo_pids = Some(pids);

                let http = addresses.into_iter().map(Into::into);
                match self {
                    Contender::ThreeNodes => http.take(1).collect(),
                    Contender::FourNodes { target_count } => http.take(target_count).collect(),
                    _ => {
                        let redis = redis_of_demo(&servers)?;
                        scripts_at = Some(redis);
                        redis_at(redis)
                    }
                }
            }

            Contender::TwoNodes { measured, is_in_callgrind } => {
                let in_callgrind = is_in_callgrind.then_some(measured as usize);
                nodes = start_two(&mut servers, env, qiang, in_callgrind, &secrets)?;
                vec![nodes[0].address().clone()]
            }

            Contender::TwoSites => {
                nodes = start_in_two_sites(&mut servers, env, qiang, &secrets)?;
                vec![nodes[0].address().clone()]
            }

            Contender::Redis(settings) => {
                let ports = redis::start(&mut servers, settings, &secrets)?;
                scripts_at = Some(ports.setup);
                replicas.extend(ports.replicas.into_iter().flat_map(redis_at));
                redis_at(ports.load)
            }

            Contender::Postgres(design) => {
                let server = postgres.insert(Postgres::start(&mut servers, design)?);
                vec![server.address.into()]
            }

            Contender::TigerBeetle { sessions } => {
                let setup =
                    env.tigerbeetle.as_ref().expect("without TigerBeetle, its rows are skipped");
                tigerbeetle = Some(setup.start(&mut servers, env, sessions)?);
                Vec::new()
            }
        };

        Ok(RunningContender {
            pids: demo_pids.unwrap_or_else(|| servers.pids()),
            servers,
            contender: self,
            secrets,
            nodes,
            targets,
            replicas,
            scripts_at,
            postgres,
            tigerbeetle,
        })
    }
}
