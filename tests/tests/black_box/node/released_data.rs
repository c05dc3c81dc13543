//! Opens the data directory, the backup and the archive that each release has written. A node must
//! then respond as that release did. `tests/upgrade/store-release.sh` creates the fixtures.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::legacy_format::{copy, data};
use qiang_tests::{FakeClock, Node, binary, run, wait_until};
use serde_json::{Value, json};

fn releases() -> Vec<PathBuf> {
    let folders = fs::read_dir(data("releases")).expect("a readable folder");
    folders.map(|folder| folder.expect("a readable entry").path()).collect()
}

fn json_lines(release: &Path, file: &str) -> Vec<Value> {
    let text = fs::read_to_string(release.join(file)).expect("a readable file");
    let parse = |line| serde_json::from_str(line).expect("JSON");
    let mut lines: Vec<Value> = text.lines().map(parse).collect();
    if release.ends_with("0.2.0") {
        lines.iter_mut().for_each(correct_exchanges);
    }
    lines
}

/// A clock that continues from the release's last change, so that nothing has been purged.
fn clock_of(release: &Path) -> Option<FakeClock> {
    let changes = json_lines(release, "changes.ndjson");
    let last = changes.last().and_then(|change| change["at"].as_str());
    FakeClock::starting_at(last.expect("a change with a time"))
}

/// Version 0.2.0 showed an exchange as a refund and a payment. The change feed and the audit trail
/// correct that, as `docs/internals/formats.md` describes.
fn correct_exchanges(line: &mut Value) {
    let is_exchanged =
        |event: &Value| event["order_id"].as_str().is_some_and(|id| id.ends_with("-exchanged"));
    if line["type"] == "order.changed" && is_exchanged(line) {
        for amount in line["amounts"].as_array_mut().expect("amounts") {
            *amount = if amount["refunded_cents"] == 1980 {
                json!({"paid_cents": 0, "refunded_cents": 0, "moved_cents": -1980})
            } else {
                json!({"paid_cents": 2920, "refunded_cents": 0, "moved_cents": 1980})
            };
        }
    }
    if let Some(Value::Array(entries)) = line.pointer_mut("/body/entries") {
        for entry in entries.iter_mut().filter(|entry| is_exchanged(entry)) {
            entry["action"] = json!("order.exchanged");
        }
    }
}

/// Asserts that `actual` has everything in `released`. Later versions may add fields.
#[track_caller]
fn assert_extends(actual: &Value, released: &Value, path: &str) {
    match (actual, released) {
        (Value::Object(_), Value::Object(fields)) => {
            // A promotion's attempts are counted only in the leader's memory.
            for (name, field) in fields.iter().filter(|(name, _)| *name != "attempts") {
                assert_extends(&actual[name], field, &format!("{path}.{name}"));
            }
        }
        (Value::Array(actual), Value::Array(released)) if actual.len() == released.len() => {
            for (index, (actual, released)) in actual.iter().zip(released).enumerate() {
                assert_extends(actual, released, &format!("{path}[{index}]"));
            }
        }
        _ => assert_eq!(actual, released, "{path}"),
    }
}

#[track_caller]
pub fn assert_has_the_same_state(node: &Node, release: &Path) {
    assert_responds_as_released(node, release, |_| true);
}

/// Compares the stored responses whose path `is_selected`.
#[track_caller]
fn assert_responds_as_released(node: &Node, release: &Path, is_selected: impl Fn(&str) -> bool) {
    for response in json_lines(release, "responses.ndjson") {
        let path = response["path"].as_str().expect("a path");
        if is_selected(path) {
            let name = format!("{}: {path}", release.display());
            assert_extends(&node.get(path).expect(200), &response["body"], &name);
        }
    }
}

/// Restores the release's `source` on a node that has not started yet, and continues the sale.
#[track_caller]
fn assert_is_restored(mut node: Node, release: &Path, source: &str) {
    let mut restore = Command::new(binary());
    restore.args(["restore", "--replace"]).arg(release.join(source));
    run(restore.arg("--data-dir").arg(node.data_dir())).ok();

    // Nobody can buy before the take-over, and the take-over extends the audit trail.
    let is_promotion = |path: &str| path.starts_with("/v1/promotions/");
    node.restart();
    assert_responds_as_released(&node, release, |path| !is_promotion(path));
    node.cli(&["raft", "take-over", "--yes"]).ok();
    assert_responds_as_released(&node, release, is_promotion);

    assert_continues(&node);
}

#[track_caller]
fn assert_continues(node: &Node) {
    node.grab("b-paid", "buyer-b-paid").ip("203.0.113.9").of("b-tea", 2).replayed();
    node.grab("new", "ann").of("a-tea", 1).granted();
    node.cli(&["order", "refund", "a-served", "--yes"]).ok();
    wait_until(Duration::from_secs(30), "the waiting order is served", || {
        let state = node.order("a-waiting").state();
        (state == "held").then_some(()).ok_or(state)
    });
}

#[track_caller]
fn assert_has_the_same_changes(node: &Node, release: &Path) {
    let released = json_lines(release, "changes.ndjson");
    let name = format!("{}: changes", release.display());
    assert_extends(&node.changes("").into(), &released.into(), &name);
}

/// The numbers of a version such as `0.10.0`, which compare in the order of the releases.
fn numbers_of(version: &str) -> Vec<u32> {
    let numbers = version.split(['.', '-']).take(3);
    numbers.map(|number| number.parse().expect("a version")).collect()
}

#[test]
fn the_manual_names_the_previous_release_and_the_commit_of_each_stored_one() {
    let page = |path: &str| {
        let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
        fs::read_to_string(docs.join(path)).expect("a readable page")
    };
    let name_of = |folder: &PathBuf| folder.file_name().expect("a name").display().to_string();
    let stored: Vec<String> = releases().iter().map(name_of).collect();

    // `./dev upgrade` finds the commit of the newest stored release there.
    let formats = page("internals/formats.md");
    for release in &stored {
        assert!(formats.contains(&format!(" {release} (")), "formats.md lacks {release}");
    }

    let current = numbers_of(env!("CARGO_PKG_VERSION"));
    let earlier = stored.iter().filter(|release| numbers_of(release) < current);
    let previous = earlier.max_by_key(|release| numbers_of(release)).expect("an earlier release");

    let upgrade = page("operations/upgrade.md");
    let first_cells = upgrade.lines().filter_map(|line| line.strip_prefix("| ")?.split(' ').next());
    let listed: Vec<&str> = first_cells.filter(|cell| cell.contains('.')).collect();
    assert_eq!(listed, [previous.as_str()], "the table of upgrade.md");
}

#[test]
fn the_data_directory_of_each_release_opens_from_its_snapshots_and_from_its_log_alone() {
    for release in releases() {
        let Some(clock) = clock_of(&release) else {
            return;
        };
        for has_snapshots in [true, false] {
            let mut node = clock.apply_to(Node::builder()).prepare();
            copy(&release.join("node"), node.data_dir());
            if !has_snapshots {
                fs::remove_dir_all(node.data_dir().join("snapshots")).expect("it has snapshots");
            }
            node.restart();
            assert_has_the_same_changes(&node, &release);
            assert_has_the_same_state(&node, &release);
            assert_continues(&node);
            node.cli(&["flows", "verify"]).ok();
        }
    }
}

#[test]
fn the_status_mentions_a_held_upgrade_until_a_person_finalizes_it() {
    let mut node = Node::builder().env("QIANG_UPGRADE__HOLD", "true").prepare();
    copy(&data("releases").join("0.9.0/node"), node.data_dir());
    node.restart();
    node.cli(&["status"]).fails_naming(0, &["a rollback is possible until `qiang raft finalize"]);
    node.cli_with_slow_yes(&["raft", "finalize-upgrade"]).ok();
    let status = node.cli(&["status"]);
    assert!(!status.stderr.contains("protocol"), "{status}");
}

#[test]
fn the_backup_of_each_release_is_restored() {
    for release in releases() {
        let Some(clock) = clock_of(&release) else {
            return;
        };
        assert_is_restored(clock.apply_to(Node::builder()).prepare(), &release, "backup");
    }
}

#[test]
fn the_archive_of_each_release_is_restored() {
    for release in releases() {
        let Some(clock) = clock_of(&release) else {
            return;
        };
        run(Command::new(binary()).args(["archive", "verify"]).arg(release.join("archive"))).ok();
        assert_is_restored(clock.apply_to(Node::builder()).prepare(), &release, "archive");
    }
}
