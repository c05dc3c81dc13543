//! What commands print: no control characters, local times, flags in errors, and files named `-`.

use qiang_tests::{Node, binary, run};
use std::fs::{self, File};
use std::process::Command;

#[test]
fn control_characters_in_json_are_escaped() {
    let title = "a\u{7f}\u{85}\u{9b}2J\u{a0}限";
    let node = Node::start();
    node.promotion("A").with("title", title).create();
    for command in
        ["promo get A -o json", "promo list -o json", "flows tail -o json", "flows export"]
    {
        let run = node.cli(&command.split(' ').collect::<Vec<_>>());
        let escaped = "a\\u007f\\u0085\\u009b2J\u{a0}限";
        assert!(run.ok().contains(escaped), "{run}");
    }
    let shown = node.cli(&["promo", "get", "A", "-o", "json"]).json();
    assert_eq!(shown["title"], title);
}

#[test]
fn a_dash_means_stdout_and_never_creates_a_file() {
    let node = Node::start();
    node.promotion("A").create();
    let folder = tempfile::tempdir().expect("a temporary directory");
    let qiang = |arguments: &str| {
        let mut command = Command::new(binary());
        command.args(arguments.split(' ')).current_dir(&folder);
        command.env("QIANG_SERVER", node.http_address());
        command
    };
    let backup = File::create(folder.path().join("backup")).expect("a new file");
    let saved = qiang("backup -").stdout(backup).output();
    let saved = saved.expect("the command starts");
    assert!(saved.status.success(), "{saved:?}");
    run(&mut qiang("raft snapshot status backup")).ok();
    let exported = run(&mut qiang("flows export --out -"));
    assert!(exported.ok().contains("promotion_created"), "{exported}");
    run(&mut qiang("flows rebuild --data-dir none --out -")).fails_naming(2, &["./-"]);
    let files = fs::read_dir(&folder).expect("a readable folder");
    assert_eq!(files.count(), 1, "only the backup");
}

#[test]
fn a_cluster_without_promotions_passes_verification() {
    let node = Node::start();
    let verified = node.cli(&["flows", "verify", "-o", "json"]);
    verified.ok();
    assert_eq!(verified.json()["ok"], true);
}

#[test]
fn tables_show_local_times_and_json_shows_utc() {
    let node = Node::start();
    node.promotion("A").create();
    node.grab("o-1", "alice").of("A", 1).granted();
    node.cli(&["order", "update", "o-1", "--pay-by", "+1h"]).ok();
    let qiang = |line: &str| {
        let mut command = Command::new(binary());
        command.args(line.split(' ')).env("TZ", "CST-8");
        run(command.env("QIANG_SERVER", node.http_address()))
    };
    for line in [
        "grab --order o-2 --pin bob --ip 203.0.113.9 A",
        "order get o-1",
        "order list",
        "promo get A",
        "changes",
        "flows tail",
        "audit",
    ] {
        let shown = qiang(line);
        let has_utc = shown.ok().split_whitespace().any(|word| word.ends_with('Z'));
        assert!(shown.stdout.contains("+08:00") && !has_utc, "{shown}");
    }
    let order = qiang("order get o-1 -o json").json();
    assert_eq!(order["pay_by"].as_str().map(|at| at.ends_with('Z')), Some(true));
}

#[test]
fn a_paid_order_is_cancelled_only_by_a_refund() {
    let node = Node::start();
    node.promotion("A").create();
    node.grab("o-1", "alice").of("A", 1).granted();
    node.order("o-1").confirm().expect(200);
    node.cli(&["order", "cancel", "o-1"])
        .fails_naming(1, &["use `qiang order refund`", "(order_confirmed)"]);
    for (action, flag) in
        [("cancel", "--no-restock"), ("cancel", "--missing=A"), ("update", "--keep=A:0")]
    {
        node.cli(&["order", action, "o-1", flag])
            .fails_naming(1, &["add --refund", "(order_confirmed)"]);
    }
    let order = node.cli(&["order", "refund", "o-1", "--reason", "stock", "-o", "json"]).json();
    assert_eq!([&order["state"], &order["reason"]], ["returned", "stock"]);

    node.grab("o-2", "bob").of("A", 1).granted();
    node.cli(&["order", "refund", "o-2"]).fails_naming(0, &["was not paid"]);
}

#[test]
fn status_has_no_warning_until_degraded_is_on() {
    let node = Node::start();
    assert_eq!(node.cli(&["status"]).stderr, "");
    node.cli(&["config", "set", "degraded=true", "degraded_percent=30"]).ok();
    node.cli(&["status"]).fails_naming(0, &["`degraded` is on", "at 30 %"]);
}

#[test]
fn status_and_backup_work_without_the_word_raft() {
    let node = Node::start();
    assert!(node.cli(&["status"]).ok().contains(" leader "));
    let folder = tempfile::tempdir().expect("a temporary directory");
    let file = folder.path().join("backup").display().to_string();
    node.cli(&["backup", &file]).ok();
    node.cli(&["raft", "snapshot", "status", &file]).ok();
}
