//! `qiang config check` reports a data directory whose format a start would refuse.

use qiang_tests::{Node, Run, binary, run};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;

#[track_caller]
fn check(data_dir: &Path, settings: &str) -> Run {
    check_with(&[], data_dir, settings)
}

#[track_caller]
fn check_with(variables: &[(&str, &str)], data_dir: &Path, settings: &str) -> Run {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let common =
        format!("node.data_dir = '{}'\nhttp.trust_local_processes = true", data_dir.display());
    fs::write(&file, format!("{common}\n{settings}")).expect("room for it");
    run(Command::new(binary()).args(["config", "check"]).arg(file.path()).envs(variables.to_vec()))
}

#[test]
fn a_missing_directory_and_that_of_a_running_node_are_accepted() {
    let node = Node::start();
    for dir in [node.data_dir(), &node.scratch("missing")] {
        let checked = check(dir, "");
        checked.ok();
        assert_eq!(checked.stderr, "");
    }
    assert!(!node.scratch("missing").exists());
}

#[test]
fn a_format_that_is_too_new_or_needs_a_migration_is_reported() {
    let mut node = Node::start();
    node.kill();
    let dir = node.data_dir();
    let file = dir.join("identity.json");
    let mut identity: Value =
        serde_json::from_slice(&fs::read(&file).expect("a file")).expect("JSON");
    let newest = identity["format"].as_u64().expect("a number");
    let mut store = |format: u64, joined: bool| {
        identity["format"] = json!(format);
        identity["joined"] = json!(joined);
        fs::write(&file, identity.to_string()).expect("written");
    };

    store(newest + 1, false);
    check(dir, "").fails_naming(2, &[&format!("version {}", newest + 1)]);

    // In the image, a variable names the directory.
    let without_dir = node.scratch("node.toml");
    fs::write(&without_dir, "http.trust_local_processes = true").expect("room for it");
    let mut in_image = Command::new(binary());
    in_image.args(["config", "check"]).arg(without_dir).env("QIANG_DEFAULT_DATA_DIR", dir);
    run(&mut in_image).fails_naming(2, &[&format!("version {}", newest + 1)]);

    store(newest - 1, true);
    assert_eq!(check(dir, "upgrade.hold = true").stderr, "");

    store(newest - 2, true);
    check(dir, "").fails_naming(2, &["needs a migration", "other nodes"]);
    assert_eq!(check(dir, &format!("upgrade.migrate_to = {newest}")).stderr, "");
    check_with(&[("QIANG_UPGRADE__MIGRATE_TO", &newest.to_string())], dir, "").ok();

    store(newest - 2, false);
    check(dir, "discovery.peers = 'one:7500,two:7500'").fails_naming(2, &["other nodes"]);
    check(dir, "upgrade.hold = true").fails_naming(2, &["upgrade.hold"]);
    check_with(&[("QIANG_UPGRADE__HOLD", "true")], dir, "").fails_naming(2, &["upgrade.hold"]);
    let single = check(dir, "");
    single.ok();
    assert!(single.stderr.contains("A single node migrates"), "{single}");
}
