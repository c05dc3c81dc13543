//! Counts a server's instructions with Valgrind's callgrind. The count depends far less on the
//! machine's other work than a rate does, so it shows gains and losses of a few percent.
//!
//! Invariant: the count covers all threads in user space, from the first request to the last. It
//! excludes the setup, the TLS handshakes, the audit, and an idle server's work in the same time.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::process::output_of;
use crate::drive::ProgressObserver;
use crate::error::LoadTestError;
use crate::record::TimeSeries;

/// The notice if Valgrind is not installed.
pub const HOW_TO_INSTALL: &str = "Valgrind is not installed, so no instructions are counted. To count them: apt-get install valgrind";

/// How long the server gets to finish its background work, and how long it is then observed idle.
/// A node's timeline reads the log twice a second.
const IDLE_TIME: Duration = Duration::from_secs(2);

/// The settings of every node in a cluster that is counted.
pub const SETTINGS: [(&str, &str); 2] = [
    // Raft's timers are most of an idle node's work, and a busy node skips some of them.
    // Subtracting the idle work would then remove too much. A long election timeout makes them
    // rare.
    ("QIANG_PEER__ELECTION_TIMEOUT_MS", "5000"),
    // A request that times out would be sent, and counted, again.
    ("QIANG_HTTP__REQUEST_TIMEOUT_MS", "30000"),
];

/// Whether Valgrind is installed.
pub fn is_installed() -> bool {
    output_of(Command::new("valgrind").arg("--version")).is_ok()
}

/// A command that runs `program` in callgrind, with its files in `directory`. Nothing is counted
/// until an [`InstructionCounter`] starts.
pub fn command(program: &Path, directory: &Path) -> Command {
    let mut command = Command::new("valgrind");
    command
        .envs(SETTINGS)
        .args(["--tool=callgrind", "--quiet", "--instr-atstart=no"])
        .arg(option("--callgrind-out-file=", directory, "callgrind"))
        .arg(option("--vgdb-prefix=", directory, "vgdb"))
        .arg(program);
    command
}

/// The profile of the load, for `callgrind_annotate`.
pub fn profile_in(directory: &Path) -> PathBuf {
    directory.join("callgrind.1")
}

fn option(name: &str, directory: &Path, file: &str) -> OsString {
    let mut option = OsString::from(name);
    option.push(directory.join(file));
    option
}

/// Counts the instructions of one load. It can be used once for each server.
#[derive(Debug)]
pub struct InstructionCounter<'a> {
    pid: u32,
    directory: &'a Path,
    idle_time: Duration,
    started_at: Instant,
    /// The count, once the load has ended.
    pub result: Result<f64, LoadTestError>,
}

impl<'a> InstructionCounter<'a> {
    /// A counter for the process `pid`, which [`command`] has started with `directory`.
    pub fn new(pid: u32, directory: &'a Path) -> Self {
        Self {
            pid,
            directory,
            idle_time: IDLE_TIME,
            started_at: Instant::now(),
            result: Ok(f64::NAN),
        }
    }

    /// Gives the server time to finish its background work.
    pub fn wait_until_idle(&self) {
        sleep(self.idle_time);
    }

    fn send(&self, words: &[&str]) -> Result<(), LoadTestError> {
        let mut command = Command::new("vgdb");
        command
            .arg(option("--vgdb-prefix=", self.directory, "vgdb"))
            .arg(format!("--pid={}", self.pid))
            .args(["--wait=60", "--cmd-time-out=60"])
            .args(words);
        output_of(&mut command).map(drop)
    }

    /// Waits, and then writes dump number `number`. Returns the instructions and the time since the
    /// last dump.
    fn dump(&mut self, number: u8) -> Result<(f64, Duration), LoadTestError> {
        self.wait_until_idle();
        let took = self.started_at.elapsed();
        self.send(&["dump"])?;
        self.started_at = Instant::now();

        let path = self.directory.join(format!("callgrind.{number}"));
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let total = text
            .lines()
            .find_map(|line| line.strip_prefix("totals: "))
            .and_then(|total| total.parse().ok())
            .ok_or_else(|| {
                LoadTestError::Server(format!("callgrind wrote no total to {}", path.display()))
            })?;
        Ok((total, took))
    }

    fn count(&mut self) -> Result<f64, LoadTestError> {
        let (with_load, load_time) = self.dump(1)?;
        let (idle, idle_time) = self.dump(2)?;
        self.send(&["instrumentation", "off"])?;

        Ok(with_load - idle * load_time.div_duration_f64(idle_time))
    }
}

impl ProgressObserver for InstructionCounter<'_> {
    fn on_connected(&mut self) {
        self.result = self.send(&["instrumentation", "on"]).map(|()| f64::NAN);
        self.started_at = Instant::now();
    }

    fn on_start(&mut self, _: Instant) {}

    fn on_seconds(&mut self, _: &TimeSeries) {}

    fn on_end(&mut self) {
        if self.result.is_ok() {
            self.result = self.count();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::process::Stdio;

    use super::*;

    /// Counts to each number that it reads, and then prints a line.
    const SERVER: &str =
        "while read n; do while [ $n -gt 0 ]; do n=$((n - 1)); done; echo done; done";

    /// The count for a load of `steps`, after a setup of 2,000 steps.
    fn count(steps: u32) -> f64 {
        let home = tempfile::tempdir().unwrap();
        let mut server = command(Path::new("sh"), home.path());
        let server = server.args(["-c", SERVER]).stdin(Stdio::piped());
        let mut server = server.stdout(Stdio::piped()).spawn().unwrap();
        let mut input = server.stdin.take().unwrap();
        let mut output = BufReader::new(server.stdout.take().unwrap()).lines();
        let mut run = |steps: u32| {
            writeln!(input, "{steps}").unwrap();
            output.next().unwrap().unwrap();
        };
        let mut counter = InstructionCounter::new(server.id(), home.path());
        counter.idle_time = Duration::from_millis(10);
        run(2000);
        counter.on_connected();
        run(steps);
        counter.on_end();
        server.kill().unwrap();
        server.wait().unwrap();
        counter.result.unwrap()
    }

    #[test]
    fn the_count_grows_with_the_load_and_excludes_the_setup() {
        if !is_installed() {
            return qiang_testkit::skip_missing("valgrind");
        }
        let ratio = count(900) / count(300);
        assert!((2.8..3.2).contains(&ratio), "{ratio}");
    }
}
