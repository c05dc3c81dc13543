//! A clean-up job deletes the `*.log` files of a running node. They are its write-ahead log.

use qiang_tests::{Node, audit, run, wait_until};
use std::fs;
use std::process::Command;
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(30);

fn delete_log_files(node: &Node) {
    run(Command::new("find").arg(node.data_dir()).args(["-name", "*.log", "-delete"])).ok();
}

fn wait_for_repairs(node: &Node, count: usize) {
    wait_until(WITHIN, "the node has repaired its database", || {
        let log = node.log();
        (log.matches("the database is repaired").count() >= count).then_some(()).ok_or(log)
    });
}

/// The commands with which the manual puts the deleted files back.
fn commands_in_manual() -> &'static str {
    let page = include_str!("../../../../docs/operations/damaged-disk.md");
    let (_, section) = page.split_once("### If the repair fails").expect("the section");
    let (_, block) = section.split_once("```sh\n").expect("a block");
    block.split_once("```").expect("its end").0
}

#[test]
fn a_node_reports_the_deletion_and_its_orders_survive_a_kill() {
    let mut node = Node::builder().patient().start();
    node.promotion("A").create();
    node.grab("before", "alice").of("A", 1).granted();

    delete_log_files(&node);
    wait_for_repairs(&node, 1);
    node.grab("after", "bob").of("A", 1).granted();

    assert!(node.metric("qiang_storage_wal_files_deleted_total") > 0.5);
    assert!(node.log().contains("another program has deleted write-ahead log files"));

    node.kill();
    node.restart();
    node.grab("before", "alice").of("A", 1).replayed();
    node.grab("after", "bob").of("A", 1).replayed();
    audit(&node);
}

#[test]
#[cfg(target_os = "linux")]
fn after_a_failed_repair_nothing_advises_a_restart_and_the_manual_saves_the_orders() {
    let mut node = Node::builder().patient().start();
    node.promotion("A").create();
    node.grab("paid", "alice").of("A", 1).granted();

    // Without its directory, the database cannot create the repair's files.
    let database = node.data_dir().join("db");
    let moved = node.data_dir().join("moved");
    node.pause();
    delete_log_files(&node);
    fs::rename(&database, &moved).expect("the directory is moved");
    node.resume();

    let ready = wait_until(WITHIN, "the node has faulted", || {
        let ready = node.get("/readyz").text;
        if ready.contains("keep it running") { Ok(ready) } else { Err(ready) }
    });
    wait_until(WITHIN, "the node has stopped its groups", || {
        let log = node.log();
        log.contains("stopping every group").then_some(()).ok_or(log)
    });
    let refusal = node.grab("late", "bob").of("A", 1).response().text;
    let status = node.cli(&["status"]).to_string();
    assert!(status.contains("keep it running"), "{status}");
    for text in [ready, refusal, status, node.cli(&["check"]).to_string(), node.log()] {
        assert!(!text.to_lowercase().contains("restart"), "{text}");
    }

    fs::rename(&moved, &database).expect("the directory is back");
    let pid = node.pid().to_string();
    let commands = commands_in_manual().replace("$(systemctl show -P MainPID qiang)", &pid);
    run(Command::new("bash").args(["-ec", &commands])).ok();

    node.stop_gracefully();
    node.restart();
    node.grab("paid", "alice").of("A", 1).replayed();
}
