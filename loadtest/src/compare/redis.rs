//! Starts Redis as a contender with the requested persistence, loads its script and creates its
//! promotions.
//!
//! Redis is configured for speed, but only as a production shop would configure it: RDB snapshots
//! are off, and other settings keep their defaults.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use super::process::{Servers, free_ports};
use crate::client::{RedisScript, RespCodec, command};
use crate::error::LoadTestError;
use crate::ids::RunId;
use crate::workload::Workload;

/// `q.lua`, the complete grab.
const FULL_SCRIPT: &str = include_str!("../../peers/redis/q.lua");

/// `q_min.lua`, the variant with the fewest calls.
const MINIMAL_SCRIPT: &str = include_str!("../../peers/redis/q_min.lua");

/// The published script that qiang recognizes. It takes the same arguments as `q.lua`.
const PUBLISHED_SCRIPT: &str = include_str!("../../../docs/redis/grab.lua");

/// The timeout of a setup command.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// What Redis persists before it replies to a grab.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Persistence {
    /// Nothing.
    Memory,
    /// `appendfsync always`.
    Always,
}

/// The configuration of a Redis contender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RedisSettings {
    /// The script that decides a grab.
    pub script: RedisScript,
    /// The persistence mode.
    pub persistence: Persistence,
    /// The number of replicas besides the master. If there are any, a grab waits for two of them.
    pub replicas: u16,
}

/// Replicas that must acknowledge a grab. With the master that is three of four, like qiang's
/// quorum.
pub const WAIT_REPLICAS: u64 = 2;

/// Whether `redis-server` is installed.
pub fn is_installed() -> bool {
    let version = Command::new("redis-server").arg("--version").output();
    version.is_ok_and(|output| output.status.success())
}

/// Starts Redis, waits until its replicas are online, and returns the master's address.
pub fn start(servers: &mut Servers, settings: RedisSettings) -> Result<SocketAddr, LoadTestError> {
    let first = free_ports(1 + settings.replicas);
    for number in 0..=settings.replicas {
        let mut command = Command::new("redis-server");
        let directory = servers.directory(&format!("redis-{number}"))?;
        let appendonly = match settings.persistence {
            Persistence::Memory => "no",
            Persistence::Always => "yes",
        };
        command
            .current_dir(directory)
            .args(["--bind", "127.0.0.1", "--save", ""])
            .args(["--port", &(first + number).to_string()])
            .args(["--appendonly", appendonly, "--appendfsync", "always"])
            // This only shortens the setup. The measurement starts after the replicas are online.
            .args(["--repl-diskless-sync-delay", "0"]);
        if number > 0 {
            command.args(["--replicaof", "127.0.0.1", &first.to_string()]);
        }
        servers.start(&mut command)?;
    }
    let address = SocketAddr::from(([127, 0, 0, 1], first));
    servers.wait("Redis", || {
        let output = SetupConnection::connect(address)
            .ok()?
            .call(&[b"INFO", b"replication"])
            .ok()?;
        let online = output.matches("state=online").count();
        (online == usize::from(settings.replicas)).then_some(())
    })?;
    Ok(address)
}

/// Loads the script and creates the run's promotions. Returns the script's SHA-1.
pub fn prepare(
    address: SocketAddr,
    script: RedisScript,
    run: RunId,
    workload: &Workload,
) -> Result<String, LoadTestError> {
    let prepared = SetupConnection::connect(address).and_then(|mut setup| {
        let text = match script {
            RedisScript::Full => FULL_SCRIPT,
            RedisScript::Minimal => MINIMAL_SCRIPT,
        };
        let quantity = workload.quantity.to_string();
        for promotion in 0..workload.promotions {
            let key = RespCodec::keys(&run, script, promotion).swap_remove(0);
            let units = quantity.as_bytes();
            setup.call(&[
                b"HSET",
                key.as_bytes(),
                b"o",
                units,
                b"b",
                units,
                b"c",
                b"0",
                b"w",
                b"0",
            ])?;
        }
        setup.call(&[b"SCRIPT", b"LOAD", text.as_bytes()])
    });
    prepared.map_err(|error| LoadTestError::Server(format!("Redis at {address}: {error}")))
}

/// Loads the published script into qiang and returns its SHA-1.
pub fn load_published(address: SocketAddr) -> Result<String, LoadTestError> {
    let load =
        |mut setup: SetupConnection| setup.call(&[b"SCRIPT", b"LOAD", PUBLISHED_SCRIPT.as_bytes()]);
    let loaded = SetupConnection::connect(address).and_then(load);
    loaded.map_err(|error| LoadTestError::Server(format!("qiang's Redis port {address}: {error}")))
}

/// A blocking connection for setup commands, without pipelining.
struct SetupConnection {
    stream: TcpStream,
    input: Vec<u8>,
}

impl SetupConnection {
    fn connect(address: SocketAddr) -> std::io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
        let input = Vec::new();
        Ok(Self { stream, input })
    }

    /// Sends a command and returns its reply, which must be a simple string, an integer or a bulk
    /// string.
    fn call(&mut self, parts: &[&[u8]]) -> std::io::Result<String> {
        self.stream.write_all(&command(parts))?;
        let line = self.line()?;
        match line.split_at_checked(1) {
            Some(("+" | ":", rest)) => Ok(rest.to_owned()),
            Some(("$", length)) => {
                let length: usize = length.parse().map_err(std::io::Error::other)?;
                let text = self.take(length)?;
                self.take(2)?;
                Ok(text)
            }
            _ => Err(std::io::Error::other(line)),
        }
    }

    fn line(&mut self) -> std::io::Result<String> {
        loop {
            if let Some(end) = memchr::memchr(b'\n', &self.input) {
                let line = self.take(end + 1)?;
                return Ok(line.trim_end().to_owned());
            }
            self.read()?;
        }
    }

    fn take(&mut self, length: usize) -> std::io::Result<String> {
        while self.input.len() < length {
            self.read()?;
        }
        let rest = self.input.split_off(length);
        let taken = std::mem::replace(&mut self.input, rest);
        String::from_utf8(taken).map_err(std::io::Error::other)
    }

    fn read(&mut self) -> std::io::Result<()> {
        let mut buffer = [0; 4096];
        match self.stream.read(&mut buffer)? {
            0 => Err(std::io::ErrorKind::UnexpectedEof.into()),
            bytes => {
                self.input.extend_from_slice(&buffer[..bytes]);
                Ok(())
            }
        }
    }
}
