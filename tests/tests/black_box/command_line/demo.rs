//! `qiang demo`: one command starts a cluster with sample promotions. The cluster survives the
//! death of a node, can be operated as the help describes, and stops on Ctrl-C.
//!
//! Invariant: no node process outlives the demo.

use qiang_tests::{
    Client, ClusterPermit, RedisClient, Run, assert_no_panic, assert_no_panic_in_logs, binary,
    comes_true, free_port_range, run, run_with_closed_stdout, wait_until,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;
use tempfile::TempDir;

const READY_WITHIN: Duration = Duration::from_mins(1);
const ENDS_WITHIN: Duration = Duration::from_secs(20);
/// The timeout for a failover on a busy machine.
const FAILS_OVER_WITHIN: Duration = Duration::from_secs(20);

/// A running demo. It is killed on drop.
struct Demo {
    child: Child,
    /// `stop` hands these over to the caller.
    files: Option<Files>,
    base_port: u16,
    /// The nodes, from the JSON line that the demo printed.
    nodes: Vec<Value>,
}

/// A demo's folder and ports, which are kept across restarts.
struct Files {
    home: TempDir,
    /// Chosen at the first start.
    base_port: Option<u16>,
    _permit: ClusterPermit,
}

impl Files {
    fn new() -> Self {
        Self {
            home: tempfile::tempdir().expect("a temporary directory"),
            base_port: None,
            _permit: ClusterPermit::acquire(),
        }
    }

    fn err(&self) -> String {
        read(&self.home.path().join("err"))
    }

    /// Checks the demo, its nodes, and the extra processes that log to its folder.
    fn assert_no_panic(&self) {
        assert_no_panic("the demo", &self.err());
        assert_no_panic_in_logs(self.home.path());
        assert_no_panic_in_logs(&self.home.path().join("data"));
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        self.assert_no_panic();
    }
}

impl Demo {
    fn start(nodes: u16) -> Self {
        Self::start_in(Files::new(), nodes)
    }

    fn start_in(files: Files, nodes: u16) -> Self {
        Self::start_with(files, nodes, &[])
    }

    fn start_with(files: Files, nodes: u16, flags: &[&str]) -> Self {
        Self::start_expecting(files, nodes, &[&["--nodes", &nodes.to_string()], flags].concat())
    }

    /// Starts a demo whose `flags` must lead to this number of `nodes`.
    fn start_expecting(mut files: Files, nodes: u16, flags: &[&str]) -> Self {
        // A start overwrites the logs of the previous one.
        files.assert_no_panic();
        let (out, err) = (files.home.path().join("out"), files.home.path().join("err"));
        let base_port = *files.base_port.get_or_insert_with(|| free_port_range(nodes + 1));
        let mut child = Command::new(binary())
            .args(["demo", "-o", "json"])
            .args(["--base-port", &base_port.to_string(), "--data-dir"])
            .arg(files.home.path().join("data"))
            .args(flags)
            .env("QIANG_STORAGE__WAL_WARM_BYTES", "1048576")
            .stdin(Stdio::null())
            .stdout(File::create(&out).expect("a file"))
            .stderr(File::create(&err).expect("a file"))
            .spawn()
            .expect("the binary starts");
        let line = wait_until(READY_WITHIN, "one line of JSON", || {
            assert!(matches!(child.try_wait(), Ok(None)), "it ended: {}", read(&err));
            let text = read(&out);
            text.ends_with('\n').then_some(text).ok_or_else(|| read(&err))
        });
        assert_eq!(line.lines().count(), 1, "one line: {line}");
        let ready: Value = serde_json::from_str(&line).expect("a line of JSON");
        let reported = ready["nodes"].as_array().expect("nodes").clone();
        assert_eq!(reported.len(), usize::from(nodes), "{line}");
        Self { child, files: Some(files), base_port, nodes: reported }
    }

    fn files(&self) -> &Files {
        self.files.as_ref().expect("it has its files until it is stopped")
    }

    /// The process id of node `id`.
    fn pid(&self, id: usize) -> Pid {
        let pid = self.nodes[id - 1]["pid"].as_i64().and_then(|pid| i32::try_from(pid).ok());
        pid.and_then(Pid::from_raw).unwrap_or_else(|| panic!("no pid in {}", self.nodes[id - 1]))
    }

    /// Sends SIGKILL to node `id`.
    fn kill(&self, id: usize) {
        kill_process(self.pid(id), Signal::KILL).expect("a signal reaches the node");
    }

    fn signal(&self, signal: Signal) {
        let pid =
            i32::try_from(self.child.id()).ok().and_then(Pid::from_raw).expect("a process id");
        kill_process(pid, signal).expect("a signal reaches the demo");
    }

    /// The HTTP address of node `id`.
    fn address(&self, id: usize) -> &str {
        self.nodes[id - 1]["http"].as_str().expect("an address")
    }

    fn client(&self, id: usize) -> Client {
        Client::new(self.address(id))
    }

    /// Runs `qiang raft ARGUMENTS` against node `id`.
    fn raft(&self, id: usize, arguments: &[&str]) -> Run {
        self.cli(id, &[&["raft"], arguments].concat())
    }

    /// Runs `qiang ARGUMENTS` against node `id`.
    fn cli(&self, id: usize, arguments: &[&str]) -> Run {
        run(Command::new(binary())
            .args(arguments)
            .env("QIANG_SERVER", self.address(id))
            .env("NO_COLOR", "1"))
    }

    /// Runs `qiang status` until every group has a quorum. A leader briefly reports no quorum
    /// when a heartbeat response is late.
    fn status(&self, id: usize, more: &[&str]) -> Run {
        let arguments = [&["status"], more].concat();
        wait_until(FAILS_OVER_WITHIN, "every group has a quorum", || {
            self.cli(id, &arguments).if_ok()
        })
    }

    /// The cluster status according to node `id`.
    fn cluster(&self, id: usize) -> Value {
        self.client(id).get("/v1/cluster").expect(200)
    }

    /// Waits until node `via` reports the expected number of shards led by each node. After a stall
    /// of the machine, another node may lead for a while.
    #[track_caller]
    fn wait_for_leads(&self, via: usize, expected: &[(u64, u64)]) {
        wait_until(READY_WITHIN, "each node leads the expected number of shards", || {
            let leads = self.leads(via);
            (leads == expected).then_some(()).ok_or_else(|| format!("{leads:?}"))
        });
    }

    /// The number of shards that each node leads, according to node `via`.
    fn leads(&self, via: usize) -> Vec<(u64, u64)> {
        let cluster = self.cluster(via);
        let nodes = cluster["nodes"].as_array().expect("nodes");
        let number = |node: &Value, field: &str| node[field].as_u64().expect("a number");
        nodes.iter().map(|node| (number(node, "id"), number(node, "leads"))).collect()
    }

    /// Retries a grab on node `id` until it is granted. Retries are idempotent.
    fn grab_until_granted(&self, id: usize, order: &str, promotion: &str) {
        let client = self.client(id);
        wait_until(FAILS_OVER_WITHIN, "the grab is granted", || {
            let response = client.grab(order, "alice").of(promotion, 1).response();
            (response.status == 200).then_some(()).ok_or_else(|| response.to_string())
        });
    }

    fn wait_end(&mut self) -> ExitStatus {
        wait_until(ENDS_WITHIN, "the demo ends", || {
            self.child.try_wait().expect("a child").ok_or("it is still running".to_owned())
        })
    }

    /// Sends Ctrl-C, and asserts that the demo and all its nodes exit.
    fn stop(mut self) -> Files {
        self.signal(Signal::INT);
        let status = self.wait_end();
        assert_eq!(status.code(), Some(0), "a demo must exit with 0 on Ctrl-C: {status}");
        for id in 1..=self.nodes.len() {
            assert!(is_gone(self.pid(id)), "node {id} outlived the demo");
        }
        self.files.take().expect("it has its files until it is stopped")
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            self.signal(Signal::KILL);
            drop(self.child.wait());
        }
        if let (true, Some(files)) = (std::thread::panicking(), &self.files) {
            eprintln!("--- stderr of the demo ---\n{}", files.err());
        }
    }
}

/// A `qiang` process that the test starts itself. It is killed on drop.
struct ExtraProcess(Child);

impl ExtraProcess {
    /// Starts `qiang` with `arguments`, writing its output to `log`.
    fn start(arguments: &[String], log: &Path) -> Self {
        let log = File::create(log).expect("a file");
        let child = Command::new(binary())
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a second handle"))
            .stderr(log)
            .spawn()
            .expect("the binary starts");
        Self(child)
    }
}

impl Drop for ExtraProcess {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// An orphan that has exited stays a zombie if process 1 does not reap it, as in many containers.
fn is_gone(pid: Pid) -> bool {
    let status = read(Path::new(&format!("/proc/{}/status", pid.as_raw_nonzero())));
    status.is_empty() || (status.contains("State:\tZ") && status.contains("Threads:\t1\n"))
}

/// Covers the checks that depend on the demo, and not on this machine's disk, memory or clock.
fn assert_own_choices_pass_the_checks(client: &Client) {
    let check = |query: &str, name: &str| {
        let response = client.get(&format!("/v1/cluster/checks{query}")).expect(200);
        let mut checks = response["checks"].as_array().expect("a list").iter();
        checks.find(|check| check["name"] == name).expect("a known check").clone()
    };

    for name in ["backup", "sinks", "certificates", "tokens"] {
        let check = check("", name);
        assert!(check["status"] == "ok" && check["not_applicable"] == true, "{check}");
    }
    assert_eq!(check("?archive=/srv/archive", "backup")["status"], "failed");

    wait_until(READY_WITHIN, "the samples have no likely mistake", || {
        let check = check("", "promotions");
        (check["status"] == "ok").then_some(()).ok_or_else(|| check.to_string())
    });
}

#[test]
fn a_demo_is_a_cluster_with_sample_promotions_that_stops_on_ctrl_c() {
    let demo = Demo::start(4);
    for (node, dc) in demo.nodes.iter().zip(["a", "a", "b", "b"]) {
        for field in ["id", "http", "peer", "pid", "data_dir"] {
            assert!(!node[field].is_null(), "no {field} in {node}");
        }
        assert_eq!(node["dc"], dc, "{node}");
    }
    assert!((1..=4).all(|id| !is_gone(demo.pid(id))), "each node must be a running process");
    // Nodes share the cores. If each used all of them, they would compete.
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let share = format!("QIANG_RUNTIME__THREADS={}\0", (cores / 4).max(1));
    for id in 1..=4 {
        let pid = demo.pid(id).as_raw_nonzero();
        let environment = read(Path::new(&format!("/proc/{pid}/environ")));
        assert!(environment.contains(&share), "node {id}: {environment:?}");
    }
    // Every node reports that one node in data centre a leads all shards.
    for via in [1, 4] {
        demo.wait_for_leads(via, &[(1, 16), (2, 0), (3, 0), (4, 0)]);
    }
    assert_own_choices_pass_the_checks(&demo.client(4));
    let promotions = demo.client(1).get("/v1/promotions?state=active").expect(200);
    let mut active = promotions["promotions"].as_array().expect("a list").iter();
    assert!(active.all(|sale| sale["ends_at"].is_string()), "{promotions}");
    let first = promotions["promotions"][0]["promotion_id"].as_str();
    let first = first.unwrap_or_else(|| panic!("no active sample promotion: {promotions}"));
    demo.client(4).grab("o-1", "alice").of(first, 1).granted();
    demo.client(2).grab("o-1", "alice").of(first, 1).replayed();
    demo.stop();
}

#[test]
fn a_demo_in_three_zones_passes_the_checks_and_sells_without_its_first_zone() {
    let demo = Demo::start_expecting(Files::new(), 3, &["--three-zones"]);
    let dcs: Vec<&Value> = demo.nodes.iter().map(|node| &node["dc"]).collect();
    assert_eq!(dcs, ["a", "b", "witness"]);

    assert_own_choices_pass_the_checks(&demo.client(1));
    wait_until(READY_WITHIN, "the layout passes the checks", || {
        let response = demo.client(1).get("/v1/cluster/checks").expect(200);
        let checks = response["checks"].as_array().expect("a list");
        let passes = |name: &str| {
            checks.iter().any(|check| check["name"] == name && check["status"] == "ok")
        };
        let passed = ["nodes", "redundancy", "leader", "settings"].into_iter().all(passes);
        passed.then_some(()).ok_or_else(|| response.to_string())
    });
    run(Command::new(binary()).args(["check", "--server", demo.address(1)])).exits(0);

    demo.grab_until_granted(1, "o-1", "open");
    demo.kill(1);
    demo.grab_until_granted(2, "o-2", "open");
    demo.client(3).grab("o-1", "alice").of("open", 1).replayed();
    demo.stop();
}

#[test]
fn every_sample_has_a_sku_and_is_sold_with_or_without_it() {
    let demo = Demo::start(1);
    let client = demo.client(1);
    let list = client.get("/v1/promotions").expect(200);
    let samples = list["promotions"].as_array().expect("a list");
    assert_eq!(samples.len(), 7, "{list}");

    for sample in samples {
        let id = sample["promotion_id"].as_str().expect("an id");
        assert!(sample["sku_ids"][0].is_string(), "{sample}");
        if sample["state"] == "scheduled" {
            continue;
        }

        client.grab(id, "alice").of(id, 1).granted();
        let mut with_sku = client.grab(&format!("{id}-with-sku"), "bob").of(id, 1).body();
        with_sku["items"][0]["sku_ids"] = sample["sku_ids"].clone();
        client.post("/v1/grabs", &with_sku).expect(200);
    }
    demo.stop();
}

#[test]
fn the_grabs_that_a_demo_prints_are_granted_as_printed() {
    let files = Files::new();
    let (out, data) = (files.home.path().join("out"), files.home.path().join("data"));
    let base_port = free_port_range(1).to_string();
    let data = data.to_str().expect("a UTF-8 path");
    let arguments = ["demo", "--nodes", "1", "--base-port", &base_port, "--data-dir", data];
    let _demo = ExtraProcess::start(&arguments.map(str::to_owned), &out);
    let printed = wait_until(READY_WITHIN, "the demo has printed its examples", || {
        let printed = read(&out);
        if printed.contains("Ctrl-C stops the demo.") { Ok(printed) } else { Err(printed) }
    });
    let console = format!("Web console: http://127.0.0.1:{base_port}\n");
    assert!(printed.contains(&console), "{printed}");

    let (_, arguments) = printed
        .lines()
        .find_map(|line| line.split_once(" grab --"))
        .unwrap_or_else(|| panic!("no line for qiang grab in {printed}"));
    for flag in ["--replace", "--revision 1", "--sku", "--total"] {
        assert!(arguments.contains(flag), "no {flag} in {arguments}");
    }
    let granted = run(Command::new(binary()).args(format!("grab --{arguments}").split(' ')));
    assert!(granted.ok().contains("granted"), "{granted}");

    let (port, command) = printed
        .lines()
        .find_map(|line| line.trim().strip_prefix("redis-cli -p ")?.split_once(' '))
        .unwrap_or_else(|| panic!("no line for redis-cli in {printed}"));
    let response = RedisClient::connect(&format!("127.0.0.1:{port}")).call(command);
    assert!(response.contains(r#""outcome":"granted""#), "{response}");
    let help = run(Command::new(binary()).args(["demo", "--help"]));
    assert!(help.ok().contains("Redis"), "{help}");
}

#[test]
fn no_node_outlives_a_demo_that_is_killed() {
    let mut demo = Demo::start(2);
    demo.signal(Signal::KILL);
    demo.child.wait().expect("a killed child ends");
    for id in 1..=2 {
        let pid = demo.pid(id);
        assert!(comes_true(ENDS_WITHIN, || is_gone(pid)), "node {id} outlived the demo");
    }
}

#[test]
fn a_single_node_demo_exits_when_its_node_dies_and_reports_it() {
    let mut demo = Demo::start(1);
    demo.kill(1);
    let status = demo.wait_end();
    assert_eq!(status.code(), Some(5), "{status}");
    let reported = demo.files().err();
    assert!(reported.contains("node 1"), "the message does not name the node: {reported}");
}

#[test]
fn a_node_that_is_killed_does_not_end_a_demo_and_comes_back_by_the_printed_command() {
    let demo = Demo::start(4);
    demo.grab_until_granted(1, "o-1", "open");
    demo.kill(1);
    demo.grab_until_granted(2, "o-2", "open");
    demo.client(2).grab("o-1", "alice").of("open", 1).replayed();

    let reported = wait_until(ENDS_WITHIN, "the death is reported", || {
        let reported = demo.files().err();
        let line = reported.lines().find(|line| line.contains(" serve "));
        line.map(|line| line.trim().to_owned()).ok_or(reported.clone())
    });
    // Splitting at spaces works, because the test's folder needs no shell quoting.
    let arguments: Vec<String> = reported.split(' ').skip(1).map(str::to_owned).collect();
    assert!(arguments.contains(&"--node-id".to_owned()), "a command line: {reported}");
    let _back = ExtraProcess::start(&arguments, &demo.files().home.path().join("back.log"));
    demo.wait_for_leads(2, &[(1, 16), (2, 0), (3, 0), (4, 0)]);
    demo.client(1).grab("o-2", "alice").of("open", 1).replayed();
    demo.stop();
}

#[test]
fn a_demo_restarts_on_its_data_only_with_the_same_number_of_nodes() {
    let demo = Demo::start(2);
    demo.grab_until_granted(2, "o-1", "open");
    let revision = demo.cluster(1)["revision"].clone();
    let files = demo.stop();

    let refused = run(Command::new(binary())
        .args(["demo", "--nodes", "4", "--data-dir"])
        .arg(files.home.path().join("data")));
    refused.fails_naming(2, &["--nodes 2"]);

    let demo = Demo::start_in(files, 2);
    demo.client(1).grab("o-1", "alice").of("open", 1).replayed();
    let cluster = demo.cluster(1);
    assert_eq!(cluster["revision"], revision, "nothing was added again");
    demo.stop();
}

#[test]
fn the_cluster_of_a_demo_is_operated_from_the_command_line() {
    let demo = Demo::start(4);
    let status = demo.status(1, &[]);
    let head = status.ok().lines().next().unwrap_or_default();
    let columns: Vec<&str> = head.split_whitespace().collect();
    let expected =
        ["ID", "NAME", "DC", "ADDRESS", "STATE", "VOTER", "ROLE", "COMMIT", "LAG", "DISK-FREE"];
    assert_eq!(columns, expected, "{status}");
    assert_eq!(status.stdout.lines().count(), 5, "{status}");
    let reported = demo.status(3, &["-o", "json"]);
    assert_eq!(reported.json()["revision"], demo.cluster(3)["revision"]);

    demo.raft(3, &["drain", "1"]).ok();
    demo.wait_for_leads(1, &[(1, 0), (2, 16), (3, 0), (4, 0)]);
    demo.raft(3, &["drain", "1"]).fails_naming(1, &["cluster_refused"]);
    demo.raft(3, &["drain", "1", "--undo"]).ok();
    demo.raft(1, &["move-leaders", "--dc", "b"]).ok();
    demo.wait_for_leads(4, &[(1, 0), (2, 0), (3, 16), (4, 0)]);
    demo.raft(1, &["move-leaders", "--dc", "nowhere"]).fails_naming(1, &["nowhere"]);
    let moved = demo.raft(2, &["transfer-leader", "1"]);
    assert_eq!(moved.ok().trim(), "node 1 leads all shards");
    assert!(moved.stderr.ends_with("to node 1: done\n"), "{moved}");
    assert!(!moved.stderr.contains("shards"), "{moved}");
    demo.wait_for_leads(4, &[(1, 16), (2, 0), (3, 0), (4, 0)]);
    assert_eq!(demo.cluster(4)["shards"][3]["leader"], 1);
    demo.raft(2, &["transfer-leader", "9"]).fails_naming(1, &["node_not_found"]);
    let planned = demo.raft(2, &["rebalance", "--dry-run", "-o", "json"]);
    planned.ok();
    let moves = planned.json()["moves"].as_array().cloned();
    let moved = moves.into_iter().flatten().map(|planned| planned["group"].clone());
    let all = (0..16).map(|number: u8| json!(number.to_string()));
    assert!(moved.eq(all), "{planned}");
    demo.raft(2, &["rebalance"]).ok();
    demo.wait_for_leads(4, &[(1, 0), (2, 0), (3, 16), (4, 0)]);
    let nothing = demo.raft(2, &["rebalance", "--dry-run", "-o", "json"]);
    assert_eq!(nothing.json()["moves"], json!([]));
    demo.client(1).grab("o-1", "alice").of("open", 1).granted();
    demo.kill(4);
    let to_the_dead = wait_until(FAILS_OVER_WITHIN, "the transfer is accepted", || {
        demo.raft(2, &["transfer-leader", "4", "--no-wait"]).if_ok()
    });
    let has_reason = to_the_dead.stderr.contains("node 4 is unreachable");
    assert!(has_reason, "{to_the_dead}");
    demo.stop();
}

#[test]
fn a_node_is_added_to_a_demo_and_another_removed() {
    let demo = Demo::start(4);
    let http = format!("127.0.0.1:{}", demo.base_port + 4);
    let peer = format!("127.0.0.1:{}", demo.base_port + 104);
    let add = |flags: &[&str]| {
        let mut arguments = vec!["add-node", "5", "--address", &peer];
        arguments.extend(flags);
        demo.raft(1, &arguments)
    };
    // The node is not running yet.
    add(&["--dc", "b"]).fails_naming(1, &[&peer]);
    let data = demo.files().home.path().join("data").join("node-5");
    let join = demo.nodes[0]["peer"].as_str().expect("an address");
    let serve = [
        "serve",
        "--node-id",
        "5",
        "--dc",
        "b",
        "--data-dir",
        data.to_str().expect("a UTF-8 path"),
        "--listen",
        &http,
        "--peer-listen",
        &peer,
        "--join",
        join,
        "--demo",
    ];
    let serve: Vec<String> = serve.iter().map(|word| (*word).to_owned()).collect();
    let _five = ExtraProcess::start(&serve, &demo.files().home.path().join("five.log"));
    let client = Client::new(&http);
    wait_until(READY_WITHIN, "node 5 waits to be added", || match client.try_get("/readyz") {
        Ok(response) if response.text.contains("add-node") => Ok(()),
        Ok(response) => Err(response.to_string()),
        Err(error) => Err(error.to_string()),
    });
    add(&["--dc", "a"]).fails_naming(1, &["data centre"]);
    add(&["--dc", "c"]).fails_naming(1, &["third"]);
    let added = add(&["--dc", "b"]);
    assert!(added.ok().contains("node 5 serves"), "{added}");
    assert!(added.stderr.contains("node 5 joins: done"), "no progress was printed: {added}");
    client.get("/readyz");
    client.grab("o-1", "alice").of("open", 1).granted();
    let repeated = add(&["--dc", "b"]);
    assert!(repeated.ok().contains("node 5 serves"), "{repeated}");
    add(&["--dc", "b", "--learner"]).fails_naming(1, &["already a member"]);

    demo.raft(1, &["remove-node", "4"]).fails_naming(2, &["--yes"]);
    demo.raft(4, &["remove-node", "4", "--yes"]).fails_naming(2, &["--server"]);
    demo.raft(1, &["remove-node", "4", "--yes"]).ok();
    let ids: Vec<u64> = demo.leads(1).into_iter().map(|(id, _)| id).collect();
    assert_eq!(ids, [1, 2, 3, 5]);
    demo.raft(1, &["remove-node", "4", "--yes"]).fails_naming(1, &["node_not_found"]);
    client.grab("o-1", "alice").of("open", 1).replayed();
    demo.stop();
}

#[test]
fn a_lost_data_centre_is_shown_and_recovered_from_the_command_line() {
    let demo = Demo::start(4);
    demo.grab_until_granted(1, "o-1", "open");
    demo.raft(3, &["recover", "--dc", "b", "--yes"]).fails_naming(1, &["recovery_refused"]);
    demo.kill(1);
    demo.kill(2);
    let status = demo.cli(3, &["status"]);
    status.fails_naming(6, &["2 of 2 groups"]);
    // A script that closes the pipe early gets the same exit code and message.
    let mut status_unread = Command::new(binary());
    status_unread.args(["status", "--server", demo.address(3)]);
    run_with_closed_stdout(&mut status_unread).fails_naming(6, &["2 of 2 groups"]);
    let silent = status.stdout.lines().filter(|line| line.contains("unreachable"));
    assert_eq!(silent.count(), 2, "{status}");
    let planned = demo.raft(3, &["rebalance", "--dry-run"]);
    assert!(planned.ok().contains("node 2 is unreachable"), "{planned}");
    demo.raft(3, &["recover", "--dc", "b"]).fails_naming(2, &["nodes 1 and 2", "--yes"]);
    let recovered = demo.raft(3, &["recover", "--dc", "b", "--yes", "-o", "json"]);
    recovered.ok();
    let reported = recovered.json();
    assert_eq!(
        (&reported["survivors"], &reported["abandoned"], &reported["groups"]),
        (&json!([3, 4]), &json!([1, 2]), &json!(17)),
        "{recovered}"
    );
    demo.grab_until_granted(4, "o-2", "open");
    demo.client(3).grab("o-1", "alice").of("open", 1).replayed();
    demo.status(3, &[]);
    demo.stop();
}

#[test]
fn a_stale_read_returns_the_replica_state_and_its_lag() {
    let demo = Demo::start(2);
    demo.grab_until_granted(1, "o-1", "open");
    let path = "/v1/promotions/open?consistency=stale";
    let client = demo.client(2);
    wait_until(FAILS_OVER_WITHIN, "the replica has the grab", || {
        let response = client.get(path);
        // The replica may not have applied the promotion's creation yet.
        if response.status == 404 {
            return Err(response.to_string());
        }
        let view = response.expect(200);
        let stale = &view["stale"];
        assert!(stale["applied_index"].is_u64() && stale["lag_entries"].is_u64(), "{view}");
        (view["remaining"] == 999).then_some(()).ok_or_else(|| view.to_string())
    });
    client.get("/v1/promotions/nowhere?consistency=stale").refused(404, "promotion_not_found");
    client.get("/v1/promotions/open?consistency=fresh").invalid_field("consistency");
    demo.stop();
}

#[test]
fn simulated_buyers_use_only_their_own_promotion_and_outlast_a_node() {
    let demo = Demo::start_with(Files::new(), 4, &["--traffic"]);
    let client = demo.client(4);
    let wait_for_more = |counter: &str, than: u64| {
        wait_until(READY_WITHIN, counter, || {
            let live = client.get("/v1/promotions/live");
            let value = live.json()[counter].as_u64();
            value.filter(|value| *value > than).ok_or_else(|| live.to_string())
        })
    };
    wait_for_more("confirmed", 0);
    assert_own_choices_pass_the_checks(&client);

    demo.kill(1);
    // After the failover, no grab that node 1 had received is still to come.
    demo.grab_until_granted(4, "after-the-failover", "live");
    let granted = wait_for_more("granted", 0);
    wait_for_more("granted", granted);

    let all = wait_until(READY_WITHIN, "the promotions", || {
        let list = client.get("/v1/promotions");
        let promotions = list.json()["promotions"].as_array().cloned();
        promotions.ok_or_else(|| list.to_string())
    });
    let sold = all.iter().filter(|promotion| promotion["granted"] != 0);
    let sold: Vec<_> = sold.map(|promotion| &promotion["promotion_id"]).collect();
    assert_eq!(sold, ["live"]);
}
