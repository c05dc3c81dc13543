//! Runs the shortest possible comparison. The tests check that results exist and are plausible, not
//! how fast anything is. The ignored tests start clusters or other systems under full load, so
//! they need a quiet machine.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use qiang_testkit::binary;
use serde_json::Value;

use super::node::qiang_load;

/// Runs a row, by default for one round, and checks that every contender has results. Returns the
/// row and stderr.
fn compare(row: &str, further: &[&str]) -> (Value, String) {
    compare_with(&binary(), row, &[further, &["--no-wait"]].concat())
}

/// The same with another binary. Each round waits for a calm disk, unless `further` says otherwise.
fn compare_with(qiang: &Path, row: &str, further: &[&str]) -> (Value, String) {
    let home = tempfile::tempdir().expect("a directory");
    // PostgreSQL runs as another user if the tests run as root.
    std::fs::set_permissions(&home, Permissions::from_mode(0o755)).expect("it is ours");
    let directory = home.path().to_str().expect("a plain path");
    let arguments = [
        "compare",
        "--quick",
        "--only",
        row,
        "-o",
        "json",
        "--qiang",
        qiang.to_str().expect("a plain path"),
        "--data-dir",
        directory,
    ];
    let mut arguments = [&arguments, further].concat();
    if !further.contains(&"--rounds") {
        arguments.extend(["--rounds", "1"]);
    }
    let output = qiang_load(&arguments);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{errors}");
    let compared: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let cases = compared[0]["cases"].as_array().expect("cases");
    for case in cases {
        let positive = |path: &str| case.pointer(path).and_then(Value::as_f64) > Some(0.0);
        assert!(positive("/figure/median") && positive("/samples/0/server_cpu_us"), "{case}");
    }
    // The servers' temporary directories are removed only after the servers have stopped.
    assert_eq!(std::fs::read_dir(home.path()).expect("it is there").count(), 0);
    (compared[0].clone(), errors.into_owned())
}

fn labels(row: &Value) -> Vec<&str> {
    let cases = row["cases"].as_array().expect("cases").iter();
    cases.map(|case| case["label"].as_str().expect("a label")).collect()
}

#[test]
fn one_node_is_measured_and_audited() {
    let (row, _) = compare("sql-hot", &["--count", "10000", "--qiang-only"]);
    assert_eq!(labels(&row), ["qiang, one node"]);
    assert_eq!(row["cases"][0]["samples"][0]["failed"], 0, "{row}");

    let steal_percent = row["cases"][0]["steal_percent"].as_f64().expect("a number");
    assert!((0.0..=100.0).contains(&steal_percent), "{row}");
}

#[test]
fn a_batched_purchase_adds_at_most_100_bytes_to_the_log_of_each_node() {
    let (row, _) = compare("log-purchase", &["--count", "3200"]);
    assert_eq!(labels(&row), ["qiang, leader", "qiang, follower"]);
    for case in row["cases"].as_array().expect("cases") {
        assert!(case["figure"]["median"].as_f64() <= Some(100.0), "{case}");
    }
}

#[test]
#[ignore = "a benchmark; run ./dev nightly benchmarks"]
fn a_whole_sale_waits_for_the_snapshots_that_are_due_at_its_end() {
    // A few entries make a snapshot due. A node checks that only every 2 s, so this short load
    // usually ends before the snapshot begins.
    let home = tempfile::tempdir().expect("a directory");
    let wrapper = home.path().join("qiang");
    let qiang = binary();
    let script =
        format!("#!/bin/sh\nQIANG_STORAGE__SNAPSHOT_ENTRIES=1 exec '{}' \"$@\"\n", qiang.display());
    std::fs::write(&wrapper, script).expect("a scratch file");
    std::fs::set_permissions(&wrapper, Permissions::from_mode(0o755)).expect("it is ours");

    let (row, errors) = compare_with(&wrapper, "whole-sale", &["--count", "10001"]);
    assert_eq!(row["unit"], "purchases/s");
    let has_valkey = !errors.contains("Valkey is not installed");
    let expected = [
        "qiang, four nodes",
        "Valkey hold_batch.lua, 1 + 3, always, WAIT 2",
        "Valkey hold_batch.lua, 1 + 3, always, WAIT 2, no rewrite",
    ];
    assert_eq!(labels(&row), expected[..if has_valkey { 3 } else { 1 }]);

    for case in row["cases"].as_array().expect("cases") {
        let sample = &case["samples"][0];
        let figure = |path: &str| sample.pointer(path).and_then(Value::as_f64).expect(path);
        assert!((figure("/rate") * figure("/measured_s") - 10_001.0).abs() < 0.5, "{case}");
        assert_eq!(sample["whole_sale"]["purchases"], 10_001, "{case}");
        assert!(sample["disk_wait"]["timed_out"].is_boolean(), "{case}");
        assert_eq!(sample["whole_sale"]["snapshot_wait"]["timed_out"], false, "{case}");

        let leader = figure("/whole_sale/leader_cpu_us");
        let thread = figure("/whole_sale/busiest_thread_cpu_us");
        assert!(thread > 0.0 && leader > 0.0, "{case}");
        assert!(leader.max(thread) < figure("/whole_sale/servers_cpu_us"), "{case}");
    }

    let sale = &row["cases"][0]["samples"][0]["whole_sale"];
    assert!(sale["snapshots"].as_u64() >= Some(4), "{sale}");
}

#[test]
#[ignore = "a benchmark; run ./dev nightly benchmarks"]
fn a_sale_of_single_purchases_ends_with_a_restart_and_the_postponed_snapshot() {
    let (row, _) = compare("whole-sale-single", &["--count", "2000"]);
    for case in row["cases"].as_array().expect("cases") {
        let sample = &case["samples"][0];
        assert_eq!(sample["whole_sale"]["snapshots"], 0, "{case}");
        assert!(sample["restart"]["restart_s"].as_f64() > Some(0.0), "{case}");
        assert!(sample["restart"]["restart_cpu_s"].is_f64(), "{case}");

        let has_snapshot = sample["restart"]["later_snapshot_cpu_s"].as_f64() > Some(0.0);
        assert_eq!(has_snapshot, case["label"] == "qiang, four nodes", "{case}");
    }
}

#[test]
fn the_rows_with_tigerbeetle_are_skipped_unless_it_is_named() {
    let qiang = binary();
    let qiang = qiang.to_str().unwrap();
    let output = qiang_load(&["compare", "--only", "tigerbeetle", "-o", "json", "--qiang", qiang]);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{errors}");
    assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), "[]");
    assert!(errors.contains("skipped. To run them, pass --tigerbeetle"), "{errors}");
}

#[test]
#[ignore = "a benchmark; run ./dev nightly benchmarks"]
fn tigerbeetle_is_measured_and_audited_with_one_session_and_with_eight() {
    let files = ["TEST_TIGERBEETLE", "TEST_TIGERBEETLE_CLIENT"].map(std::env::var);
    let [Ok(binary), Ok(library)] = &files else {
        return qiang_testkit::skip(
            "TEST_TIGERBEETLE and TEST_TIGERBEETLE_CLIENT do not name TigerBeetle's files",
        );
    };
    let files = ["--tigerbeetle", binary, "--tigerbeetle-client", library];
    // The audit reads several pages of transfers, and the last batch is not full.
    let effort = ["--count", "10001", "--preload", "100"];
    let (row, errors) = compare("tigerbeetle-x32", &[files, effort].concat());
    let expected =
        ["qiang, three nodes", "TigerBeetle, one session", "TigerBeetle, eight sessions"];
    assert_eq!(labels(&row), expected);
    assert!(errors.contains("--cache-grid="), "{errors}");
    for case in row["cases"].as_array().unwrap() {
        let figure = |name: &str| case["samples"][0][name].as_f64().expect("a number");
        let purchases = figure("rate") * figure("measured_s");
        assert!((purchases - 10_001.0).abs() < 0.5, "{case}");
    }
}

#[test]
#[ignore = "a benchmark; run ./dev nightly benchmarks"]
#[cfg(target_os = "linux")]
fn no_grab_across_two_sites_is_faster_than_a_round_trip_and_a_sync() {
    let (row, _) = compare("sites-p99", &["--count", "1000"]);
    assert_eq!(labels(&row)[0], "qiang, 2 + 2 nodes");
    for case in row["cases"].as_array().expect("cases") {
        assert!(case["samples"][0]["p50_ms"].as_f64() >= Some(11.0), "{case}");
    }
}

#[test]
#[ignore = "a benchmark; run ./dev nightly benchmarks"]
#[cfg(target_os = "linux")]
fn the_headline_measures_purchases_and_admits_a_round_without_a_snapshot() {
    let (row, errors) = compare("headline", &["--count", "1000"]);
    assert_eq!(row["unit"], "purchases/s");
    assert!(errors.contains("no snapshot"), "{errors}");
    assert!(errors.contains("headline-p99: qiang"), "{errors}");
    for case in row["cases"].as_array().expect("cases") {
        let figure = |name: &str| case["samples"][0][name].as_f64().expect("a number");
        // A purchase counts once, although it has two responses.
        assert!(figure("rate") * figure("measured_s") < 1000.5, "{case}");
        assert!(figure("p50_ms") >= 11.0, "{case}");
    }
}

#[test]
#[ignore = "a benchmark; run ./dev nightly benchmarks"]
fn valkey_is_measured_and_audited_with_a_script_call_for_each_batch() {
    // The last batch is not full.
    let effort = ["--count", "3001", "--preload", "100", "--skip", "hold.lua"];
    let (row, errors) = compare("cluster-purchase", &effort);
    if errors.contains("Valkey is not installed") {
        return qiang_testkit::skip_missing("valkey-server");
    }
    let peer = "Valkey hold_batch.lua, 1 + 3, always, WAIT 2";
    assert_eq!(labels(&row), ["qiang, four nodes", peer]);
    let figure = |name: &str| row["cases"][1]["samples"][0][name].as_f64().expect("a number");
    assert!((figure("rate") * figure("measured_s") - 3001.0).abs() < 0.5, "{row}");
}

#[test]
#[ignore = "a benchmark; run ./dev nightly benchmarks"]
#[cfg(target_os = "linux")]
fn purchases_through_the_go_library_are_measured_and_audited() {
    let home = tempfile::tempdir().expect("a directory");
    let Ok(output) = std::process::Command::new("go")
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../clients/go"))
        .args(["run", "./internal/purchases", "-buyers=64", "-duration=1s", "-qiang"])
        .arg(std::path::absolute(binary()).expect("a path"))
        .arg("-data-dir")
        .arg(home.path())
        .output()
    else {
        return qiang_testkit::skip_missing("go");
    };
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("purchases/s") && report.contains("audit: "), "{report}");
    assert_eq!(std::fs::read_dir(home.path()).expect("it is there").count(), 0);
}

#[test]
#[ignore = "a benchmark; run ./dev nightly benchmarks"]
fn qiang_is_also_measured_and_audited_through_the_redis_script() {
    let (row, errors) = compare("cluster-x16", &["--count", "10000"]);
    let labels = labels(&row);
    assert!(labels.contains(&"qiang, four nodes, the first by the script"), "{row}");

    for peer in ["Redis", "Valkey"] {
        let is_measured = labels.iter().any(|label| label.starts_with(peer));
        let is_skipped = errors.contains(&format!("{peer} is not installed"));
        assert_ne!(is_measured, is_skipped, "{errors}");
    }
    assert_eq!(row["fastest_peer"].is_object(), labels.len() > 3, "{row}");

    let has_redis = !errors.contains("apt-get install redis-server");
    assert_eq!(row["goals"][0]["target"].as_f64(), has_redis.then_some(3.0), "{row}");
}

#[test]
#[ignore = "a benchmark; run ./dev nightly benchmarks"]
fn a_rush_is_measured_on_the_systems_that_are_not_skipped() {
    let (row, errors) = compare("cluster-rush", &["--count", "4000", "--skip", "Valkey"]);
    let labels = labels(&row);
    let has_redis = !errors.contains("Redis is not installed");
    let expected = ["qiang, four nodes", "Redis q_min.lua, 1 + 3, always"];
    assert_eq!(labels, expected[..=usize::from(has_redis)]);
    assert!(!errors.contains("Valkey"), "{errors}");
    for case in row["cases"].as_array().unwrap() {
        assert_eq!(case["samples"][0]["failed"], 0, "{case}");
    }
}

#[test]
#[ignore = "a benchmark; run ./dev nightly benchmarks"]
fn a_preloaded_server_is_started_once_for_all_rounds() {
    let home = tempfile::tempdir().expect("a directory");
    let (counter, starts) = (home.path().join("qiang"), home.path().join("starts"));
    let (log, real) = (starts.display(), binary());
    let script = format!("#!/bin/sh\necho $1 >>'{log}'\nexec '{}' \"$@\"\n", real.display());
    std::fs::write(&counter, script).expect("a scratch file");
    std::fs::set_permissions(&counter, Permissions::from_mode(0o755)).expect("it is ours");
    let baseline = ["--baseline", counter.to_str().expect("a plain path")];
    let effort = ["--count", "2000", "--preload", "100", "--rounds", "2", "--qiang-only"];
    let (row, _) = compare("sql-hot", &[&effort[..], &baseline].concat());
    for case in row["cases"].as_array().unwrap() {
        assert_eq!(case["samples"][1]["failed"], 0, "{case}");
    }
    assert_eq!(std::fs::read_to_string(starts).unwrap(), "help\nserve\n");
}

#[test]
#[ignore = "a benchmark; run ./dev nightly benchmarks"]
fn postgresql_is_measured_and_audited_in_both_designs() {
    // The kernel reports CPU time in ticks of 10 ms, so the load must cost each server several.
    let (row, errors) = compare("sql-hot-x16", &["--count", "2000", "--preload", "100"]);
    if errors.contains("PostgreSQL is not installed") {
        return qiang_testkit::skip_missing("postgresql");
    }
    let expected = ["qiang, one node", "PostgreSQL, SKIP LOCKED", "PostgreSQL, UPDATE"];
    assert_eq!(labels(&row), expected);
    for case in row["cases"].as_array().unwrap() {
        assert_eq!(case["samples"][0]["failed"], 0, "{case}");
    }
}

#[test]
#[ignore = "a benchmark; run ./dev nightly benchmarks"]
fn the_baseline_cases_run_the_second_binary() {
    let home = tempfile::tempdir().unwrap();
    let (wrapper, started) = (home.path().join("old"), home.path().join("started"));
    let (log, qiang) = (started.display(), binary());
    let script = format!("#!/bin/sh\necho $1 >>'{log}'\nexec '{}' \"$@\"\n", qiang.display());
    std::fs::write(&wrapper, script).unwrap();
    std::fs::set_permissions(&wrapper, Permissions::from_mode(0o755)).unwrap();
    let arguments = ["--count", "10000", "--qiang-only", "--baseline", wrapper.to_str().unwrap()];
    let (row, _) = compare("sql-hot", &arguments);
    assert_eq!(labels(&row), ["qiang, one node", "qiang, one node (baseline)"]);
    assert_eq!(row["goals"][0]["target"], 0.95);
    assert_eq!(std::fs::read_to_string(started).unwrap(), "help\nserve\n");
}
