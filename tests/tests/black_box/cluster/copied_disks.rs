//! A node starts on a copy of a disk: on a snapshot of its own past, or as a clone beside the
//! original.

use super::founder::copy;
use super::{FAILS_OVER_WITHIN, qiang};
use qiang_tests::{Cluster, Node, binary, run, wait_until};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

/// Ten of the longest election timeouts, with the default setting.
const BLOCK_REPORTED_AFTER: Duration = Duration::from_secs(3);

/// The witness is the slowest to start an election.
fn three_zones() -> Cluster {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "b");
    cluster.add(3, "witness");
    cluster.settle();
    cluster
}

/// Copies the data directory of a running node, as a snapshot of its machine would.
fn snapshot(node: &Node) -> PathBuf {
    let copied = node.scratch("snapshot");
    node.pause();
    copy(node.data_dir(), &copied);
    node.resume();
    copied
}

/// Kills these nodes, and resets their disks.
fn roll_back(cluster: &mut Cluster, snapshots: [(u64, PathBuf); 2]) {
    for (id, snapshot) in snapshots {
        let node = cluster.node_mut(id);
        node.kill();
        fs::remove_dir_all(node.data_dir()).expect("deleted");
        fs::rename(snapshot, node.data_dir()).expect("rolled back");
    }
}

/// Restarts a node so that a write beyond its limit on file sizes fails, and does not kill it.
fn survive_file_size_limit(node: &mut Node) {
    let script = node.scratch("qiang");
    fs::write(&script, format!("#!/bin/sh\ntrap '' XFSZ\nexec '{}' \"$@\"\n", binary().display()))
        .expect("written");
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).expect("executable");

    node.stop_gracefully();
    node.use_binary(&script);
    node.restart();
}

fn limit_file_size(node: &Node, bytes: &str) {
    let arguments = [format!("--pid={}", node.pid()), format!("--fsize={bytes}:")];
    run(Command::new("prlimit").args(arguments)).ok();
}

#[track_caller]
fn wait_until_registered(observer: &Node, id: u64, address: &str) {
    wait_until(FAILS_OVER_WITHIN, "the peer address is registered", || {
        let shown = observer.get("/v1/cluster").expect(200);
        let mut nodes = shown["nodes"].as_array().expect("nodes").iter();
        let is_registered = nodes.any(|node| node["id"] == id && node["peer_address"] == address);
        is_registered.then_some(()).ok_or_else(|| shown["nodes"].to_string())
    });
}

#[test]
fn two_rolled_back_voters_elect_the_third_which_has_the_orders() {
    let mut cluster = three_zones();
    cluster.node(1).promotion("tea").quantity(3).create();
    let snapshots = [1, 2].map(|id| (id, snapshot(cluster.node(id))));
    let orders = ["ann", "bob", "cai"];
    for order in orders {
        cluster.node(1).grab(order, order).of("tea", 1).granted_within(FAILS_OVER_WITHIN);
    }
    cluster.settle();

    roll_back(&mut cluster, snapshots);
    for id in [1, 2] {
        cluster.node_mut(id).launch(false);
    }
    cluster.node_mut(1).wait_ready();

    for order in orders {
        cluster.node(1).get(&format!("/v1/orders/{order}")).expect(200);
    }
    cluster.node(1).grab("dan", "dan").of("tea", 1).refused(409, "sold_out");
    cluster.settle();
}

#[test]
fn an_operator_who_keeps_the_faulted_voter_as_advised_loses_no_order() {
    let mut cluster = three_zones();
    survive_file_size_limit(cluster.node_mut(2));
    cluster.node(1).promotion("tea").quantity(9).create();
    let snapshots = [1, 3].map(|id| (id, snapshot(cluster.node(id))));
    cluster.node(1).grab("ann", "ann").of("tea", 1).granted_within(FAILS_OVER_WITHIN);
    wait_until(FAILS_OVER_WITHIN, "node 2 has committed the order", || {
        let promotion = cluster.node(2).get("/v1/promotions/tea?consistency=stale");
        (promotion.json()["remaining"] == 8).then_some(()).ok_or(promotion.text)
    });

    limit_file_size(cluster.node(2), "1");
    cluster.node(1).grab("bob", "bob").of("tea", 1).granted_within(FAILS_OVER_WITHIN);
    wait_until(FAILS_OVER_WITHIN, "node 2 is faulted", || {
        let ready = cluster.node(2).get("/readyz");
        ready.text.contains("accepts no more writes").then_some(()).ok_or(ready.text)
    });
    limit_file_size(cluster.node(2), "unlimited");

    roll_back(&mut cluster, snapshots);
    let restarted_at = Instant::now();
    for id in [1, 3] {
        cluster.node_mut(id).launch(false);
    }

    // An ordinary crash also blocks the election briefly, so the status is as patient as the log.
    wait_until(FAILS_OVER_WITHIN, "node 1 reports the awaited voter", || {
        let view = cluster.node(1).try_get("/v1/cluster?local=true");
        let view = view.map_err(|error| error.to_string())?;
        let is_reported = view.text.contains(r#""awaited_voter":2"#);
        is_reported.then_some(()).ok_or(view.text)
    });
    assert!(restarted_at.elapsed() >= BLOCK_REPORTED_AFTER, "{:?}", restarted_at.elapsed());

    wait_until(FAILS_OVER_WITHIN, "node 1 warns", || {
        let log = cluster.node(1).log();
        log.contains("Keep node 2 running").then_some(()).ok_or(log)
    });
    let status = qiang(&cluster, 1, &["status"]);
    let advice =
        ["Keep node 2 and its data", "stop all other nodes first", "majority together with node 2"];
    status.fails_naming(6, &advice);
    assert!(!status.stderr.contains("restore or replace"), "{status}");

    // Node 2 does not know that the others wait for it. Its local view does not show the quorum.
    let forms: [&[&str]; 3] = [&["status"], &["status", "-o", "json"], &["status", "--stale"]];
    for arguments in forms {
        let status = qiang(&cluster, 2, arguments);
        status.fails_naming(6, &["Keep node 2 running", "wait ten seconds, and then ask"]);
        assert!(!status.stderr.to_lowercase().contains("restore"), "{status}");
    }

    for id in [1, 3, 2] {
        cluster.node_mut(id).kill();
    }
    cluster.node_mut(2).launch(false);
    wait_until(FAILS_OVER_WITHIN, "node 2 runs", || {
        cluster.node(2).try_get("/v1/cluster?local=true").map_err(|error| error.to_string())
    });
    cluster.node_mut(1).launch(false);
    cluster.node_mut(1).wait_ready();
    cluster.node(1).grab("cai", "cai").of("tea", 1).granted_within(FAILS_OVER_WITHIN);

    cluster.node_mut(3).launch(false);
    cluster.settle();
    cluster.node(1).get("/v1/orders/ann").expect(200);
}

#[test]
fn nodes_that_only_lag_do_not_warn_of_rolled_back_disks() {
    let mut cluster = Cluster::of_four();
    cluster.add(5, "witness");
    cluster.settle();
    cluster.node(1).promotion("tea").quantity(9).create();
    for id in [3, 4] {
        cluster.node_mut(id).kill();
    }
    for order in ["ann", "bob", "cai"] {
        cluster.node(1).grab(order, order).of("tea", 1).granted_within(FAILS_OVER_WITHIN);
    }

    // Only the witness is left with the orders, so nodes 3 and 4 refuse to elect each other.
    for id in [1, 2] {
        cluster.node_mut(id).kill();
    }
    for id in [3, 4] {
        cluster.node_mut(id).launch(false);
    }
    cluster.node_mut(3).wait_ready();
    cluster.node(3).grab("dan", "dan").of("tea", 1).granted_within(FAILS_OVER_WITHIN);

    for id in [3, 4] {
        let log = cluster.node(id).log();
        assert!(!log.contains("rolled back"), "{log}");
    }
}

#[test]
fn a_clone_exits_beside_its_original_which_can_still_move() {
    let mut cluster = three_zones();
    let old_address = cluster.node(2).peer_address();
    let copied = snapshot(cluster.node(2));
    let clone = Node::builder().node_id(2, "b").without_node_id().data_dir(&copied).prepare();

    let refused = clone.serve_and_fail(false);
    refused.fails_naming(5, &["already running", &old_address, &clone.peer_address()]);

    let original = cluster.node_mut(2);
    original.stop_gracefully();
    original.change_peer_port();
    original.restart();
    wait_until_registered(cluster.node(1), 2, &cluster.node(2).peer_address());
}

#[test]
fn a_node_moves_although_another_node_answers_at_its_old_address() {
    let other = Node::start();
    let mut before = Node::builder().env("QIANG_PEER__ADVERTISE", &other.peer_address()).start();
    wait_until_registered(&before, 1, &other.peer_address());
    before.stop_gracefully();

    let mut moved = Node::builder().data_dir(before.data_dir()).prepare();
    moved.restart();
    wait_until_registered(&moved, 1, &moved.peer_address());
}
