//! The systems under test: how each is set up, and how its clients behave.
//!
//! Invariant: a client returns either a definite response or an error. After an error, the outcome
//! of the request is unknown.

mod https;
mod qiang;
mod resp;
mod valkey;
mod valkey_client;

use std::fmt::Display;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use clap::{Args, ValueEnum};
use qiang_tests::Host;

use crate::history::{Action, Order, Outcome};
use crate::machines::Machines;
use qiang::Qiang;
pub use valkey::Valkey;
use valkey_client::Acknowledge;

/// Valkey's Sentinel client specification advises "a few hundreds of milliseconds".
pub const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);

/// A client gives up on a silent server soon after Sentinel does.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_millis(1_300);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Kind {
    /// One node in each of three zones
    Qiang,
    /// The default layout: two nodes in each of two zones. Sales stop while a zone is cut off
    QiangFourNodes,
    /// Lua scripts, asynchronous replicas and a Sentinel in each of three zones
    Valkey,
    /// The same, but a write is acknowledged only when a majority has synced it
    ValkeyMajority,
    /// As valkey-majority, but the client also asks the Sentinels whether a failover has begun
    ValkeyHardened,
    /// A write is acknowledged only when all servers have synced it. Sales stop while one is down
    ValkeyAllReplicas,
}

/// The options that change a system.
#[derive(Debug, Args)]
pub struct SetUp {
    /// The qiang binary. The default is the development binary
    #[arg(long, env = "QIANG_BINARY", value_name = "FILE", hide_env_values = true)]
    pub qiang: PathBuf,
    /// A further line for each valkey.conf, such as 'min-replicas-to-write 1'. It may be repeated
    #[arg(long = "valkey-setting", value_name = "LINE")]
    pub valkey_settings: Vec<String>,
}

impl Kind {
    pub fn name(self) -> String {
        let value = self.to_possible_value().expect("no kind is hidden");
        value.get_name().to_owned()
    }

    pub fn is_qiang(self) -> bool {
        matches!(self, Self::Qiang | Self::QiangFourNodes)
    }

    /// The zone of each host.
    pub fn zones(self) -> &'static [&'static str] {
        match self {
            Self::Qiang => &["a", "b", "witness"],
            Self::QiangFourNodes => &["a", "a", "b", "b"],
            Self::Valkey
            | Self::ValkeyMajority
            | Self::ValkeyHardened
            | Self::ValkeyAllReplicas => &["a", "b", "c"],
        }
    }

    /// Writes the settings, and adds the processes to `machines`.
    pub fn set_up(
        self,
        set_up: &SetUp,
        machines: &mut Machines,
    ) -> Result<Box<dyn System>, String> {
        let acknowledge = match self {
            Self::Qiang | Self::QiangFourNodes => {
                return Ok(Box::new(Qiang::set_up(&set_up.qiang, machines)?));
            }
            Self::Valkey => Acknowledge::AtOnce,
            Self::ValkeyMajority => Acknowledge::AfterMajority,
            Self::ValkeyHardened => Acknowledge::AfterMajorityAndSentinels,
            Self::ValkeyAllReplicas => Acknowledge::AfterAllReplicas,
        };
        let valkey = Valkey::set_up(machines, acknowledge, &set_up.valkey_settings)?;
        Ok(Box::new(valkey))
    }
}

/// An operator's view of a running system. The judge uses none of it.
pub trait System: Sync {
    /// The version, the settings and the behaviour of the clients.
    fn settings(&self) -> String;
    /// Succeeds if every server has its role and its data, so that any of them may fail.
    fn check_health(&self) -> io::Result<()>;
    /// The host of the leader, as far as `host` knows.
    fn leader(&self, host: usize) -> io::Result<usize>;
    /// A client that runs on `host`.
    fn client(&self, host: usize) -> Box<dyn Client>;
}

/// Each method makes one attempt.
pub trait Client: Send {
    fn create_promotion(&mut self, promotion: &str, stock: u64) -> io::Result<()>;
    fn send(&mut self, promotion: &str, order: &Order, action: Action) -> io::Result<Response>;
    fn remaining(&mut self, promotion: &str) -> io::Result<i64>;
}

/// A definite response. [`crate::history::Call`] describes the fields.
pub struct Response {
    pub outcome: Outcome,
    pub remaining: Option<u64>,
}

fn connect(from: &Host, target: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let stream = from.connect_within(target, CONNECT_TIMEOUT)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(timeout))?;
    Ok(stream)
}

/// An error with this description, unless `condition` holds.
fn require(condition: bool, description: impl Display) -> io::Result<()> {
    if condition { Ok(()) } else { Err(io::Error::other(description.to_string())) }
}

/// Runs a program, and returns what it prints.
fn output_of(command: &mut Command) -> Result<String, String> {
    let output = command.output();
    let output = output.map_err(|error| format!("cannot run {command:?}: {error}"))?;
    if !output.status.success() {
        let why = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{command:?} failed: {why}"));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Indents a settings file for the report, without its comments and empty lines.
fn quoted(settings: &str) -> String {
    let lines = settings.lines();
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let lines: Vec<String> = lines.map(|line| format!("    {line}")).collect();
    lines.join("\n")
}
