//! The hosts of one system, and their processes. Each host is a network namespace.
//!
//! Invariant: no process outlives this value. A process that ends by itself, or reports a panic,
//! fails the run.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use qiang_tests::{Host, Network, assert_no_panic_in_logs, wait_until};
use rustix::process::{Pid, Signal, kill_process};

/// How many lines of each log a failed run prints.
const LOG_LINES_SHOWN: usize = 10;

/// Long enough for a busy machine.
const START_WITHIN: Duration = Duration::from_secs(30);

/// Hosts are numbered from 0.
pub struct Machines {
    pub hosts: Vec<Host>,
    /// The zone of each host.
    pub zones: &'static [&'static str],
    pub folder: PathBuf,
    processes: Vec<Process>,
    network: Network,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Server,
    /// It starts only when all servers listen on this port. Otherwise it would try them again only
    /// after a second, and so start a needless failover.
    Sentinel {
        server_port: u16,
    },
}

struct Process {
    host: usize,
    role: Role,
    command: Command,
    log: PathBuf,
    child: Option<Child>,
}

impl Machines {
    /// Creates a host for each entry of `zones`, and replaces `folder` with an empty one.
    pub fn create(zones: &'static [&'static str], folder: &Path) -> Result<Self, String> {
        let mut network = Network::create()?;
        let hosts = (0..zones.len()).map(|host| network.host(network_number(host)));
        let hosts = hosts.collect::<Result<_, _>>()?;
        let failed = |error| format!("cannot replace {}: {error}", folder.display());
        if folder.exists() {
            fs::remove_dir_all(folder).map_err(failed)?;
        }
        fs::create_dir_all(folder).map_err(failed)?;
        Ok(Self {
            hosts,
            zones,
            folder: folder.canonicalize().map_err(failed)?,
            processes: Vec::new(),
            network,
        })
    }

    /// Adds a process with a command from [`Host::command`]. [`Self::start_missing`] starts it.
    pub fn add(&mut self, host: usize, role: Role, mut command: Command) {
        let name = match role {
            Role::Server => "server",
            Role::Sentinel { .. } => "sentinel",
        };
        let address = self.hosts[host].address();
        let log = self.folder.join(format!("{address}-{name}.log"));
        let file = File::create(&log).expect("a log file");
        command
            .stdin(Stdio::null())
            .stdout(file.try_clone().expect("a second handle"))
            .stderr(file);
        self.processes.push(Process { host, role, command, log, child: None });
        self.processes.sort_by_key(|it| it.role != Role::Server);
    }

    pub fn kill_server(&mut self, host: usize) {
        self.server(host).kill();
    }

    pub fn freeze_server(&mut self, host: usize) {
        self.server(host).signal(Signal::STOP);
    }

    pub fn resume_server(&mut self, host: usize) {
        self.server(host).signal(Signal::CONT);
    }

    pub fn kill_all(&mut self) {
        // Waiting for one process before killing the next would let the others react.
        for process in &self.processes {
            process.signal(Signal::KILL);
        }
        self.processes.iter_mut().for_each(Process::kill);
    }

    /// Drops all packets between this zone and the others.
    pub fn cut_off(&self, zone: &str) {
        let (inside, outside): (Vec<usize>, Vec<usize>) =
            (0..self.hosts.len()).partition(|host| self.zones[*host] == zone);
        for one in inside {
            for other in &outside {
                self.network.disconnect(network_number(one), network_number(*other));
            }
        }
    }

    /// Ends any fault.
    pub fn heal(&mut self) {
        self.network.heal();
        for process in &self.processes {
            process.signal(Signal::CONT);
        }
        self.start_missing();
    }

    pub fn assert_all_run(&mut self) {
        for process in &mut self.processes {
            let child = process.child.as_mut().expect("no fault is active");
            if let Some(status) = child.try_wait().expect("a child has a status") {
                process.child = None;
                panic!("a process has ended ({status}): {}", process.log.display());
            }
        }
    }

    /// Starts the processes that do not run, the servers first.
    pub fn start_missing(&mut self) {
        for process in self.processes.iter_mut().filter(|it| it.child.is_none()) {
            if let Role::Sentinel { server_port } = process.role {
                for host in &self.hosts {
                    let server = (host.address(), server_port).into();
                    wait_until(START_WITHIN, "the server listens", || {
                        host.connect(server).map_err(|error| error.to_string())
                    });
                }
            }
            process.child = Some(process.command.spawn().expect("`ip` starts"));
        }
    }

    fn server(&mut self, host: usize) -> &mut Process {
        let mut processes = self.processes.iter_mut();
        let server = processes.find(|it| it.host == host && it.role == Role::Server);
        server.expect("every host has a server")
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        self.kill_all();
        if std::thread::panicking() && !crate::interrupt::has_arrived() {
            self.processes.iter().for_each(Process::print_end_of_log);
        }
        assert_no_panic_in_logs(&self.folder);
    }
}

impl Process {
    fn signal(&self, signal: Signal) {
        if let Some(child) = &self.child {
            kill_process(Pid::from_child(child), signal).expect("a signal reaches a child");
        }
    }

    fn kill(&mut self) {
        self.signal(Signal::KILL);
        if let Some(mut child) = self.child.take() {
            child.wait().expect("a killed process ends");
        }
    }

    fn print_end_of_log(&self) {
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let shown = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
        eprintln!("--- {} ---\n{}", self.log.display(), shown.join("\n"));
    }
}

fn network_number(host: usize) -> u64 {
    host as u64 + 1
}
