//! The child process of a demo node.
//!
//! Invariant: a child process is stopped or killed before its handle is dropped.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use qiang_consumers::client::Client;
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::print_stderr;
use rustix::process::{Pid, Signal, kill_process};
use serde::Serialize;

use super::PEER_PORT_OFFSET;
use super::home::DemoDir;
use super::layout::Layout;
use super::ports::ReservedPort;

/// A node is killed if it has not stopped after this long. Longer than its default drain time.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// The time allowed for a node to start responding.
const START_TIMEOUT: Duration = Duration::from_mins(1);

/// The delay between polls of a node that is starting or stopping.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The environment variable that sets a node's thread count.
const THREADS_VARIABLE: &str = "QIANG_RUNTIME__THREADS";

/// Access-related variables that are removed from the nodes' environment. A demo is open to every
/// local user, and chooses its own Redis ports.
const AUTH_VARIABLES: [&str; 5] = [
    "QIANG_REDIS__LISTEN",
    "QIANG_HTTP__TOKENS",
    "QIANG_HTTP__ADMIN_TOKENS",
    "QIANG_HTTP__TLS_CERTIFICATE",
    "QIANG_HTTP__TLS_KEY",
];

/// The number of log lines shown when a node fails.
const LOG_LINES_SHOWN: usize = 20;

/// A node in the JSON output.
#[derive(Serialize)]
pub(super) struct DemoNodeJson {
    id: u64,
    dc: String,
    http: SocketAddr,
    peer: SocketAddr,
    #[serde(skip_serializing_if = "Option::is_none")]
    redis: Option<SocketAddr>,
    pid: u32,
    data_dir: String,
}

/// How a node with an empty data directory starts.
#[derive(Debug, Clone, Copy)]
pub(super) enum DemoStartMode {
    /// Create a new cluster.
    Bootstrap,
    /// Join the cluster of the node with this peer address.
    Join(SocketAddr),
}

/// A node's identity, addresses and files.
#[derive(Debug, Clone)]
pub(super) struct NodeSpec {
    pub(super) id: u64,
    pub(super) dc: &'static str,
    pub(super) http: SocketAddr,
    pub(super) peer: SocketAddr,
    /// The address for Redis clients, if any.
    pub(super) redis: Option<SocketAddr>,
    pub(super) data_dir: PathBuf,
    pub(super) log: PathBuf,
    /// Its share of the machine's cores.
    pub(super) threads: usize,
}

impl NodeSpec {
    /// The `number`th node of `layout`, from 1.
    pub(super) fn of(number: u16, layout: Layout, base_port: u16, home: &DemoDir) -> Self {
        let port = base_port + number - 1;
        let id = u64::from(number);
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        NodeSpec {
            id,
            dc: layout.dc_of(number),
            http: SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
            peer: SocketAddr::from((Ipv4Addr::LOCALHOST, port + PEER_PORT_OFFSET)),
            redis: None,
            data_dir: home.data_dir(id),
            log: home.log(id),
            threads: (cores / usize::from(layout.nodes)).max(1),
        }
    }

    /// The arguments that start this node on existing data.
    pub(super) fn arguments(&self) -> Vec<String> {
        let texts = [
            ("--node-id", self.id.to_string()),
            ("--dc", self.dc.to_owned()),
            ("--data-dir", self.data_dir.display().to_string()),
            ("--listen", self.http.to_string()),
            ("--peer-listen", self.peer.to_string()),
        ];
        let redis = self.redis.map(|redis| ("--redis-listen", redis.to_string()));
        let flags =
            texts.into_iter().chain(redis).flat_map(|(flag, value)| [flag.to_owned(), value]);
        std::iter::once("serve".to_owned()).chain(flags).chain(["--demo".to_owned()]).collect()
    }
}

pub(super) struct NodeProcess {
    pub(super) spec: NodeSpec,
    pub(super) client: Client,
    child: Child,
    /// The port stays reserved while the node is down, so that the printed restart command works.
    _redis_port: ReservedPort,
}

impl NodeProcess {
    /// Starts the node. It serves Redis clients on any free port, so that the demo can run beside a
    /// real Redis or another demo.
    pub(super) fn start(mut spec: NodeSpec, mode: DemoStartMode) -> Result<Self, Failure> {
        let redis_port = ReservedPort::any()?;
        spec.redis = Some(redis_port.address);

        let id = spec.id;
        let cannot =
            |error: std::io::Error| Failure::Server(format!("cannot start node {id}: {error}"));
        let out = File::create(&spec.log).map_err(cannot)?;

        let mut command = Command::new(std::env::current_exe().map_err(cannot)?);
        command.args(spec.arguments());
        match mode {
            DemoStartMode::Bootstrap => command.arg("--bootstrap"),
            DemoStartMode::Join(peer) => command.args(["--join", &peer.to_string()]),
        };

        // Share the cores between the nodes, so that their threads do not compete.
        if std::env::var_os(THREADS_VARIABLE).is_none() {
            command.env(THREADS_VARIABLE, spec.threads.to_string());
        }
        command.env("QIANG_REDIS__REPORT_REPLICA_ROLE", "true");
        for variable in AUTH_VARIABLES {
            command.env_remove(variable);
        }

        command
            .args(["--parent", &std::process::id().to_string()])
            .stdin(Stdio::null())
            .stdout(out.try_clone().map_err(cannot)?)
            .stderr(out)
            // Use a separate process group, so that Ctrl-C reaches only the demo, which then stops
            // its nodes.
            .process_group(0);

        let child = command.spawn().map_err(cannot)?;
        let client = Client::to(spec.http);
        Ok(Self { spec, client, child, _redis_port: redis_port })
    }

    pub(super) fn to_json(&self) -> DemoNodeJson {
        DemoNodeJson {
            id: self.spec.id,
            dc: self.spec.dc.to_owned(),
            http: self.spec.http,
            peer: self.spec.peer,
            redis: self.spec.redis,
            pid: self.pid(),
            data_dir: self.spec.data_dir.display().to_string(),
        }
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits until the node responds, even if it is not ready yet.
    pub(super) async fn wait_alive(&mut self) -> Result<(), Failure> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            self.check_alive()?;
            let Err(failure) = self.client.get("/livez").await else {
                return Ok(());
            };

            if Instant::now() >= deadline {
                return Err(Failure::Server(format!(
                    "node {} does not respond after {START_TIMEOUT:?}: {failure}{}",
                    self.spec.id,
                    self.last_log()
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) fn check_alive(&mut self) -> Result<(), Failure> {
        match self.exited()? {
            None => Ok(()),
            Some(status) => Err(Failure::Server(format!(
                "node {} exited unexpectedly ({status}){}",
                self.spec.id,
                self.last_log()
            ))),
        }
    }

    pub(super) fn exited(&mut self) -> Result<Option<ExitStatus>, Failure> {
        let id = self.spec.id;
        self.child.try_wait().map_err(|error| {
            Failure::Server(format!("cannot check the status of node {id}: {error}"))
        })
    }

    /// The last lines of the node's log, as a suffix for an error message.
    pub(super) fn last_log(&self) -> String {
        let log = std::fs::read(&self.spec.log).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let lines: Vec<&str> = log.lines().collect();
        let shown = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
        if shown.is_empty() {
            String::new()
        } else {
            format!("; last log lines:\n{}", shown.join("\n"))
        }
    }

    /// Sends SIGTERM to all nodes and waits for them. A node that does not stop in time is killed,
    /// which is safe because its log is durable.
    pub(super) async fn stop_all(nodes: &mut [NodeProcess]) {
        for node in nodes.iter_mut() {
            node.request_stop();
        }

        let deadline = Instant::now() + STOP_TIMEOUT;
        for node in nodes {
            while matches!(node.child.try_wait(), Ok(None)) {
                if Instant::now() >= deadline {
                    print_stderr(format_args!(
                        "node {} did not stop within {STOP_TIMEOUT:?} and is killed",
                        node.spec.id
                    ));
                    node.kill();
                    break;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    fn request_stop(&mut self) {
        let pid = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw);
        if let (Ok(None), Some(pid)) = (self.child.try_wait(), pid) {
            // The process may have just exited, so ignore errors.
            let _ = kill_process(pid, Signal::TERM);
        }
    }

    fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Kills the node if it is still running.
impl Drop for NodeProcess {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            self.kill();
        }
    }
}
