//! The server processes that a comparison starts, with a temporary directory and free ports.
//!
//! Invariant: dropping [`Servers`] kills the processes. If a server fails to start, the error
//! includes its output.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tempfile::TempDir;

use super::sites::LongLink;
use crate::error::LoadTestError;

/// Startup timeout. A four-node cluster forms in seconds, or in tens of seconds on a busy machine.
const START_TIMEOUT: Duration = Duration::from_mins(1);

/// The polling interval while waiting for a server to start or exit.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long to wait for a server's own child processes to exit after the server was killed. The
/// kernel normally ends them at once.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// How many trailing bytes of a server's output are shown if it fails to start.
const SHOWN_BYTES: usize = 2_000;

/// The server processes of one contender.
#[derive(Debug)]
pub struct Servers {
    children: Vec<Child>,
    /// Processes that the children started. They exit with their parents.
    grandchildren: Vec<u32>,
    links: Vec<LongLink>,
    stop_signal: Signal,
    dir: TempDir,
    stop: std::sync::Arc<AtomicBool>,
}

impl Servers {
    /// Creates an empty set of servers with a temporary directory in `parent`.
    pub fn new(parent: &Path, stop: std::sync::Arc<AtomicBool>) -> Result<Self, LoadTestError> {
        let dir = TempDir::with_prefix_in("qiang-load-", parent).map_err(|error| {
            let parent = parent.display();
            LoadTestError::Server(format!("cannot create a directory in {parent}: {error}"))
        })?;

        Ok(Self {
            children: Vec::new(),
            grandchildren: Vec::new(),
            links: Vec::new(),
            stop_signal: Signal::KILL,
            dir,
            stop,
        })
    }

    /// The servers' temporary directory.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Creates a subdirectory in the temporary directory.
    pub fn directory(&self, name: &str) -> Result<PathBuf, LoadTestError> {
        let path = self.dir().join(name);
        fs::create_dir_all(&path).map_err(|error| {
            LoadTestError::Server(format!("cannot create {}: {error}", path.display()))
        })?;
        Ok(path)
    }

    /// Starts a server and redirects its output to a log file.
    pub fn start(&mut self, command: &mut Command) -> Result<(), LoadTestError> {
        let failed = |error: std::io::Error, what: &str| {
            LoadTestError::Server(format!("cannot start {what}: {error}"))
        };
        let program = command.get_program().to_string_lossy().into_owned();
        let log = self.dir().join(format!("log-{}", self.children.len()));
        let log = File::create(log).map_err(|error| failed(error, &program))?;
        let errors = log.try_clone().map_err(|error| failed(error, &program))?;

        command
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors)
            .env("NO_COLOR", "1")
            // A separate process group keeps Ctrl-C from reaching the servers. qiang-load stops
            // them.
            .process_group(0);

        // The user's `QIANG_*` variables must not affect the measurement.
        for (name, _) in std::env::vars_os() {
            let is_set_by_caller = command.get_envs().any(|(key, _)| key == name);
            if name.as_encoded_bytes().starts_with(b"QIANG_") && !is_set_by_caller {
                command.env_remove(name);
            }
        }

        let child = command.spawn().map_err(|error| failed(error, &program))?;
        self.children.push(child);
        Ok(())
    }

    /// Starts a server in place of the killed process `pid`. Returns the new one's id.
    pub fn start_in_place_of(
        &mut self,
        pid: u32,
        command: &mut Command,
    ) -> Result<u32, LoadTestError> {
        self.start(command)?;
        let last = self.children.len() - 1;
        let new_pid = self.children[last].id();

        // An exited child would count as a failed start. The new one takes over its number.
        if let Some(number) = self.children.iter().position(|child| child.id() == pid) {
            drop(self.children.swap_remove(number).wait());
            let [from, to] = [last, number].map(|number| self.dir().join(format!("log-{number}")));
            drop(fs::rename(from, to));
        }
        Ok(new_pid)
    }

    /// The address at which the other data centre reaches `server`.
    pub fn long_link_to(&mut self, server: SocketAddr) -> Result<SocketAddr, LoadTestError> {
        let link = LongLink::to(server)
            .map_err(|error| LoadTestError::Server(format!("cannot start a proxy: {error}")))?;
        let address = link.address;
        self.links.push(link);
        Ok(address)
    }

    /// Sets the signal that stops the servers instead of `SIGKILL`.
    pub fn stop_with(&mut self, signal: Signal) {
        self.stop_signal = signal;
    }

    /// Sends a signal to the servers and to their forks. The servers must not have been reaped.
    pub fn signal(&self, signal: Signal) {
        for child in &self.children {
            // A server that has crashed fails its next request.
            let _ = kill_process_group(Pid::from_child(child), signal);
        }
    }

    /// Registers processes that a server has started. They must exit before the temporary directory
    /// is removed.
    pub fn track_grandchildren(&mut self, pids: &[u32]) {
        self.grandchildren.extend_from_slice(pids);
    }

    /// The pids of the direct children.
    pub fn pids(&self) -> Vec<u32> {
        self.children.iter().map(Child::id).collect()
    }

    /// Polls `probe` until it returns a value.
    ///
    /// # Errors
    /// A server exited, the timeout passed, or the comparison was interrupted.
    pub fn wait<T>(
        &mut self,
        what: &str,
        probe: impl FnMut() -> Option<T>,
    ) -> Result<T, LoadTestError> {
        self.wait_up_to(START_TIMEOUT, what, probe)
    }

    /// Like [`Self::wait`], with another timeout.
    pub fn wait_up_to<T>(
        &mut self,
        timeout: Duration,
        what: &str,
        mut probe: impl FnMut() -> Option<T>,
    ) -> Result<T, LoadTestError> {
        let deadline = Instant::now() + timeout;
        loop {
            if let Some(value) = probe() {
                return Ok(value);
            }

            let has_exited =
                self.children.iter_mut().any(|child| !matches!(child.try_wait(), Ok(None)));
            if self.stop.load(Ordering::Relaxed) {
                return Err(interrupted());
            }

            let why = if has_exited {
                "the process exited".to_owned()
            } else if Instant::now() > deadline {
                format!("not ready after {} s", timeout.as_secs())
            } else {
                thread::sleep(POLL_INTERVAL);
                continue;
            };

            let captured_output = self.captured_output();
            return Err(LoadTestError::Server(format!(
                "{what} failed to start: {why}. Its output:\n{captured_output}"
            )));
        }
    }

    fn captured_output(&self) -> String {
        (0..self.children.len())
            .map(|number| {
                let log = fs::read(self.dir().join(format!("log-{number}"))).unwrap_or_default();
                let from = log.len().saturating_sub(SHOWN_BYTES);
                String::from_utf8_lossy(&log[from..]).into_owned()
            })
            .collect::<Vec<_>>()
            .join("\n")
    }

    /// The total size of all files in the temporary directory, in bytes.
    pub fn stored_bytes(&self) -> u64 {
        bytes_below(self.dir())
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for child in &mut self.children {
            // The data is temporary, so killing loses nothing. The id of a child that has been
            // reaped may belong to another process.
            if matches!(child.try_wait(), Ok(None)) {
                let _ = kill_process(Pid::from_child(child), self.stop_signal);
                // A paused fork must continue, or it would never exit.
                let _ = kill_process_group(Pid::from_child(child), Signal::CONT);
            }
            drop(child.wait());
        }

        let deadline = Instant::now() + EXIT_TIMEOUT;
        while self.grandchildren.iter().any(|pid| is_running(*pid)) && Instant::now() < deadline {
            thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Kills a server or a process that a server has started, and waits until it has exited.
pub fn kill(pid: u32) -> Result<(), LoadTestError> {
    let failed = |why: &str| LoadTestError::Server(format!("cannot kill process {pid}: {why}"));
    let process = Pid::from_raw(pid.cast_signed()).ok_or_else(|| failed("it has no id"))?;
    kill_process(process, Signal::KILL).map_err(|error| failed(&error.to_string()))?;

    let deadline = Instant::now() + START_TIMEOUT;
    while is_running(pid) {
        if Instant::now() > deadline {
            return Err(failed("it does not exit"));
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Whether a process may still hold its files and ports.
fn is_running(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| has_live_thread(&stat))
}

/// Reads the state and the number of threads, fields 3 and 20 of `/proc/PID/stat`.
///
/// The main thread can be a zombie long before the last thread has freed the memory and closed the
/// ports. Only the kernel's count shows that reliably. A listing of `/proc/PID/task` ends early at
/// a thread that exits meanwhile.
fn has_live_thread(stat: &str) -> bool {
    let after_name = stat.rsplit(')').next().unwrap_or_default();
    let mut fields = after_name.split_whitespace();
    let is_main_alive = fields.next().is_some_and(|state| !matches!(state, "Z" | "X"));
    let threads: Option<u32> = fields.nth(16).and_then(|count| count.parse().ok());
    is_main_alive || threads.is_some_and(|count| count > 1)
}

/// The first JSON line that the first server printed.
pub fn first_json_line(dir: &Path) -> Option<serde_json::Value> {
    let text = fs::read_to_string(dir.join("log-0")).ok()?;
    let line = text.lines().find(|line| line.starts_with('{'))?;
    serde_json::from_str(line).ok()
}

/// Runs a command to its end, and returns its standard output.
///
/// # Errors
/// The command cannot start or fails. The message includes its standard error.
pub fn output_of(command: &mut Command) -> Result<String, LoadTestError> {
    let why = match command.stdin(Stdio::null()).output() {
        Ok(output) if output.status.success() => {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        Ok(output) => String::from_utf8_lossy(&output.stderr).into_owned(),
        Err(error) => error.to_string(),
    };

    let program = command.get_program().display();
    let why = why.trim();
    Err(LoadTestError::Server(format!("{program} failed: {why}")))
}

/// The error for a comparison that the user interrupted.
pub fn interrupted() -> LoadTestError {
    LoadTestError::Server("interrupted; the servers were stopped".to_owned())
}

fn bytes_below(directory: &Path) -> u64 {
    fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| {
            let kind = entry.file_type().ok()?;
            if kind.is_dir() {
                Some(bytes_below(&entry.path()))
            } else {
                entry.metadata().ok().map(|metadata| metadata.len())
            }
        })
        .sum()
}

/// Finds `count` consecutive free ports and returns the first.
///
/// The ports are below the ephemeral range, because a load test uses thousands of ephemeral ports.
pub fn free_ports(count: u16) -> u16 {
    const FIRST: u16 = 12_000;
    const COUNT: u16 = 16_000;
    static NEXT: AtomicU16 = AtomicU16::new(0);

    let start = (std::process::id().wrapping_mul(211) % u32::from(COUNT)) as u16;
    loop {
        let step = NEXT.fetch_add(count, Ordering::Relaxed);
        let first = FIRST + (start.wrapping_add(step)) % COUNT;
        let free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
        if (first..first + count).all(free) {
            return first;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    fn servers() -> Servers {
        Servers::new(&std::env::temp_dir(), Arc::default()).unwrap()
    }

    #[test]
    fn dropping_servers_kills_them() {
        let mut servers = servers();
        servers.start(Command::new("sleep").arg("600")).unwrap();
        let pid = servers.pids()[0];
        assert!(is_running(pid));
        drop(servers);
        assert!(!is_running(pid));
    }

    #[test]
    fn a_zombie_runs_until_its_other_threads_have_exited() {
        let stat = |state: &str, threads: u32| {
            format!("7 (a) b) {state} 1 7 7 0 -1 4228108 93 0 0 0 5 2 0 0 20 0 {threads} 0 5120 0")
        };
        assert!(has_live_thread(&stat("S", 1)));
        assert!(has_live_thread(&stat("Z", 2)));
        assert!(!has_live_thread(&stat("Z", 1)));
        assert!(!has_live_thread(&stat("X", 0)));
    }

    #[test]
    fn a_startup_error_includes_the_server_output() {
        let mut servers = servers();
        let mut command = Command::new("sh");
        command.args(["-c", "echo no disk; exit 1"]);
        servers.start(&mut command).unwrap();
        let error = servers.wait("the thing", || None::<()>).unwrap_err();
        let text = error.to_string();
        assert!(
            text.contains("the thing failed to start: the process exited")
                && text.contains("no disk")
        );
    }
}
