//! A rolling upgrade under load, a rollback, and a final upgrade.
//!
//! The next version is this one plus `tests/upgrade/next.patch`. The patch adds a record type, a
//! peer message, a configuration field, and a field of the cluster's desired state. `./dev upgrade`
//! builds it, runs this test, and checks the printed pause.

use super::{FAILS_OVER_WITHIN, buyers};
use qiang_tests::{Buyers, Cluster, Gap, Node, Random, binary, wait_until};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};

/// What the next version logs when it receives its new message, and what it stores in its new
/// field.
const MESSAGE: &str = "a greeting has come";
const FIELD: &str = "written by the next program";

/// The next version's record appears in the flows as a checkpoint with this digest.
const RECORD: &str = "000000000000beef";

fn protocol(node: &Node) -> u64 {
    let shown = node.get("/v1/cluster?local=true").expect(200);
    shown["protocol"].as_u64().expect("a number")
}

fn format(node: &Node) -> u64 {
    let text = fs::read_to_string(node.data_dir().join("identity.json")).expect("a string");
    let identity: Value = serde_json::from_str(&text).expect("JSON");
    identity["format"].as_u64().expect("a number")
}

/// Waits until all nodes use this protocol version, and asserts that their data format matches it.
#[track_caller]
fn wait_for_protocol(cluster: &Cluster, wanted: u64) {
    for node in cluster.running() {
        wait_until(
            FAILS_OVER_WITHIN,
            "the node uses the protocol version",
            || {
                let version = protocol(node);
                (version == wanted).then_some(()).ok_or(version.to_string())
            },
        );
        assert_eq!(format(node), wanted, "node {}", node.id());
    }
}

#[track_caller]
fn wait_for_log(node: &Node, text: &str) {
    wait_until(FAILS_OVER_WITHIN, text, || {
        let is_logged = node.log().contains(text);
        is_logged.then_some(()).ok_or("not yet".to_owned())
    });
}

/// Does a rolling restart of `nodes` with another binary, following the documented procedure.
#[track_caller]
fn rolling_restart(cluster: &mut Cluster, buyers: &Buyers, program: &Path, nodes: &[u64]) {
    for id in nodes {
        let node = cluster.node_mut(*id);
        assert!(node.stop_gracefully().success());
        buyers.wait_for_sales(100);
        node.use_binary(program);
        node.restart();
        cluster.settle();
        buyers.wait_for_sales(100);
    }
}

/// Makes the cluster write its desired state twice.
#[track_caller]
fn change_desired_state(cluster: &Cluster) {
    cluster.node(1).cli(&["raft", "drain", "3"]).ok();
    cluster.node(1).cli(&["raft", "drain", "3", "--undo"]).ok();
}

/// Uses the CLI, because the next version's responses do not match this version's OpenAPI document.
fn config(node: &Node, arguments: &[&str]) -> Value {
    let arguments = [&["--output", "json", "config"], arguments].concat();
    node.cli(&arguments).json()
}

fn has_the_record(node: &Node) -> bool {
    let flows = node.flows(0);
    flows.iter().any(|flow| flow.json["digest"] == RECORD)
}

#[test]
fn the_data_directories_of_a_new_cluster_record_its_protocol_version() {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "a");
    wait_for_protocol(&cluster, 16);
}

#[test]
fn a_new_cluster_has_no_upgrade_to_hold_or_to_finalize() {
    let node = Node::builder().env("QIANG_UPGRADE__HOLD", "true").start();
    let status = node.cli(&["raft", "status"]);
    assert!(status.stderr.contains("is not possible"), "{status}");
    let finalized = node.cli(&["raft", "finalize-upgrade", "-o", "json"]).json();
    assert_eq!(finalized["protocol"], protocol(&node));
}

#[test]
#[ignore = "needs a second binary; run ./dev upgrade"]
fn a_rolling_upgrade_a_rollback_and_a_final_upgrade_lose_no_grab() {
    const TEN_YEARS_MS: u64 = 315_360_000_000;
    let next = std::env::var_os("NEXT_QIANG").expect("NEXT_QIANG");
    let (this, next) = (binary(), PathBuf::from(next));
    let mut cluster = Cluster::of_four();
    let promotions = cluster.promotions();
    let version = protocol(cluster.any());
    let buyers = buyers(&cluster, "u", &promotions, &Random::from_environment());

    // The leader runs the next version and has detected that one node does not.
    rolling_restart(&mut cluster, &buyers, &next, &[1, 2, 3]);
    let retention = format!("order_retention_ms={TEN_YEARS_MS}");
    config(cluster.node(1), &["set", &retention, "colour=7"]);
    change_desired_state(&cluster);
    let rejection = format!("speaks protocol {version}, not {}", version + 1);
    wait_for_log(cluster.node(4), &rejection);
    wait_for_protocol(&cluster, version);

    // Roll all nodes back. Then one node changes the configuration, which has a field that it does
    // not know.
    rolling_restart(&mut cluster, &buyers, &this, &[3]);
    rolling_restart(&mut cluster, &buyers, &next, &[4]);
    rolling_restart(&mut cluster, &buyers, &this, &[1, 2, 4]);
    let kept = config(cluster.node(4), &["set", "grab_concurrency=9000"]);
    assert_eq!(kept["order_retention_ms"], TEN_YEARS_MS, "{kept}");
    assert_eq!(kept["colour"], 7, "{kept}");
    wait_for_protocol(&cluster, version);
    assert!(!has_the_record(cluster.any()));

    rolling_restart(&mut cluster, &buyers, &next, &[4, 3, 2, 1]);
    wait_for_protocol(&cluster, version + 1);
    change_desired_state(&cluster);
    for node in cluster.running() {
        wait_for_log(node, MESSAGE);
        wait_for_log(node, FIELD);
        assert!(has_the_record(node), "node {}", node.id());
        assert_eq!(config(node, &["get"])["colour"], 7);
    }

    // From now on, the old version refuses to start and changes nothing.
    let node = cluster.node_mut(4);
    node.kill();
    node.use_binary(&this);
    let newer = format!("format version {}", version + 1);
    node.serve_and_fail(false).fails_naming(5, &[&newer]);
    node.use_binary(&next);
    node.restart();
    cluster.settle();
    buyers.wait_for_sales(100);

    let (sold, failed) = buyers.stop();
    assert!(failed.is_empty(), "{failed:?}");
    cluster.assert_has_sales(&sold);
    let pause_ms = Gap::longest(&sold, |_| String::new()).length.as_millis();
    println!(
        "{} sales, none lost; longest pause: {pause_ms} ms",
        sold.len()
    );
}
