//! A command that asks a question works however long the answer takes.
//!
//! The other such commands are tested where their situation is set up: `raft primary` in
//! `cluster/primary.rs`, `raft take-over` in `cluster/restored.rs`, `raft finalize-upgrade` in
//! `node/released_data.rs`, and `restore` in `archive/restore.rs`.

use qiang_tests::{Cluster, Node, wait_until};
use std::fs;
use std::time::Duration;

const WITHIN: Duration = Duration::from_mins(1);

#[track_caller]
fn confirm(node: &Node, line: &str) {
    let arguments: Vec<&str> = line.split(' ').collect();
    node.cli_with_slow_yes(&arguments).ok();
}

fn saved(node: &Node, name: &str, content: &str) -> String {
    let path = node.scratch(name);
    fs::write(&path, content).expect("room for a file");
    path.display().to_string()
}

#[test]
fn the_promotion_commands_work_after_a_slow_answer() {
    let node = Node::start();
    let sale = node.promotion_by_id("A");
    confirm(&node, "promo create A --quantity 5 --price 1 --original-price 4 --currency EUR");
    confirm(&node, "promo update A --price 2 --add-quantity 1");
    assert_eq!(sale.remaining(), 6);

    node.grab("o-1", "alice").of("A", 1).granted();
    confirm(&node, "promo call-off A");
    assert_eq!(node.order("o-1").state(), "returned");

    let [ended, deleted, discarded] = ["B", "C", "D"].map(|id| node.promotion(id).create());
    let before = ended.view();
    confirm(&node, "promo update B --ends-at 2020-01-01T00:00:00Z");
    assert_ne!(ended.view()["ends_at"], before["ends_at"]);
    let state = deleted.state();
    confirm(&node, "promo delete C");
    assert_ne!(deleted.state(), state);
    confirm(&node, "promo discard D");
    assert_eq!(discarded.response().status, 404);
}

#[test]
fn an_import_works_after_slow_answers() {
    let node = Node::start();
    let sheet = "SKU,Qty,Price,Promo Start Date\nA,5,79,2127-11-11 0:00\n";
    let sheet = saved(&node, "sheet.csv", sheet);
    confirm(&node, &format!("promo import {sheet} --time-zone +08:00 --currency EUR"));
    let lines = saved(&node, "lines", r#"{"promotion_id":"B","quantity":5}"#);
    confirm(&node, &format!("promo import {lines}"));
    for id in ["A", "B"] {
        assert_eq!(node.promotion_by_id(id).remaining(), 5);
    }
}

#[test]
fn a_rollback_an_erasure_and_a_backup_work_after_a_slow_answer() {
    let node = Node::start();
    node.cli(&["config", "set", "degraded=true"]).ok();
    confirm(&node, "config rollback 0");
    assert_eq!(node.get("/v1/config").expect(200)["version"], 2);

    node.promotion("A").create();
    node.grab("o-1", "alice").of("A", 1).granted();
    node.order("o-1").confirm().expect(200);
    confirm(&node, "erase alice");
    assert!(node.order("o-1").view()["pin"].is_null());

    let file = saved(&node, "backup", "");
    confirm(&node, &format!("backup {file}"));
    assert!(fs::metadata(&file).expect("a backup").len() > 0);
}

#[test]
fn a_removal_and_a_recovery_work_after_a_slow_answer() {
    let mut cluster = Cluster::of_one(Node::builder().slow_to_elect());
    for (id, dc) in [(2, "b"), (3, "b")] {
        cluster.add_with(Node::builder().node_id(id, dc).slow_to_elect());
    }
    cluster.settle();
    confirm(cluster.node(1), "raft remove-node 3");
    drop(cluster.detach(3));

    cluster.node_mut(2).kill();
    let survivor = cluster.node(1);
    // A recovery is refused while the lost node's last messages are recent.
    wait_until(WITHIN, "the cluster is recovered", || {
        let recovery = survivor.cli_with_slow_yes(&["raft", "recover", "--dc", "a"]);
        assert!(matches!(recovery.code, Some(0 | 1)), "{recovery}");
        recovery.if_ok()
    });
    assert_eq!(survivor.get("/v1/cluster").expect(200)["incarnation"], 2);
}
