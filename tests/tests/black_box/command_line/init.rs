//! `qiang init` writes and changes a cluster's directory.

use qiang_tests::{Run, binary, run};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

fn init(dir: &Path, flags: &str) -> Run {
    run(Command::new(binary())
        .arg("init")
        .arg(dir)
        .args(flags.split(' ')))
}

#[test]
fn init_overwrites_nothing_and_keeps_its_secrets() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let dir = home.path().join("cluster");
    for (flags, cause) in [
        ("--node a=one --node b=one", "already has a node"),
        ("--node a=one --node b=two --node c=three", "one or two"),
        ("--node a=10.0.0.1:7400", "without a port"),
        ("--node a=one --sink oracle://db", "--sink"),
        ("--node a=nodes.qiang.invalid", "share this name"),
        ("--renew", "authority.key"),
    ] {
        init(&dir, flags).fails_naming(2, &[cause]);
        assert!(!dir.exists(), "{flags}");
    }
    let flags = "--node a=one --node b=fd00::2 --archiver spare --sink mysql://qiang@db/qiang";
    let created = init(&dir, flags);
    let files = || -> Vec<String> {
        let read = |path| fs::read_to_string(path).expect("a listed file");
        created.ok().lines().map(read).collect()
    };
    for path in created.ok().lines() {
        let mode = fs::metadata(path).expect("a file").permissions().mode();
        assert_eq!(mode & 0o077, 0, "{path}");
    }
    let before = files();
    assert!(before.concat().contains(r#"targets: ["spare:7410"]"#));
    init(&dir, flags).fails_naming(2, &["not empty"]);
    init(&dir, "--add-node b=one").fails_naming(2, &["already has a node"]);
    init(&dir, "--add-node b=spare").ok();
    assert_eq!(files(), before);
    let added = fs::read_to_string(dir.join("spare/node.toml")).expect("its settings");
    assert!(
        added.contains("[fd00::2]:7500") && !added.contains("expect"),
        "{added}"
    );
}

#[test]
fn every_machine_s_folder_follows_the_list_of_tokens() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let dir = home.path().join("cluster");
    init(&dir, "--node a=one --node b=two").ok();
    init(&dir, "--add-node b=three").ok();
    // Like many editors, sed replaces the file instead of writing to it.
    let list = dir.join("tokens");
    run(Command::new("sed").args(["-i", "/^shop /d"]).arg(&list)).ok();
    let new = "token new li.lei --role support --append-to".split(' ');
    run(Command::new(binary()).args(new).arg(&list)).ok();
    for host in ["one", "two", "three"] {
        let tokens = fs::read_to_string(dir.join(host).join("tokens")).expect("its tokens");
        let names = tokens.lines().filter_map(|line| line.split(' ').next());
        let names: Vec<&str> = names.collect();
        assert_eq!(names, ["admin", "prometheus", "archiver", "li.lei"]);
    }
}

/// Adds a machine, and returns the id in its settings.
fn add(dir: &Path, dc: &str, host: &str) -> Option<u64> {
    init(dir, &format!("--add-node {dc}={host}")).ok();
    let text = fs::read_to_string(dir.join(host).join("node.toml")).expect("its settings");
    text.lines()
        .find_map(|line| line.strip_prefix("id = ")?.parse().ok())
}

#[test]
fn no_two_machines_get_the_same_id() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let dir = home.path().join("cluster");
    let edit = |script: &str, file: &str| {
        run(Command::new("sed").args(["-i", script]).arg(dir.join(file))).ok();
    };
    init(&dir, "--node a=one --node b=two").ok();
    assert_eq!(add(&dir, "a", "three"), Some(3));
    // Version 0.3.0 left the id of an added node to the cluster.
    edit("/^id = /d", "three/node.toml");
    assert_eq!(add(&dir, "b", "four"), Some(4));
    init(&dir, "--remove-node four").ok();
    assert_eq!(add(&dir, "b", "five"), Some(5));
    assert_eq!(add(&dir, "b", "four"), Some(4), "it replaces itself");
    fs::remove_dir_all(dir.join("one")).expect("its folder");
    assert_eq!(add(&dir, "a", "one"), None, "the cluster knows its address");
    edit("s/^id = 5/id = 4/", "five/node.toml");
    init(&dir, "--add-node a=six").fails_naming(2, &["both have the id 4"]);
}

#[test]
fn a_removed_machine_is_only_in_the_replaced_files() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let dir = home.path().join("cluster");
    let nodes = "--node a=10.0.0.1 --node b=110.0.0.1";
    init(&dir, &format!("{nodes} --sink mysql://q@db/q")).ok();
    add(&dir, "a", "10.0.0.11");
    init(&dir, "--remove-node 10.0.0.1").ok();
    let naming = |host| {
        let flags = ["-rlwF", "--exclude-dir=replaced", host];
        run(Command::new("grep").args(flags).arg(&dir)).stdout
    };
    assert_eq!(naming("10.0.0.1"), "");
    for file in [
        "admin.env",
        "archive.env",
        "sink.env",
        "110.0.0.1/node.toml",
    ] {
        assert!(naming("10.0.0.11").contains(file), "{file}");
    }
    assert!(!dir.join("10.0.0.1").exists());
    init(&dir, "--remove-node 10.0.0.1").fails_naming(2, &["has no node on"]);
    init(&dir, "--remove-node 110.0.0.1").ok();
    assert!(dir.join("110.0.0.1/archive.token").exists());
    assert_eq!(init(&dir, "--renew").ok().lines().count(), 1);
    init(&dir, "--remove-node 10.0.0.11").exits(2);
}
