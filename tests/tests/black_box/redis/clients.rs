//! Real Redis clients. The examples in the Redis guide run unchanged with clients from PyPI and
//! npm. Jedis is in neither registry, so a recorded session is replayed instead.

use super::serving;
use qiang_tests::{Node, RedisClient, Run, TestCa, free_port, run, skip, skip_missing, wait_until};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// The client versions that the examples were written for.
const REDIS_PY: &str = "redis==8.2.1";
const NODE_CLIENTS: [&str; 2] = ["redis@6.4.0", "ioredis@6.2.0"];

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// Long enough for a start on a loaded machine.
const STARTS_WITHIN: Duration = Duration::from_mins(1);

fn root() -> PathBuf {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().expect("tests/ lies in the root").to_owned()
}

/// A node with the promotion `phone`.
fn selling() -> (Node, String) {
    let (node, address) = serving(Node::builder());
    node.promotion("phone").quantity(100).create();
    (node, address)
}

/// The examples in one language, each with the expected output that its comments give.
fn examples(language: &str, comment: &str) -> Vec<(String, String)> {
    let manual = fs::read_to_string(root().join("docs/guides/from-redis.md")).expect("the manual");
    let begins = format!("```{language}\n");
    let blocks = manual.split(&begins).skip(1);
    let code = blocks.map(|block| block.split("```").next().unwrap_or_default());
    let printed = |code: &str| -> String {
        let lines = code.lines();
        let lines = lines.filter(|line| line.contains("print(") || line.contains(".log("));
        let said = lines.filter_map(|line| line.split_once(comment));
        said.flat_map(|(_, said)| [said, "\n"]).collect()
    };
    code.map(|code| (code.to_owned(), printed(code))).collect()
}

/// Runs the examples against the Redis port `port`. They run in the repository root, because they
/// load the Lua script from there.
#[track_caller]
fn try_examples(port: &str, language: &str, comment: &str, run_code: impl Fn(&str) -> Run) {
    let examples = examples(language, comment);
    assert!(!examples.is_empty(), "no example in {language}");
    for (code, printed) in examples {
        assert!(!printed.is_empty(), "it prints nothing: {code}");
        let done = run_code(&code.replace("6379", port));
        assert_eq!(done.stdout, printed, "{done:?}");
        assert_eq!(done.code, Some(0), "{done:?}");
    }
}

/// Whether `probe` succeeds. If not, marks the test as skipped because `package` is missing.
fn is_installed(probe: &mut Command, package: &str) -> bool {
    let succeeded = probe.output().is_ok_and(|output| output.status.success());
    if !succeeded {
        skip_missing(package);
    }
    succeeded
}

/// Whether the tests run under `.ci/run`, which always requires some programs.
fn is_strict() -> bool {
    std::env::var_os("TEST_REQUIRED_PROGRAMS").is_some_and(|programs| !programs.is_empty())
}

/// Downloads client libraries. If that fails, as it does offline, fails the test if they are
/// `required`, and otherwise marks it as skipped.
fn download(install: &mut Command, libraries: &str, required: bool) -> bool {
    let output = install.output().expect("the package manager starts");
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(!required, "cannot download {libraries}: {errors}");
        let reason = errors.trim().lines().last().unwrap_or("no error message");
        skip(&format!("cannot download {libraries}: {reason}"));
    }
    output.status.success()
}

#[test]
#[should_panic(expected = "cannot download a library")]
fn a_failed_download_of_required_libraries_fails_the_test() {
    download(&mut Command::new("false"), "a library", true);
}

/// The folder of the client libraries, which the tests share.
pub(super) const HOME: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/redis-clients");

/// Runs `install` unless it has already succeeded in this process. Returns whether it has.
fn install_once(succeeded: &Mutex<bool>, install: impl FnOnce() -> bool) -> bool {
    let mut succeeded = succeeded.lock().unwrap_or_else(PoisonError::into_inner);
    *succeeded = *succeeded || install();
    *succeeded
}

/// Installs redis-py into [`HOME`]. Returns the interpreter, or `None` if the test must be skipped.
pub(super) fn install_redis_py() -> Option<PathBuf> {
    static SUCCEEDED: Mutex<bool> = Mutex::new(false);
    let venv = Path::new(HOME).join("venv");
    let python = venv.join("bin/python");
    let mut create = Command::new("python3");
    create.args(["-m", "venv", "--clear"]).arg(venv);
    let mut install = Command::new(&python);
    install.args(["-m", "pip", "install", "--quiet", "--no-compile", REDIS_PY]);
    let is_there = install_once(&SUCCEEDED, || {
        is_installed(&mut create, "python3-venv") && download(&mut install, "redis-py", is_strict())
    });
    is_there.then_some(python)
}

/// Installs node-redis and ioredis into [`HOME`]. Returns false if the test must be skipped.
pub(super) fn install_node_clients() -> bool {
    static SUCCEEDED: Mutex<bool> = Mutex::new(false);
    let mut install = Command::new("npm");
    install.args(["install", "--silent", "--no-audit", "--no-fund", "--prefix"]);
    install.arg(HOME).args(NODE_CLIENTS);
    install_once(&SUCCEEDED, || {
        is_installed(Command::new("npm").arg("--version"), "npm")
            && download(&mut install, "node-redis and ioredis", is_strict())
    })
}

/// Runs the Python and Node.js examples of the Redis guide. Their promotion must exist.
pub(crate) fn run_guide_examples(port: &str) {
    if let Some(python) = install_redis_py() {
        try_examples(port, "python", "# ", |code| {
            run(Command::new(&python).args(["-c", code]).current_dir(root()))
        });
    }
    if install_node_clients() {
        try_examples(port, "js", "// ", |code| {
            let file = Path::new(HOME).join("example.mjs");
            fs::write(&file, code).expect("a file");
            run(Command::new("node").arg(file).current_dir(root()))
        });
    }
}

#[test]
fn redis_cli_and_redis_benchmark_work() {
    let (node, address) = selling();
    let (_, port) = address.split_once(':').expect("host:port");
    if !is_installed(Command::new("redis-cli").arg("--version"), "redis-tools") {
        return;
    }
    let cli = |words: &[&str]| run(Command::new("redis-cli").args(["-p", port]).args(words));
    let granted = cli(&["GRAB", "o-1", "alice", "203.0.113.9", "app", "phone", "1"]);
    assert!(granted.stdout.contains("\"outcome\":\"granted\""), "{granted:?}");
    let counters = cli(&["-3", "HGETALL", "C_phone_0"]);
    assert_eq!(counters.stdout, "o 100\nb 99\nc 1\n", "{counters:?}");
    // The benchmark rounds up to a whole pipeline. If it draws a random id twice, that grab is a
    // replay.
    let calls = "-n 1000 -c 10 -P 16 -r 1000000000 GRAB o-__rand_int__ bob 203.0.113.9 app many 1";
    node.promotion("many").quantity(2_000).create();
    let mut benchmark = Command::new("redis-benchmark");
    let benchmark = run(benchmark.args(["-p", port]).args(calls.split(' ')));
    assert_eq!(benchmark.code, Some(0), "{benchmark:?}");
    let remaining = node.promotion_by_id("many").remaining();
    assert!((980..1_010).contains(&remaining), "{remaining}");
}

#[test]
fn with_a_certificate_the_redis_port_uses_tls_too() {
    if !is_installed(Command::new("redis-cli").arg("--version"), "redis-tools") {
        return;
    }
    let authority = TestCa::new();
    let address = format!("127.0.0.1:{}", free_port());
    let mut node = Node::builder()
        .env("QIANG_HTTP__TLS_CERTIFICATE", &authority.file("node.pem"))
        .env("QIANG_HTTP__TLS_KEY", &authority.file("node.key"))
        .env("QIANG_HTTP__ADMIN_TOKENS", TOKEN)
        .env("QIANG_REDIS__LISTEN", &address)
        .prepare();
    node.launch(true);
    let (_, port) = address.split_once(':').expect("host:port");
    let ca = authority.file("authority.pem");
    wait_until(STARTS_WITHIN, "counters are read over TLS", || {
        let cli = run(Command::new("redis-cli")
            .args(["-p", port, "--tls", "--cacert", &ca])
            .env("REDISCLI_AUTH", TOKEN)
            .args(["HMGET", "C_A_0", "b"]));
        let is_right = cli.stdout == "\n" && cli.code == Some(0);
        is_right.then_some(()).ok_or(format!("{cli:?}"))
    });
    // These pipelines are larger than the node's read buffer and its output buffer.
    let text = "x".repeat(1_000);
    let benchmark = run(Command::new("redis-benchmark")
        .args(["-p", port, "--tls", "--cacert", &ca, "-a", TOKEN])
        .args(["-n", "2000", "-c", "2", "-P", "200", "ECHO", &text]));
    assert_eq!(benchmark.code, Some(0), "{benchmark:?}");
    let is_whole = benchmark.stdout.contains("2000 requests completed");
    assert!(is_whole, "{benchmark:?}");
    let mut plain = RedisClient::connect(&address);
    let refused = plain.call("PING");
    assert!(refused.starts_with("-ERR this port requires TLS"), "{refused}");
    assert_eq!(plain.read(), "closed");
}

/// Replays recorded sessions in which two versions of Jedis pipelined grabs.
#[test]
fn recorded_jedis_sessions_get_the_same_replies() {
    for conversation in [include_str!("jedis-2.9.0.txt"), include_str!("jedis-5.2.0.txt")] {
        let (node, address) = serving(Node::builder());
        node.promotion("A").quantity(3).create();
        let mut jedis = RedisClient::connect(&address);
        for line in conversation.lines() {
            let (who, said) = line.split_once(' ').expect("who speaks, and what");
            let said = said.replace("\\r\\n", "\r\n");
            match who {
                ">" => jedis.send(said),
                _ => jedis.expect(&said),
            }
        }
    }
}
