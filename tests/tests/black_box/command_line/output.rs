//! What commands write to stdout: no control characters, and files that are named `-`.

use qiang_tests::{Node, binary, run};
use std::fs::{self, File};
use std::process::Command;

#[test]
fn control_characters_in_json_are_escaped() {
    let title = "a\u{7f}\u{85}\u{9b}2J\u{a0}限";
    let node = Node::start();
    node.promotion("A").with("title", title).create();
    for command in [
        "promo get A -o json",
        "promo list -o json",
        "flows tail -o json",
        "flows export",
    ] {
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
    let saved = qiang("raft snapshot save -").stdout(backup).output();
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
