//! Helpers that start a `qiang` node and run `qiang-load` against it. A node is killed when its
//! test ends, and a panic in its log fails the test.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use qiang_load::client::{AdminClient, Credentials};
use qiang_testkit::{assert_no_panic_in_logs, binary};
use serde_json::Value;
use tempfile::TempDir;
use tokio::net::TcpSocket;

/// The startup timeout, long enough for a loaded machine.
const START_TIMEOUT: Duration = Duration::from_mins(1);

/// A currently free port below the ephemeral range.
///
/// The probe binds but does not listen. A child process that another test is starting holds a copy
/// of the socket for a moment, and a listening copy would block the port.
fn free_port() -> u16 {
    const FIRST: u16 = 28_000;
    const COUNT: u16 = 4_000;
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let start = std::process::id() as u16 % COUNT;
    loop {
        let step = NEXT.fetch_add(1, Ordering::Relaxed);
        let port = FIRST + (start.wrapping_add(step)) % COUNT;
        let probe = TcpSocket::new_v4().expect("a socket");
        probe.set_reuseaddr(true).expect("a socket option");
        if probe.bind((Ipv4Addr::LOCALHOST, port).into()).is_ok() {
            return port;
        }
    }
}

/// A fresh one-node cluster.
pub struct TestNode {
    child: Child,
    pub address: String,
    /// The address of the Redis port.
    pub redis: String,
    home: TempDir,
}

impl TestNode {
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a node with `settings` as environment variables.
    pub fn start_with(settings: &[(&str, &str)]) -> Self {
        let redis = format!("127.0.0.1:{}", free_port());
        let home = TempDir::with_prefix("qiang-load-test-").expect("a temporary directory");
        let address = format!("127.0.0.1:{}", free_port());
        let log = File::create(home.path().join("node.log")).expect("a log file");
        let child = Command::new(binary())
            .args(["serve", "--bootstrap", "--trust-local-processes", "--data-dir"])
            .arg(home.path().join("data"))
            .args(["--listen", &address])
            .args(["--peer-listen", &format!("127.0.0.1:{}", free_port())])
            .env("QIANG_STORAGE__WAL_WARM_BYTES", "1048576")
            .args(["--redis-listen", &redis])
            .envs(settings.iter().copied())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("the qiang binary starts");
        let node = Self { child, address, redis, home };
        let deadline = Instant::now() + START_TIMEOUT;
        let ca = settings.iter().find(|(name, _)| name.ends_with("TLS_CERTIFICATE"));
        while !ca.map_or_else(|| node.is_ready(), |(_, ca)| node.is_ready_with_tls(ca)) {
            assert!(Instant::now() < deadline, "the node is not ready");
            // This is only the polling interval.
            std::thread::sleep(Duration::from_millis(20));
        }
        node
    }

    fn is_ready(&self) -> bool {
        self.get("/readyz").is_some_and(|response| response.starts_with("HTTP/1.1 200"))
    }

    fn is_ready_with_tls(&self, ca: &str) -> bool {
        let credentials = Credentials::default().trusting(Some(ca.as_ref()));
        let address = format!("https://{}", self.address).parse();
        let node = AdminClient::new(address.expect("an address"), &credentials.expect("a CA"));
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        runtime.block_on(node.get("/readyz")).is_ok()
    }

    /// Sends a `GET` request and returns the raw response, including its headers.
    pub fn get(&self, path: &str) -> Option<String> {
        let mut stream = TcpStream::connect(&self.address).ok()?;
        let request = format!("GET {path} HTTP/1.1\r\nhost: n\r\nconnection: close\r\n\r\n");
        let mut response = String::new();
        stream.write_all(request.as_bytes()).ok()?;
        stream.read_to_string(&mut response).ok()?;
        Some(response)
    }

    /// Waits until the node has received grabs, then kills it.
    pub fn kill_after_first_grab(&mut self) {
        let deadline = Instant::now() + START_TIMEOUT;
        let got_grab = |response: String| response.contains("route=\"grabs\"");
        while !self.get("/metrics").is_some_and(got_grab) {
            assert!(Instant::now() < deadline, "the node received no grab");
            // This is only the polling interval.
            std::thread::sleep(Duration::from_millis(20));
        }
        self.child.kill().expect("a process of ours can be killed");
        self.child.wait().expect("a killed process ends");
    }

    /// Runs a workload against this node, with JSON output.
    pub fn load(&self, workload: &str, arguments: &[&str]) -> FinishedRun {
        load_at(&self.address, workload, arguments)
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
        assert_no_panic_in_logs(self.home.path());
    }
}

/// Runs `qiang-load` with these arguments.
pub fn qiang_load(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_qiang-load"));
    command.args(arguments).env("NO_COLOR", "1");
    command.output().expect("qiang-load starts")
}

/// Runs a workload against the node at `address`, with JSON output.
pub fn load_at(address: &str, workload: &str, arguments: &[&str]) -> FinishedRun {
    let fixed = ["run", workload, "--target", address, "-o", "json"];
    let output = qiang_load(&[&fixed, arguments].concat());
    FinishedRun {
        code: output.status.code(),
        errors: String::from_utf8_lossy(&output.stderr).into_owned(),
        summary: serde_json::from_slice(&output.stdout).unwrap_or_default(),
    }
}

/// The exit code and output of a finished run.
#[derive(Debug)]
pub struct FinishedRun {
    pub code: Option<i32>,
    pub errors: String,
    pub summary: Value,
}

impl FinishedRun {
    /// Asserts that the run succeeded with a clean audit.
    #[track_caller]
    pub fn clean(self) -> Self {
        assert_eq!(self.code, Some(0), "{}", self.errors);
        assert_eq!(self.summary["audit"]["differences"], 0);
        assert!(self.summary["broken"].is_null(), "{}", self.summary["broken"]);
        self
    }

    /// The number at a JSON pointer in the summary.
    #[track_caller]
    pub fn number(&self, path: &str) -> u64 {
        let found = self.summary.pointer(path).and_then(Value::as_u64);
        found.unwrap_or_else(|| panic!("no number at {path} of {}", self.summary))
    }

    /// The number of responses with this code.
    pub fn responses(&self, code: &str) -> u64 {
        let answers = self.summary["answers"].as_array().into_iter().flatten();
        let found = answers.filter(|code_count| code_count["code"] == code);
        found.filter_map(|code_count| code_count["count"].as_u64()).sum()
    }
}
