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
    let text = fs::read_to_string(node.data_dir().join("identity.json")).expect("a text");
    let identity: Value = serde_json::from_str(&text).expect("JSON");
    identity["format"].as_u64().expect("a number")
}

/// Waits until all nodes use this protocol version, and asserts that their data format matches it.
#[track_caller]
fn all_speak(cluster: &Cluster, wanted: u64) {
    for node in cluster.running() {
        wait_until(FAILS_OVER_WITHIN, "the node speaks the protocol", || {
            let spoken = protocol(node);
            (spoken == wanted).then_some(()).ok_or(spoken.to_string())
        });
        assert_eq!(format(node), wanted, "node {}", node.id());
    }
}

#[track_caller]
fn logs(node: &Node, text: &str) {
    wait_until(FAILS_OVER_WITHIN, text, || {
        let is_logged = node.log().contains(text);
        is_logged.then_some(()).ok_or("not yet".to_owned())
    });
}

/// Does a rolling restart of `nodes` with another binary, following the documented procedure.
#[track_caller]
fn roll(cluster: &mut Cluster, buyers: &Buyers, program: &Path, nodes: &[u64]) {
    for id in nodes {
        let node = cluster.node_mut(*id);
        assert!(node.stop_gracefully().success());
        buyers.sell(100);
        node.run_by(program);
        node.restart();
        cluster.settle();
        buyers.sell(100);
    }
}

/// Makes the cluster write its desired state twice.
#[track_caller]
fn change_the_document(cluster: &Cluster) {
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
fn the_directories_of_a_new_cluster_say_which_protocol_it_speaks() {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "a");
    all_speak(&cluster, 13);
}

#[test]
#[ignore = "needs another program: ./dev upgrade"]
fn a_cluster_goes_to_the_next_program_and_back_and_there_for_good() {
    const TEN_YEARS_MS: u64 = 315_360_000_000;
    let next = std::env::var_os("NEXT_QIANG").expect("NEXT_QIANG");
    let (this, next) = (binary(), PathBuf::from(next));
    let mut cluster = Cluster::of_four();
    let promotions = cluster.promotions();
    let spoken = protocol(cluster.any());
    let buyers = buyers(&cluster, "u", &promotions, &Random::from_environment());

    // The leader runs the next version and has detected that one node does not.
    roll(&mut cluster, &buyers, &next, &[1, 2, 3]);
    let retention = format!("order_retention_ms={TEN_YEARS_MS}");
    config(cluster.node(1), &["set", &retention, "colour=7"]);
    change_the_document(&cluster);
    let turned_away = format!("speaks protocol {spoken}, not {}", spoken + 1);
    logs(cluster.node(4), &turned_away);
    all_speak(&cluster, spoken);

    // Roll all nodes back. Then one node changes the configuration, which has a field that it does
    // not know.
    roll(&mut cluster, &buyers, &this, &[3]);
    roll(&mut cluster, &buyers, &next, &[4]);
    roll(&mut cluster, &buyers, &this, &[1, 2, 4]);
    let kept = config(cluster.node(4), &["set", "grab_concurrency=9000"]);
    assert_eq!(kept["order_retention_ms"], TEN_YEARS_MS, "{kept}");
    assert_eq!(kept["colour"], 7, "{kept}");
    all_speak(&cluster, spoken);
    assert!(!has_the_record(cluster.any()));

    roll(&mut cluster, &buyers, &next, &[4, 3, 2, 1]);
    all_speak(&cluster, spoken + 1);
    change_the_document(&cluster);
    for node in cluster.running() {
        logs(node, MESSAGE);
        logs(node, FIELD);
        assert!(has_the_record(node), "node {}", node.id());
        assert_eq!(config(node, &["get"])["colour"], 7);
    }

    // From now on, the old version refuses to start and changes nothing.
    let node = cluster.node_mut(4);
    node.kill();
    node.run_by(&this);
    let newer = format!("format version {}", spoken + 1);
    node.serve_and_fail(false).fails_naming(5, &[&newer]);
    node.run_by(&next);
    node.restart();
    cluster.settle();
    buyers.sell(100);

    let (sold, failed) = buyers.stop();
    assert!(failed.is_empty(), "{failed:?}");
    cluster.has_all(&sold);
    let pause_ms = Gap::longest(&sold, |_| String::new()).length.as_millis();
    println!(
        "{} sales, none lost; longest pause: {pause_ms} ms",
        sold.len()
    );
}
