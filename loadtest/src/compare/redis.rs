//! Starts Redis or Valkey as a contender.
//!
//! They are configured for speed, but only as a production shop would configure them: RDB snapshots
//! are off, and every server gets the settings in [`TUNING`].

use std::net::SocketAddr;
use std::process::Command;

use super::peer::PeerProgram;
use super::process::{Servers, free_ports};
use super::redis_data::SetupConnection;
use super::security::ServerSecrets;
use super::sites::build_slow_sync;
use crate::client::RedisScript;
use crate::error::LoadTestError;

/// Replicas that must acknowledge a grab. With the master that is three of four, like qiang's
/// quorum.
pub const WAIT_REPLICAS: u64 = 2;

/// By default, a hash of up to 512 fields is a list that every command scans. A short measurement
/// over 1,000 promotions would spend most of its time in that state, and a real sale would not.
const TUNING: [&str; 2] = ["--hash-max-listpack-entries", "8"];

/// For purchases. The set of deadlines is tuned like the hashes. The log is first rewritten at the
/// smallest size at which qiang writes a snapshot, instead of at a quarter of it.
const HOLD_TUNING: [&str; 4] =
    ["--zset-max-listpack-entries", "8", "--auto-aof-rewrite-min-size", "256mb"];

/// What Redis persists before it replies to a grab.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Persistence {
    /// Nothing.
    Memory,
    /// Nothing, but it syncs its log once a second.
    EverySecond,
    /// `appendfsync always`.
    Always,
}

/// The configuration of a Redis or Valkey contender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RedisSettings {
    /// The server.
    pub program: PeerProgram,
    /// The script that decides a grab.
    pub script: RedisScript,
    /// The persistence mode.
    pub persistence: Persistence,
    /// The number of replicas besides the master. With [`Persistence::Always`], a grab waits for
    /// two of them, except in a rush.
    pub replicas: u16,
    /// Whether all replicas but the first are in a distant data centre.
    pub has_two_sites: bool,
    /// Whether the servers rewrite their log by themselves once it has grown.
    pub rewrites_log: bool,
}

/// The addresses of a master and its replicas.
#[derive(Debug, Clone)]
pub struct RedisPorts {
    /// The plaintext port, for the setup and the audit.
    pub setup: SocketAddr,
    /// The port for the load. It differs from `setup` only with TLS.
    pub load: SocketAddr,
    /// The replicas' ports.
    pub replicas: Vec<SocketAddr>,
}

/// Starts the servers and waits until the replicas are online. With TLS, they use it too.
pub fn start(
    servers: &mut Servers,
    settings: RedisSettings,
    secrets: &ServerSecrets,
) -> Result<RedisPorts, LoadTestError> {
    let first = free_ports(2 + settings.replicas);
    let tls_port = first + 1 + settings.replicas;
    let load_port = if secrets.tls.is_some() { tls_port } else { first };
    let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let slow_sync =
        if settings.has_two_sites { Some(build_slow_sync(servers.dir())?) } else { None };

    for number in 0..=settings.replicas {
        let mut command = settings.program.command();
        let directory = servers.directory(&format!("redis-{number}"))?;
        let (appendonly, appendfsync) = match settings.persistence {
            Persistence::Memory => ("no", "no"),
            Persistence::EverySecond => ("yes", "everysec"),
            Persistence::Always => ("yes", "always"),
        };

        command
            .current_dir(directory)
            .args(["--bind", "127.0.0.1", "--save", ""])
            .args(["--port", &(first + number).to_string()])
            .args(["--appendonly", appendonly, "--appendfsync", appendfsync])
            .args(TUNING)
            // A title would overwrite the command line, from which a server is restarted.
            .args(["--set-proc-title", "no"])
            // This only shortens the setup. The measurement starts after the replicas are online.
            .args(["--repl-diskless-sync-delay", "0"]);

        command.envs(slow_sync.iter().map(|library| ("LD_PRELOAD", library)));
        if settings.script.has_deadlines() {
            command.args(HOLD_TUNING);
        }
        if !settings.rewrites_log {
            command.args(["--auto-aof-rewrite-percentage", "0"]);
        }
        protect(&mut command, secrets)?;

        if number > 1 && settings.has_two_sites {
            let master = servers.long_link_to(address(load_port))?;
            command.args(["--replicaof", "127.0.0.1", &master.port().to_string()]);
        } else if number > 0 {
            command.args(["--replicaof", "127.0.0.1", &load_port.to_string()]);
        } else if secrets.tls.is_some() {
            command.args(["--tls-port", &tls_port.to_string()]);
        }

        servers.start(&mut command)?;
    }

    servers.wait(&format!("{:?}", settings.program), || {
        let output = SetupConnection::connect(address(first), secrets.client_token.as_deref())
            .ok()?
            .call(&[b"INFO", b"replication"])
            .ok()?;
        let online = output.matches("state=online").count();
        (online == usize::from(settings.replicas)).then_some(())
    })?;

    Ok(RedisPorts {
        setup: address(first),
        replicas: (first + 1..tls_port).map(address).collect(),
        load: address(load_port),
    })
}

fn protect(command: &mut Command, secrets: &ServerSecrets) -> Result<(), LoadTestError> {
    if let Some(tls) = &secrets.tls {
        command.args(["--tls-replication", "yes", "--tls-auth-clients", "no"]);
        for (flag, file) in [
            ("--tls-cert-file", &tls.certificate),
            ("--tls-key-file", &tls.key),
            ("--tls-ca-cert-file", &tls.authority),
        ] {
            // The server runs in a directory of its own.
            let file = std::path::absolute(file).map_err(|error| {
                LoadTestError::Server(format!("cannot locate {}: {error}", file.display()))
            })?;
            command.arg(flag).arg(file);
        }
    }

    if let Some(token) = &secrets.client_token {
        command.args(["--requirepass", token, "--masterauth", token]);
    }
    Ok(())
}
