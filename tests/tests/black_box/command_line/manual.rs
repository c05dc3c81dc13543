//! The examples of docs/api.md and docs/operations.md work as printed.
//!
//! Every `sh` block of docs/api.md is run, in order, against one node; no request may be refused. A
//! block right below it is what it prints, with the placeholders of `readme.rs`; a line that begins
//! with a blank continues the one above.

use qiang_tests::{Authority, Node, Run, binary, matches_printed, not_tested, run, wait_until};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const TOKEN: &str = "admin-0123456789abcdef0123456789abcdef";

const WITHIN: Duration = Duration::from_mins(1);

/// An `sh` block, and the block right below it.
struct Example {
    commands: String,
    printed: Option<Vec<String>>,
}

fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

fn examples(text: &str) -> Vec<Example> {
    let example = |rest: &str| {
        let (commands, below) = rest.split_once("```\n").expect("the end of a block");
        let printed = below.strip_prefix("```").map(|block| {
            let (block, _) = block.split_once("```").expect("the end of a block");
            block
                .replace("\n ", "")
                .lines()
                .skip(1)
                .map(str::to_owned)
                .collect()
        });
        Example {
            commands: commands.to_owned(),
            printed,
        }
    };
    text.split("```sh\n").skip(1).map(example).collect()
}

impl Example {
    fn compare(&self, run: &Run, code: i32) -> Result<(), String> {
        let is_printed = |printed: &Vec<String>| matches_printed(printed, &run.stdout);
        let is_so = run.code == Some(code) && self.printed.as_ref().is_none_or(is_printed);
        is_so
            .then_some(())
            .ok_or_else(|| format!("expected {:?} of {run}", self.printed))
    }
}

#[test]
fn every_example_of_the_api_works_as_printed() {
    let node = Node::start();
    let mut fifth = Node::builder()
        .number(5, "a")
        .join(&node.peer_address())
        .prepare();
    fifth.launch(false);
    let authority = Authority::new();
    let mut secured = Node::builder()
        .env("QIANG_HTTP__TLS_CERTIFICATE", &authority.file("node.pem"))
        .env("QIANG_HTTP__TLS_KEY", &authority.file("node.key"))
        .env("QIANG_HTTP__ADMIN_TOKENS", TOKEN)
        .prepare();
    secured.launch(true);
    wait_until(WITHIN, "node 5 runs", || {
        fifth.cli(&["health", "--live"]).if_ok()
    });
    let text = fs::read_to_string(root().join("docs/api.md"))
        .expect("the page")
        .replace("127.0.0.1:7400", &node.http_address())
        .replace("127.0.0.1:7504", &fifth.peer_address())
        .replace("node-1.example:7400", &secured.http_address());
    let examples = examples(&text);
    assert!(examples.len() >= 15, "only {} examples", examples.len());
    for example in examples {
        // Events have no end: curl leaves after a while, with 28.
        let listens = example.commands.contains("/v1/events");
        let (seconds, code) = if listens { (1, 28) } else { (60, 0) };
        let curl = format!("curl() {{ command curl --fail-with-body -m {seconds} \"$@\"; }}");
        let attempt = || {
            let mut shell = Command::new("bash");
            shell.args(["-ec", &format!("{curl}\n{}", example.commands)]);
            shell
                .current_dir(authority.file(""))
                .env("TOKEN", TOKEN)
                .env("no_proxy", "*");
            example.compare(&run(&mut shell), code)
        };
        // What only reads may come too early.
        if listens || example.commands.contains("https://") {
            wait_until(WITHIN, "the example works", attempt);
        } else if let Err(why) = attempt() {
            panic!("{why}");
        }
    }
}

/// The sections that set a node up are run as root, on what `clean_machine.sh` makes of this one.
#[test]
fn a_node_is_set_up_on_a_clean_machine_as_operations_says() {
    let text = fs::read_to_string(root().join("docs/operations.md")).expect("the page");
    let section = |heading: &str| {
        let (_, rest) = text
            .split_once(&format!("# {heading}\n"))
            .expect("the section");
        examples(rest.split("\n##").next().unwrap_or(rest))
    };
    let sections = [
        "Other systems",
        "Tokens and certificates",
        "Of the whole cluster",
        "Backups",
    ];
    let commands: String = sections
        .into_iter()
        .flat_map(section)
        .map(|example| example.commands)
        .collect();
    let home = tempfile::tempdir().expect("a temporary directory");
    let set_up = run(Command::new("unshare")
        .env_clear()
        .args(["--mount", "--net", "--pid", "--kill-child", "bash", "-ec"])
        .args([
            include_str!("clean_machine.sh"),
            "clean_machine.sh",
            &commands,
        ])
        .args([&binary(), root(), home.path()]));
    if !set_up.stdout.contains("the machine is clean") {
        return not_tested(&format!(
            "a clean machine needs root, namespaces and overlays: {}",
            set_up.stderr
        ));
    }
    assert_eq!(set_up.code, Some(0), "{}\n{}", set_up.stdout, set_up.stderr);
}
