//! Measures what a whole sale has left to do: the restart of a killed server, and the snapshot that
//! qiang has postponed.
//!
//! Invariant: the server restarts with the arguments and the environment that it had. Only a
//! second restart, which makes qiang's snapshot due, has another setting.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use serde::Serialize;

use super::contender::BenchEnv;
use super::process::kill;
use super::redis_data::SetupConnection;
use super::running::RunningContender;
use super::snapshots;
use super::whole_sale::{SNAPSHOT_WAIT, is_building_snapshot};
use crate::error::LoadTestError;
use crate::usage::{ProcessUsage, field};

/// The timeout of a restart or a snapshot. It is only for a server that is stuck.
const TIMEOUT: Duration = Duration::from_mins(10);

/// The figures of the first server after a sale, in seconds.
#[derive(Debug, Clone, Copy, Serialize)]
#[expect(clippy::struct_field_names, reason = "a name ends with its unit")]
pub struct RestartFigures {
    /// The time from its start until it has loaded its data and serves requests.
    pub restart_s: f64,
    /// Its CPU time until then.
    pub restart_cpu_s: f64,
    /// The CPU time of its next snapshot. NaN for Valkey, and if qiang built none.
    pub later_snapshot_cpu_s: f64,
}

/// Kills the first server and starts it again. The contender can take no further load.
pub fn measure(
    env: &BenchEnv,
    running: &mut RunningContender,
) -> Result<RestartFigures, LoadTestError> {
    let started = restart(running, &[])?;
    let is_ready = || match running.scripts_at {
        Some(address) => valkey_has_loaded(address),
        None => env.runtime.block_on(running.nodes[0].get("/readyz")).is_ok(),
    };
    running.servers.wait_up_to(TIMEOUT, "the restarted server", || is_ready().then_some(()))?;
    let restart_s = started.elapsed().as_secs_f64();
    let restart_cpu_s = cpu_seconds(running.pids[0]);

    let later_snapshot_cpu_s =
        if running.contender.is_qiang() { measure_snapshot(env, running)? } else { f64::NAN };
    Ok(RestartFigures { restart_s, restart_cpu_s, later_snapshot_cpu_s })
}

/// Restarts qiang's first node with a setting that makes a snapshot due. Returns the CPU seconds of
/// that snapshot, or NaN if the node builds none.
fn measure_snapshot(env: &BenchEnv, running: &mut RunningContender) -> Result<f64, LoadTestError> {
    let directory = &running.snapshot_directories()[..1];
    let old_files = snapshots::files_in(directory);
    let is_new = |file: &PathBuf| !old_files.contains(file) && snapshots::is_complete(file);

    let mut busy_at = restart(running, &[("QIANG_STORAGE__SNAPSHOT_ENTRIES", "1")])?;
    let pid = running.pids[0];
    let mut idle_cpu_s = 0.0;

    let poll = || {
        // Look for the thread first. Once it has ended, the file is complete.
        let is_building = is_building_snapshot(pid);
        if snapshots::files_in(directory).iter().any(is_new) {
            return Some(cpu_seconds(pid) - idle_cpu_s);
        }

        if !is_building {
            idle_cpu_s = cpu_seconds(pid);
        }
        if is_building || env.runtime.block_on(running.nodes[0].get("/readyz")).is_err() {
            busy_at = Instant::now();
        }
        (busy_at.elapsed() > SNAPSHOT_WAIT.quiet_period).then_some(f64::NAN)
    };
    running.servers.wait_up_to(TIMEOUT, "the restarted node", poll)
}

/// Kills the first server, and starts it with further environment variables. Returns when that was.
fn restart(
    running: &mut RunningContender,
    settings: &[(&str, &str)],
) -> Result<Instant, LoadTestError> {
    let pid = running.pids[0];
    let mut command = command_of(pid)?;
    command.envs(settings.iter().copied());

    kill(pid)?;
    let started = Instant::now();
    running.pids[0] = running.servers.start_in_place_of(pid, &mut command)?;
    Ok(started)
}

fn valkey_has_loaded(address: SocketAddr) -> bool {
    SetupConnection::connect(address, None)
        .and_then(|mut setup| setup.call(&[b"INFO", b"persistence"]))
        .is_ok_and(|info| field(&info, "loading:") == Some(0))
}

fn cpu_seconds(pid: u32) -> f64 {
    ProcessUsage::of(pid).map_or(f64::NAN, |usage| usage.cpu_seconds)
}

/// The command that has started a process. The nodes of a demo are not children of this one.
pub(super) fn command_of(pid: u32) -> Result<Command, LoadTestError> {
    read_command(pid).map_err(|error| {
        LoadTestError::Server(format!("cannot read a server's command line: {error}"))
    })
}

fn read_command(pid: u32) -> io::Result<Command> {
    let command_line = fs::read(format!("/proc/{pid}/cmdline"))?;
    let mut arguments = words(&command_line).map(OsStr::from_bytes);
    let mut command = Command::new(arguments.next().unwrap_or_default());
    command.current_dir(fs::read_link(format!("/proc/{pid}/cwd"))?);

    while let Some(argument) = arguments.next() {
        command.arg(argument);
        // A demo's node exits unless this flag names its parent.
        if argument == "--parent" {
            arguments.next();
            command.arg(std::process::id().to_string());
        }
    }

    for variable in words(&fs::read(format!("/proc/{pid}/environ"))?) {
        if let Some(at) = variable.iter().position(|byte| *byte == b'=') {
            command.env(OsStr::from_bytes(&variable[..at]), OsStr::from_bytes(&variable[at + 1..]));
        }
    }
    Ok(command)
}

/// Splits a list in which each word ends with a zero byte. A word may be empty.
fn words(list: &[u8]) -> impl Iterator<Item = &[u8]> {
    list.trim_suffix(b"\0").split(|byte| *byte == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_argument_is_kept() {
        let found: Vec<&[u8]> = words(b"valkey-server\0--save\0\0--port\0").collect();
        assert_eq!(found, [&b"valkey-server"[..], b"--save", b"", b"--port"]);
    }
}
