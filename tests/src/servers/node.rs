//! One node: a `qiang serve` process with its own ports and data directory.
//!
//! Invariant: a node never outlives the test that started it. If the test fails, the node's log is
//! printed. A panic in the log fails the test.

use crate::{Client, Host, Run, TcpProxy, assert_no_panic, binary, free_port, run, wait_until};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, OpenOptions};
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// Long enough for a start on a loaded machine that replays a large log.
const START_WITHIN: Duration = Duration::from_mins(2);
/// A graceful shutdown only waits for in-flight requests, which time out. A longer wait is a hang.
const STOP_WITHIN: Duration = Duration::from_mins(1);
/// How many lines of the node's log a failed test prints.
const LOG_LINES_SHOWN: usize = 120;

/// The settings for starting a node.
#[derive(Debug)]
pub struct NodeBuilder {
    id: u64,
    passes_node_id: bool,
    dc: String,
    join: Option<String>,
    data_dir: Option<PathBuf>,
    flags: Vec<String>,
    environment: Vec<(String, String)>,
    token_lines: Vec<String>,
    host: Option<Host>,
    behind_proxy: bool,
    is_public: bool,
    program: Option<PathBuf>,
}

impl Default for NodeBuilder {
    fn default() -> Self {
        Self {
            id: 1,
            passes_node_id: true,
            dc: "a".to_owned(),
            join: None,
            data_dir: None,
            flags: Vec::new(),
            environment: Vec::new(),
            token_lines: Vec::new(),
            host: None,
            behind_proxy: false,
            is_public: false,
            program: None,
        }
    }
}

impl NodeBuilder {
    /// Sets the node id and the data centre. The defaults are 1 and `a`.
    #[must_use]
    pub fn node_id(mut self, id: u64, dc: &str) -> Self {
        self.id = id;
        dc.clone_into(&mut self.dc);
        self
    }

    /// Omits `--node-id`.
    #[must_use]
    pub fn without_node_id(mut self) -> Self {
        self.passes_node_id = false;
        self
    }

    /// Joins the cluster at this peer address instead of bootstrapping a new one.
    #[must_use]
    pub fn join(mut self, peer_address: &str) -> Self {
        self.join = Some(peer_address.to_owned());
        self
    }

    /// Runs the node on a virtual host. Tests reach it through a local proxy. Peers reach it only
    /// over the virtual network.
    #[must_use]
    pub fn on(mut self, host: Host) -> Self {
        self.host = Some(host);
        self
    }

    /// Advertises a proxy as the peer address. Incoming peer connections pass through the proxy,
    /// and outgoing ones do not.
    #[must_use]
    pub fn behind_proxy(mut self) -> Self {
        self.behind_proxy = true;
        self
    }

    /// Serves HTTP on all addresses of this machine.
    #[must_use]
    pub fn public(mut self) -> Self {
        self.is_public = true;
        self
    }

    /// Keeps the data in `path` instead of a temporary directory.
    #[must_use]
    pub fn data_dir(mut self, path: &Path) -> Self {
        self.data_dir = Some(path.to_owned());
        self
    }

    /// Runs this binary instead of the one under test.
    #[must_use]
    pub fn binary(mut self, program: &Path) -> Self {
        self.program = Some(program.to_owned());
        self
    }

    /// Adds flags to `qiang serve`, for every start.
    #[must_use]
    pub fn flags(mut self, flags: &[&str]) -> Self {
        self.flags.extend(flags.iter().map(|flag| (*flag).to_owned()));
        self
    }

    /// Sets an environment variable of the node.
    #[must_use]
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Adds a line to the node's token file. `roles` are separated by commas.
    #[must_use]
    pub fn named_token(mut self, name: &str, roles: &str, token: &str) -> Self {
        self.token_lines.push(format!("{name} {roles} {token}\n"));
        self
    }

    /// Raises the request timeout, for requests with thousands of items. An unoptimized node on a
    /// busy machine may need longer than the default for them.
    #[must_use]
    pub fn patient(self) -> Self {
        self.env("QIANG_HTTP__REQUEST_TIMEOUT_MS", "35000")
    }

    /// Raises the election timeout to a second, so that a stall of the machine starts no election.
    /// Use it on all nodes of a test that inspects the state of one leader.
    #[must_use]
    pub fn slow_to_elect(self) -> Self {
        self.env("QIANG_PEER__ELECTION_TIMEOUT_MS", "1000")
    }

    /// Starts the node for the first time and waits until it is ready.
    #[track_caller]
    pub fn start(self) -> Node {
        let mut node = self.prepare();
        node.launch(true);
        node.wait_ready();
        node
    }

    /// Sets up directories, ports and flags, but does not start the process.
    pub fn prepare(mut self) -> Node {
        let home = TempDir::with_prefix("qiang-test-").expect("a temporary directory");
        let data_dir = self.data_dir.unwrap_or_else(|| home.path().join("data"));

        if !self.token_lines.is_empty() {
            let file = home.path().join("named.tokens");
            std::fs::write(&file, self.token_lines.concat()).expect("a token file");
            self.environment.push(("QIANG_HTTP__TOKENS".into(), format!("@{}", file.display())));
        }

        let (http, peer) = (free_port(), free_port());
        let listen_address = SocketAddr::from((Ipv4Addr::LOCALHOST, http));
        let ingress = self.host.clone().map(|host| TcpProxy::start_into(host, listen_address));
        let proxy = self
            .behind_proxy
            .then(|| TcpProxy::start(SocketAddr::from((Ipv4Addr::LOCALHOST, peer))));
        let client_address = ingress.as_ref().map_or(listen_address, TcpProxy::address);

        Node {
            id: self.id,
            passes_node_id: self.passes_node_id,
            dc: self.dc,
            join: self.join,
            client: Client::new(&client_address.to_string()),
            listen_address: if self.is_public {
                SocketAddr::from((Ipv4Addr::UNSPECIFIED, http))
            } else {
                listen_address
            },
            client_address,
            host: self.host,
            _ingress: ingress,
            proxy,
            peer,
            data_dir,
            home,
            flags: self.flags,
            environment: self.environment,
            program: self.program.unwrap_or_else(binary),
            child: None,
        }
    }
}

/// A node under test. It dereferences to a [`Client`] for its HTTP address.
#[derive(Debug)]
pub struct Node {
    id: u64,
    passes_node_id: bool,
    dc: String,
    join: Option<String>,
    client: Client,
    /// The HTTP address that the node listens on.
    listen_address: SocketAddr,
    /// The HTTP address that tests connect to. If the node runs on a virtual host, this is the
    /// address of a proxy.
    client_address: SocketAddr,
    host: Option<Host>,
    _ingress: Option<TcpProxy>,
    proxy: Option<TcpProxy>,
    peer: u16,
    data_dir: PathBuf,
    home: TempDir,
    flags: Vec<String>,
    environment: Vec<(String, String)>,
    program: PathBuf,
    child: Option<Child>,
}

impl Deref for Node {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl Node {
    /// Starts a single-node cluster with default settings and waits until it is ready.
    #[track_caller]
    pub fn start() -> Self {
        Self::builder().start()
    }

    /// Returns a builder for a node with custom settings.
    pub fn builder() -> NodeBuilder {
        NodeBuilder::default()
    }

    /// The data directory.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// The HTTP address, `127.0.0.1:port`.
    pub fn http_address(&self) -> String {
        self.client_address.to_string()
    }

    /// The address for other nodes: `127.0.0.1:port`, or that of its virtual host or its proxy.
    pub fn peer_address(&self) -> String {
        match &self.proxy {
            Some(proxy) => proxy.address().to_string(),
            None => self.peer_listen_address(),
        }
    }

    /// The proxy that peers use to reach this node.
    #[track_caller]
    pub fn proxy(&self) -> &TcpProxy {
        self.proxy.as_ref().expect("a node behind a proxy")
    }

    fn peer_listen_address(&self) -> String {
        let host = self.host.as_ref().map_or(Ipv4Addr::LOCALHOST, Host::address);
        format!("{host}:{}", self.peer)
    }

    /// The node id.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The node's data centre.
    pub fn dc(&self) -> &str {
        &self.dc
    }

    /// Whether the test has started the process and not stopped it since.
    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// The process id. Panics if the node is not running.
    #[track_caller]
    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("the node runs").id()
    }

    /// Kills the process with SIGKILL, so that it flushes nothing and notifies no peer.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            self.client.disturbances.on_fault();
            child.kill().expect("the child process can be killed");
            child.wait().expect("a killed process ends");
        }
    }

    /// Sends SIGTERM without waiting for the process to exit.
    pub fn send_sigterm(&self) {
        self.client.disturbances.on_fault();
        self.signal(Signal::TERM);
    }

    /// Pauses the process with SIGSTOP until [`Self::resume`].
    #[track_caller]
    pub fn pause(&self) {
        self.client.disturbances.on_fault();
        self.signal(Signal::STOP);
        // The process keeps running until one of its threads is scheduled and handles the signal.
        let file = format!("/proc/{}/status", self.pid());
        wait_until(STOP_WITHIN, "the node is paused", || {
            let status = fs::read_to_string(&file).expect("a child has a status");
            status.contains("T (stopped)").then_some(()).ok_or(status)
        });
    }

    /// Resumes a paused process with SIGCONT.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Sends SIGHUP, which reloads the tokens and the certificate.
    pub fn send_sighup(&self) {
        self.signal(Signal::HUP);
    }

    fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.pid()).ok().and_then(Pid::from_raw).expect("a process id");
        kill_process(pid, signal).expect("a signal reaches the node");
    }

    /// Waits for the process to exit.
    #[track_caller]
    pub fn wait_exit(&mut self) -> ExitStatus {
        let mut child = self.child.take().expect("the node runs");
        let status = wait_until(STOP_WITHIN, "the node's process ends", || {
            child
                .try_wait()
                .expect("a child can be waited for")
                .ok_or("it is still running".to_owned())
        });
        self.child = None;
        status
    }

    /// Shuts the node down gracefully with SIGTERM and waits for it to exit.
    #[track_caller]
    pub fn stop_gracefully(&mut self) -> ExitStatus {
        self.send_sigterm();
        self.wait_exit()
    }

    /// Starts the node again on the same data and ports and waits until it is ready.
    #[track_caller]
    pub fn restart(&mut self) {
        self.launch(false);
        self.wait_ready();
    }

    /// Starts the node on a directory of `qiang restore --replace`, and lets buyers in.
    #[track_caller]
    pub fn restart_and_take_over(&mut self) {
        self.restart();
        self.cli(&["raft", "take-over", "--yes"]).ok();
    }

    /// Replaces the extra flags of `qiang serve`, from the next start on.
    pub fn set_flags(&mut self, flags: &[&str]) {
        self.flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
    }

    /// Adds an environment variable from the next start on.
    pub fn set_env(&mut self, name: &str, value: &str) {
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    /// Uses another peer port from the next start on.
    pub fn change_peer_port(&mut self) {
        self.peer = free_port();
    }

    /// Uses another binary from the next start on.
    pub fn use_binary(&mut self, program: &Path) {
        program.clone_into(&mut self.program);
    }

    /// Starts the process without waiting for readiness.
    #[track_caller]
    pub fn launch(&mut self, bootstrap: bool) {
        self.launch_with_stderr(bootstrap, self.open_log());
    }

    fn open_log(&self) -> std::fs::File {
        let mut options = OpenOptions::new();
        let log = options.create(true).append(true).open(self.log_path());
        log.expect("a log file in the test's directory")
    }

    /// Like [`Node::launch`], but the node logs to `errors`.
    #[track_caller]
    pub fn launch_with_stderr(&mut self, bootstrap: bool, errors: impl Into<Stdio>) {
        assert!(self.child.is_none(), "the node runs already");
        let log = self.open_log();
        let mut command = self.serve_command(bootstrap);
        command.stdin(Stdio::null()).stdout(log).stderr(errors);
        let child = command.spawn().unwrap_or_else(|error| panic!("starting {command:?}: {error}"));
        self.child = Some(child);
        // Use a new connection pool, so that no request fails on a connection to the old process.
        self.client.agent = Client::new(&self.http_address()).agent;
    }

    /// Makes assertions on this node's responses retry after a fault or an election. A
    /// [`Cluster`](crate::Cluster) does this for its nodes.
    pub fn expect_elections(&mut self) {
        self.client.expects_elections = true;
    }

    /// Makes this node's client [send its sales in batches](Client::batched). A
    /// [`Cluster`](crate::Cluster) does this for its nodes.
    pub fn batch_sales(&mut self) {
        self.client = self.client.batched();
    }

    /// Runs `qiang serve` on this node's data until it exits. Use it for starts that must fail.
    #[track_caller]
    pub fn serve_and_fail(&self, bootstrap: bool) -> Run {
        run(&mut self.serve_command(bootstrap))
    }

    fn serve_command(&self, bootstrap: bool) -> Command {
        let mut command = match &self.host {
            Some(host) => host.command(&self.program),
            None => Command::new(&self.program),
        };
        if self.knows_trust_setting() {
            command.env("QIANG_HTTP__TRUST_LOCAL_PROCESSES", "true");
        }

        command
            .arg("serve")
            .arg("--data-dir")
            .arg(&self.data_dir)
            .args(["--listen", &self.listen_address.to_string()])
            .args(["--peer-listen", &self.peer_listen_address()])
            .args(["--dc", &self.dc])
            .args(&self.flags)
            .current_dir(self.home.path())
            .env("NO_COLOR", "1")
            // The default preallocates 64 MiB at each start, which would dominate a short test.
            .env("QIANG_STORAGE__WAL_WARM_BYTES", "1048576")
            .envs(self.environment.iter().map(|(name, value)| (name, value)));

        if self.passes_node_id {
            command.args(["--node-id", &self.id.to_string()]);
        }
        if self.host.is_some() {
            command.env("QIANG_PEER__TRUSTED_NETWORK", "true");
        }
        if self.proxy.is_some() {
            command.env("QIANG_PEER__ADVERTISE", self.peer_address());
        }
        match &self.join {
            Some(address) => drop(command.args(["--join", address])),
            None if bootstrap => drop(command.arg("--bootstrap")),
            None => {}
        }

        command
    }

    /// Whether the binary has `http.trust_local_processes`. An older release rejects that setting.
    fn knows_trust_setting(&self) -> bool {
        let help = || run(Command::new(&self.program).args(["help", "serve"])).stdout;
        self.program == binary() || help().contains("--trust-local-processes")
    }

    /// Waits until `/readyz` returns 200.
    #[track_caller]
    pub fn wait_ready(&mut self) {
        let mut state = String::from("not polled yet");
        wait_until(START_WITHIN, "the node is ready", || {
            if let Some(status) = self.exited() {
                panic!("the node ended ({status}) instead of becoming ready; last state: {state}");
            }
            state = match self.client.try_get("/readyz") {
                Ok(response) if response.status == 200 => return Ok(()),
                Ok(response) => response.to_string(),
                Err(error) => error.to_string(),
            };
            Err(state.clone())
        });
    }

    fn exited(&mut self) -> Option<ExitStatus> {
        self.child.as_mut()?.try_wait().expect("a child can be waited for")
    }

    /// The node's stdout and stderr so far. An incomplete last line is omitted, because a write
    /// that crosses a page boundary can briefly be half visible.
    pub fn log(&self) -> String {
        let mut bytes = fs::read(self.log_path()).unwrap_or_default();
        let whole = bytes.iter().rposition(|byte| *byte == b'\n');
        bytes.truncate(whole.map_or(0, |end| end + 1));
        String::from_utf8_lossy(&bytes).into_owned()
    }

    fn log_path(&self) -> PathBuf {
        self.home.path().join("node.log")
    }

    /// A path for a temporary file that is deleted with the node.
    pub fn scratch(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// Whether the process may use transparent huge pages, or `None` if `/proc` does not report it.
    pub fn may_have_huge_pages(&self) -> Option<bool> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).ok()?;
        let value = status.lines().find_map(|line| line.strip_prefix("THP_enabled:"))?;
        Some(value.trim() != "0")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let ended = self.exited();
        if self.child.is_some() && ended.is_none() {
            self.kill();
        }
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let shown = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
            eprintln!("--- output of the node (last {} lines) ---", shown.len());
            if let Some(status) = ended {
                eprintln!("(it had ended before: {status})");
            }
            for line in shown {
                eprintln!("{line}");
            }
            eprintln!("--- end of its output ---");
        }
        assert_no_panic(&format!("the log of node {}", self.id), &self.log());
    }
}
