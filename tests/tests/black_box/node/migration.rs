//! Data directories of a peer protocol that this binary does not speak. A single node migrates at
//! its first start, and a node with peers only at its operator's request.
//!
//! `tests/upgrade/store-old-cluster.sh` has created the fixtures in `tests/data`:
//!
//! - `format_13` and `format_14` are single nodes of the commits b78fc2d and 5f2d23d.
//! - `three_nodes` is a cluster of 5f2d23d. Node 1 was its leader, and node 3 lacks half the sale.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use qiang_tests::{ClusterPermit, FakeClock, Node, NodeBuilder, binary, run, wait_until};
use serde_json::{Value, json};

use super::legacy_format::{copy, data};
use super::released_data::assert_has_the_same_state;

const SINGLE_NODES: [&str; 2] = ["format_13", "format_14"];
const THREE_NODES: &str = "three_nodes";
const DATA_CENTRES: [&str; 3] = ["a", "b", "witness"];

/// The newest protocol of the binary under test.
const PROTOCOL: u64 = 21;

/// After the fixtures were written.
const NOW: &str = "2027-01-06T00:00:00Z";

/// Long enough for elections and background work on a busy machine.
const SOON: Duration = Duration::from_mins(1);

/// An unstarted node on a copy of the fixture's directory with this number.
fn node_of(fixture: &str, number: u8, builder: NodeBuilder) -> Node {
    let dc = DATA_CENTRES[usize::from(number) - 1];
    let node = builder.node_id(number.into(), dc).prepare();
    copy(&data(fixture).join(format!("node-{number}")), node.data_dir());
    node
}

fn with_request(builder: NodeBuilder) -> NodeBuilder {
    builder.env("QIANG_UPGRADE__MIGRATE_TO", &PROTOCOL.to_string())
}

/// The unstarted nodes of the cluster. They have new ports, so they get a list of their peers.
fn three_nodes(clock: &FakeClock) -> [Node; 3] {
    let builder = || with_request(clock.apply_to(Node::builder()));
    let mut nodes = [1, 2, 3].map(|number| node_of(THREE_NODES, number, builder()));

    let peers = nodes.each_ref().map(Node::peer_address).join(",");
    for node in &mut nodes {
        node.set_flags(&["--peers", &peers]);
        node.expect_elections();
    }
    nodes
}

fn format(node: &Node) -> u64 {
    let text = fs::read_to_string(node.data_dir().join("identity.json")).expect("a string");
    let identity: Value = serde_json::from_str(&text).expect("JSON");
    identity["format"].as_u64().expect("a number")
}

/// The content of every file except the lock, which holds no data.
fn files_in(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("a readable folder") {
        let path = entry.expect("a readable entry").path();
        if path.is_dir() {
            files.extend(files_in(&path));
        } else if !path.ends_with("lock") {
            let content = fs::read(&path).expect("a readable file");
            files.insert(path, content);
        }
    }
    files
}

#[track_caller]
fn assert_refuses_unchanged(node: &Node, why: &str) {
    let before = files_in(node.data_dir());
    let step = format!("stop all nodes, and start each with upgrade.migrate_to = {PROTOCOL}");
    node.serve_and_fail(false).fails_naming(5, &[why, &step, "0.8.3", "finalize-upgrade"]);
    assert!(files_in(node.data_dir()) == before, "a file has changed");
}

/// Asserts that the node responds as the old binary did, and has counted the revenue since.
#[track_caller]
fn assert_has_everything(node: &Node, fixture: &str) {
    let promotion = wait_until(SOON, "the revenue is counted", || {
        let response = node.try_get("/v1/promotions/b-seat").map_err(|error| error.to_string())?;
        let is_counted = response.status == 200 && response.json()["revenue_incomplete"] == false;
        is_counted.then(|| response.json()).ok_or_else(|| response.to_string())
    });
    let revenue = json!([{"currency": "CNY", "paid_cents": 9_800, "refunded_cents": 0}]);
    assert_eq!(promotion["revenue"], revenue);

    assert_has_the_same_state(node, &data(fixture));
    assert_eq!(format(node), PROTOCOL);
}

#[track_caller]
fn assert_continues(node: &Node) {
    node.grab("b-paid", "buyer-b-paid").ip("203.0.113.9").of("b-tea", 2).replayed();
    node.grab("new", "ann").of("a-tea", 1).granted_within(SOON);
    node.cli(&["flows", "verify"]).ok();
}

#[test]
fn a_single_node_migrates_at_its_first_start_from_its_snapshots_or_its_log() {
    let Some(clock) = FakeClock::starting_at(NOW) else {
        return;
    };
    for fixture in SINGLE_NODES {
        for has_snapshots in [true, false] {
            let mut node = node_of(fixture, 1, clock.apply_to(Node::builder()));
            if !has_snapshots {
                fs::remove_dir_all(node.data_dir().join("snapshots")).expect("it has snapshots");
            }

            node.restart();
            assert_has_everything(&node, fixture);
            assert_continues(&node);
        }
    }
}

#[test]
fn the_backups_of_those_protocols_are_restored() {
    let Some(clock) = FakeClock::starting_at(NOW) else {
        return;
    };
    for fixture in SINGLE_NODES {
        let mut node = clock.apply_to(Node::builder()).prepare();
        let mut restore = Command::new(binary());
        restore.args(["restore", "--replace"]).arg(data(fixture).join("backup"));
        run(restore.arg("--data-dir").arg(node.data_dir())).ok();

        node.restart_and_take_over();
        assert_has_everything(&node, fixture);
    }
}

#[test]
fn a_single_node_that_holds_its_upgrade_migrates_only_on_request() {
    let Some(clock) = FakeClock::starting_at(NOW) else {
        return;
    };
    let holding = || clock.apply_to(Node::builder()).env("QIANG_UPGRADE__HOLD", "true");

    // Opening a directory of format 5 for writing would convert it.
    for directory in ["one_log", "format_14/node-1", "releases/0.5.0/node"] {
        let node = holding().prepare();
        copy(&data(directory), node.data_dir());
        assert_refuses_unchanged(&node, "upgrade.hold is set");
    }

    let mut node = node_of("format_14", 1, with_request(holding()));
    node.restart();
    assert_has_everything(&node, "format_14");
}

#[test]
fn a_node_with_peers_refuses_to_start_and_changes_nothing() {
    for number in 1..=3 {
        let node = node_of(THREE_NODES, number, Node::builder());
        assert_refuses_unchanged(&node, "its cluster has other nodes");
    }
}

#[test]
fn the_request_of_an_earlier_upgrade_allows_no_migration() {
    let earlier = (PROTOCOL - 1).to_string();
    let node = node_of(THREE_NODES, 1, Node::builder().env("QIANG_UPGRADE__MIGRATE_TO", &earlier));
    assert_refuses_unchanged(&node, "its cluster has other nodes");
}

#[test]
fn a_cluster_loses_no_order_if_its_lagging_node_migrates_first_and_its_leader_last() {
    let Some(clock) = FakeClock::starting_at(NOW) else {
        return;
    };
    let _permit = ClusterPermit::acquire();
    let [mut leader, mut follower, mut lagging] = three_nodes(&clock);

    lagging.launch(false);
    follower.launch(false);
    assert_has_everything(&follower, THREE_NODES);

    leader.launch(false);
    for node in [&mut leader, &mut lagging] {
        node.wait_ready();
        assert_has_everything(node, THREE_NODES);
    }

    // The other two nodes form a quorum too.
    follower.kill();
    leader.grab("after-failover", "cat").of("b-tea", 1).granted_within(SOON);
    assert_continues(&leader);
}

#[test]
fn a_cluster_loses_no_order_if_its_nodes_are_killed_during_the_migration() {
    let Some(clock) = FakeClock::starting_at(NOW) else {
        return;
    };
    let _permit = ClusterPermit::acquire();
    let mut nodes = three_nodes(&clock);

    for pause_ms in (0..200).step_by(25) {
        for node in &mut nodes {
            node.launch(false);
        }
        sleep(Duration::from_millis(pause_ms));
        for node in &mut nodes {
            node.kill();
        }
    }

    for node in &mut nodes {
        node.launch(false);
    }
    for node in &mut nodes {
        node.wait_ready();
        assert_has_everything(node, THREE_NODES);
    }
    assert_continues(&nodes[0]);
}

#[test]
fn a_migration_that_fails_at_any_write_keeps_the_old_format_and_is_repeated() {
    let Some(clock) = FakeClock::starting_at(NOW) else {
        return;
    };
    let mut node = node_of("format_14", 1, clock.apply_to(Node::builder()));

    // A folder in the place of a temporary file makes its write fail.
    for file in ["quorum-times.next", "lineage.next", "identity.json.next"] {
        let blocker = node.data_dir().join(file);
        fs::create_dir(&blocker).expect("a new folder");
        node.serve_and_fail(false).fails_naming(5, &["cannot migrate the data directory"]);
        assert_eq!(format(&node), 14, "{file}");
        fs::remove_dir(&blocker).expect("an empty folder");
    }

    node.restart();
    assert_has_everything(&node, "format_14");
}

#[test]
fn a_node_without_history_restarts_in_its_first_format_and_joins_a_migrated_node() {
    let Some(clock) = FakeClock::starting_at(NOW) else {
        return;
    };
    // The new node prepares the merged logs of this cluster at once, and they are no history.
    let mut first = clock.apply_to(Node::builder()).prepare();
    copy(&data("four_logs"), first.data_dir());
    first.restart();

    let builder = clock.apply_to(Node::builder()).node_id(2, "a").join(&first.peer_address());
    let mut joiner = builder.prepare();
    for is_restart in [false, true] {
        if is_restart {
            assert!(joiner.stop_gracefully().success());
        }
        joiner.launch(false);
        wait_until(SOON, "the node runs", || {
            joiner.try_get("/livez").map(drop).map_err(|error| error.to_string())
        });
        assert_eq!(format(&joiner), 8);
    }

    let body = json!({"node_id": 2, "address": joiner.peer_address(), "dc": "a"});
    first.post("/v1/cluster/nodes", &body).expect(200);
    joiner.wait_ready();
    assert_eq!(format(&joiner), PROTOCOL);
    joiner.grab("new", "ann").of("A", 1).granted_within(SOON);
}
