//! Logging: no setting hides errors by accident.

use qiang_tests::{Node, Run, binary, free_port, run, wait_until};
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::time::Duration;

#[track_caller]
fn check(settings: &str) -> Run {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, format!("http.trust_local_processes = true\n{settings}"))
        .expect("room for it");
    run(Command::new(binary()).args(["config", "check"]).arg(file.path()))
}

#[test]
fn log_levels_are_validated() {
    let level = |level| check(&format!("log.level = {level:?}"));
    for wrong in ["fatal", "debg", "info,openraft=fatal", "info;debug", "openraft="] {
        level(wrong).fails_naming(2, &["log.level", "is not a log level", "error, warn, info"]);
    }
    for right in [
        "warn",
        "INFO",
        "off",
        "info, openraft=error",
        "qiang_raft=debug",
        "warning",
        "info,openraft=WARNING",
        "qiang_raft",
        "info,openraft,qiang_node::http",
    ] {
        level(right).ok();
    }
}

#[test]
fn warning_means_warn_and_a_bare_module_logs_everything() {
    for (level, logs_info) in [("warning", false), ("warning,qiang", true)] {
        let mut node = Node::builder().env("QIANG_LOG__LEVEL", level).start();
        node.stop_gracefully();
        assert_eq!(node.log().contains("serving;"), logs_info, "{}", node.log());
    }
}

#[test]
fn errors_are_logged_when_only_another_module_has_a_level() {
    let tokens = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&tokens, "a".repeat(32)).expect("room for it");
    let node = Node::builder()
        .env("QIANG_LOG__LEVEL", "openraft=off")
        .env("QIANG_HTTP__ADMIN_TOKENS", &format!("@{}", tokens.path().display()))
        .start();
    drop(tokens);
    node.send_sighup();
    wait_until(Duration::from_mins(1), "the missing file is logged", || {
        node.log().contains("ERROR").then_some(()).ok_or(node.log())
    });
}

/// A socket like the journal's, whose buffer is full, and its unread other end.
fn full_socket() -> (UnixStream, UnixStream) {
    let (mut full, unread) = UnixStream::pair().expect("a pair of sockets");
    full.set_nonblocking(true).expect("a socket");
    while full.write(&[b'\n'; 4096]).is_ok() {}
    full.set_nonblocking(false).expect("a socket");
    (full, unread)
}

/// Runs a node whose settings cause a warning and whose start fails, and returns its standard
/// error. With `is_journal`, that is the stream that systemd's variable names.
fn log_under_systemd(format: &str, is_journal: bool) -> String {
    let (mut journal, stream) = UnixStream::pair().expect("a pair of sockets");
    let stream = File::from(OwnedFd::from(stream));
    let named = stream.metadata().expect("a socket");
    let home = tempfile::tempdir().expect("a temporary directory");
    let (settings, file) = (home.path().join("node.toml"), home.path().join("log"));
    std::fs::write(&settings, "node.dc = 'a'").expect("room for it");
    let redirected = File::create(&file).expect("a file");
    let address = || format!("127.0.0.1:{}", free_port());
    let status = Command::new(binary())
        .args(["serve", "--dc", "b", "--listen", &address(), "--peer-listen", &address()])
        .args(["--trust-local-processes", "--config"])
        .arg(&settings)
        .arg("--data-dir")
        .arg(home.path().join("data"))
        .env("QIANG_LOG__FORMAT", format)
        .env("JOURNAL_STREAM", format!("{}:{}", named.dev(), named.ino()))
        .stderr(if is_journal {
            stream
        } else {
            drop(stream);
            redirected
        })
        .status();
    assert_eq!(status.expect("the node starts").code(), Some(2));
    let mut log = std::fs::read_to_string(&file).expect("a readable file");
    journal.read_to_string(&mut log).expect("text");
    log
}

#[test]
fn lines_have_a_priority_in_the_journal_and_nowhere_else() {
    for (format, start) in [("text", "2"), ("json", "{")] {
        let journal = log_under_systemd(format, true);
        let lines: Vec<&str> = journal.lines().collect();
        assert!(lines[0].starts_with(&format!("<4>{start}")), "{journal}");
        assert!(lines[lines.len() - 1].starts_with("<3>error: "), "{journal}");
        let file = log_under_systemd(format, false);
        assert!(file.starts_with(start), "{file}");
        assert!(file.lines().all(|line| !line.starts_with('<')), "{file}");
    }
}

#[test]
fn a_node_serves_and_exits_while_nobody_reads_its_log() {
    let (full, _unread) = full_socket();
    let stderr = || OwnedFd::from(full.try_clone().expect("a second handle"));
    let mut node = Node::builder().env("QIANG_LOG__LEVEL", "info").prepare();
    // Without --bootstrap, the start fails with a message.
    node.launch_with_stderr(false, stderr());
    assert_eq!(node.wait_exit().code(), Some(2));

    node.launch_with_stderr(true, stderr());
    node.wait_ready();
    wait_until(Duration::from_mins(1), "lines are dropped", || {
        // Each reload logs a line. Signals that arrive together count once.
        for _ in 0..500 {
            node.send_sighup();
            std::thread::sleep(Duration::from_micros(100));
        }
        let dropped = node.metric("qiang_log_lines_dropped_total");
        (dropped > 0.0).then_some(()).ok_or(dropped.to_string())
    });
    node.promotion("A").quantity(1).create();
    node.grab("o-1", "alice").of("A", 1).granted();
    assert!(node.stop_gracefully().success());
}
