//! The shell examples of the manual work as printed.
//!
//! The `sh` blocks of an API page run in order against a new node, and every request must succeed.
//! A block directly below an `sh` block is the expected output, with the placeholders of
//! `readme.rs`. In that output, a line that starts with a space continues the previous line.
//! `route_examples.rs` checks that every route has such an example.

use qiang_tests::{Node, Run, TestCa, binary, matches_printed, run, skip, wait_until};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const TOKEN: &str = "admin-0123456789abcdef0123456789abcdef";

const WITHIN: Duration = Duration::from_mins(1);

/// An `sh` block, and the block right below it.
pub(super) struct Example {
    pub(super) commands: String,
    pub(super) printed: Option<Vec<String>>,
}

pub(super) fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

pub(super) fn examples(text: &str) -> Vec<Example> {
    let example = |rest: &str| {
        let (commands, below) = rest.split_once("```\n").expect("the end of a block");
        let printed = below.strip_prefix("```").map(|block| {
            let (block, _) = block.split_once("```").expect("the end of a block");
            block.replace("\n ", "").lines().skip(1).map(str::to_owned).collect()
        });
        Example { commands: commands.to_owned(), printed }
    };
    text.split("```sh\n").skip(1).map(example).collect()
}

/// Reads a page, or with `PAGE#HEADING` only the text between that heading and the next one.
fn read(page: &str) -> String {
    let (page, heading) = page.split_once('#').unwrap_or((page, ""));
    let text = fs::read_to_string(root().join("docs").join(page)).expect("the page");
    if heading.is_empty() {
        return text;
    }
    let start = text.split_once(&format!("# {heading}\n"));
    let (_, rest) = start.expect("the heading");
    rest.split("\n##").next().unwrap_or(rest).to_owned()
}

impl Example {
    pub(super) fn compare(&self, run: &Run, code: i32) -> Result<(), String> {
        let is_printed = |printed: &Vec<String>| matches_printed(printed, &run.stdout);
        let is_so = run.code == Some(code) && self.printed.as_ref().is_none_or(is_printed);
        is_so.then_some(()).ok_or_else(|| format!("expected {:?} of {run}", self.printed))
    }
}

/// The environment in which the examples of one page run.
struct Sandbox {
    /// Addresses that the page prints, each with the address that replaces it.
    addresses: Vec<(&'static str, String)>,
    /// The working directory, which contains `authority.pem`.
    authority: TestCa,
    node: Node,
}

impl Sandbox {
    fn new() -> Self {
        let node = Node::start();
        Self {
            addresses: vec![("127.0.0.1:7400", node.http_address())],
            authority: TestCa::new(),
            node,
        }
    }

    /// Reads a page or a section, with the addresses of this sandbox.
    fn read(&self, page: &str) -> String {
        let addresses = self.addresses.iter();
        addresses.fold(read(page), |text, (printed, real)| text.replace(printed, real))
    }

    /// Runs every `sh` block of a page in order, and compares the output.
    #[track_caller]
    fn run_examples(&self, page: &str) {
        let examples = examples(&self.read(page));
        assert!(!examples.is_empty(), "{page} has no examples");
        for example in examples {
            // The event stream never ends, so curl times out and exits with 28.
            let streams = example.commands.contains("/v1/events");
            let (seconds, code) = if streams { (1, 28) } else { (60, 0) };
            let curl = format!("curl() {{ command curl --fail-with-body -m {seconds} \"$@\"; }}");
            let attempt = || {
                let mut shell = Command::new("bash");
                shell.args(["-ec", &format!("{curl}\n{}", example.commands)]);
                shell.current_dir(self.authority.file("")).env("TOKEN", TOKEN).env("no_proxy", "*");
                example.compare(&run(&mut shell), code)
            };
            // These examples only read, and may run before the node is ready for them.
            let lags = ["https://", "/v1/timeline"].map(|part| example.commands.contains(part));
            if streams || lags.contains(&true) {
                wait_until(WITHIN, "the example works", attempt);
            } else if let Err(why) = attempt() {
                panic!("{page}: {why}");
            }
        }
    }
}

#[test]
fn the_api_examples_work_as_printed() {
    for page in [
        "reference/grabs.md",
        "reference/orders.md",
        "reference/carts.md",
        "reference/erasure.md",
        "reference/paid-orders.md",
        "reference/promotions.md",
        "reference/availability.md",
        "reference/timeline.md",
        "reference/spreadsheet-formats.md",
        "reference/changes.md",
        "reference/flows.md",
        "reference/audit.md",
    ] {
        Sandbox::new().run_examples(page);
    }
}

#[test]
fn the_authentication_example_works_as_printed() {
    let mut sandbox = Sandbox::new();
    let authority = &sandbox.authority;
    let mut secured = Node::builder()
        .env("QIANG_HTTP__TLS_CERTIFICATE", &authority.file("node.pem"))
        .env("QIANG_HTTP__TLS_KEY", &authority.file("node.key"))
        .env("QIANG_HTTP__ADMIN_TOKENS", TOKEN)
        .prepare();
    secured.launch(true);
    let address = ("node-1.example:7400", secured.http_address());
    sandbox.addresses.push(address);
    sandbox.run_examples("reference/conventions.md");
}

#[test]
fn the_cluster_api_examples_work_as_printed() {
    let mut sandbox = Sandbox::new();
    let mut fifth = Node::builder().node_id(5, "a").join(&sandbox.node.peer_address()).prepare();
    fifth.launch(false);
    wait_until(WITHIN, "node 5 runs", || fifth.cli(&["health", "--live"]).if_ok());
    let address = ("127.0.0.1:7504", fifth.peer_address());
    sandbox.addresses.push(address);
    // The other changes of the cluster need several nodes or a disaster. `route_examples.rs`
    // validates their responses.
    for page in [
        "reference/cluster.md",
        "reference/metrics.md",
        "reference/archive.md",
        "reference/cluster-changes.md#Preview a rebalance",
        "reference/cluster-changes.md#Finalize an upgrade",
        "reference/cluster-changes.md#Add a node",
    ] {
        sandbox.run_examples(page);
    }
}

/// The sections that set a node up are run as root, on what `clean_machine.sh` makes of this one.
#[test]
fn a_node_is_set_up_on_a_clean_machine_as_operations_says() {
    let sections = [
        "operations/install.md#Other systems",
        "reference/manual-setup.md#Create the first token",
        "reference/manual-setup.md#A single node",
        "reference/manual-setup.md#Create a certificate",
        "reference/manual-setup.md#Open a node to the network",
        "reference/manual-setup.md#Connect the command line",
        "operations/backup.md#Single backup",
    ];
    let commands: String = sections
        .into_iter()
        .flat_map(|section| examples(&read(section)))
        .map(|example| example.commands)
        .collect();
    let home = tempfile::tempdir().expect("a temporary directory");
    let set_up = run(Command::new("unshare")
        .env_clear()
        .args(["--mount", "--net", "--pid", "--kill-child", "bash", "-ec"])
        .args([include_str!("clean_machine.sh"), "clean_machine.sh", &commands])
        .args([&binary(), root(), home.path()]));
    if !set_up.stdout.contains("the machine is clean") {
        return skip(&format!(
            "a clean machine needs root, namespaces and overlays: {}",
            set_up.stderr
        ));
    }
    assert_eq!(set_up.code, Some(0), "{}\n{}", set_up.stdout, set_up.stderr);
}
