//! The log of each node tells what has happened to the cluster.

use super::FAILS_OVER_WITHIN;
use qiang_tests::{Cluster, Node, wait_until};

/// Waits until the node's log has a line with all of `parts` after its first `from` bytes.
#[track_caller]
pub(super) fn wait_for_line(node: &Node, from: usize, parts: &[&str]) {
    wait_until(FAILS_OVER_WITHIN, &parts.join(" … "), || {
        let log = node.log().split_off(from);
        let is_found = log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
        is_found.then_some(()).ok_or(log)
    });
}

#[test]
fn the_log_tells_of_a_failover_a_lost_data_centre_and_its_return() {
    let mut cluster = Cluster::of_four();
    let members = "the members are 1 (a, voter), 2 (a, voter), 3 (b, voter), 4 (b, voter)";
    wait_for_line(cluster.node(4), 0, &["INFO", members]);
    wait_for_line(cluster.node(4), 0, &["the leader is node 1 in data centre a"]);
    wait_for_line(cluster.node(4), 0, &["started selling"]);
    let promotion = cluster.node(4).promotion("A").create();
    assert!(promotion.remaining() > 0);
    cluster.node(4).grab("unpaid", "alice").of("A", 1).granted();

    let from = cluster.node(4).log().len();
    let logged = |cluster: &Cluster, parts: &[&str]| wait_for_line(cluster.node(4), from, parts);
    // A busy machine may have caused an election, and the test must kill the leader.
    cluster.settle();
    cluster.node_mut(1).kill();
    logged(&cluster, &["leader_changed", "it was node 1"]);
    logged(&cluster, &["WARN", "node 1 in data centre a is lost"]);

    cluster.node_mut(2).kill();
    logged(&cluster, &["WARN", "no node of data centre a is reachable"]);
    logged(&cluster, &["WARN", "this node stopped selling", "quorum"]);

    for id in [1, 2] {
        cluster.node_mut(id).launch(false);
    }
    logged(&cluster, &["INFO", "node 1 in data centre a is back after"]);
    logged(&cluster, &["INFO", "this node resumed selling after"]);
    logged(&cluster, &["expiry is held for", "after an outage"]);
    let log = cluster.node(4).log();
    assert!(!log.contains("cannot connect to a peer"), "{log}");
}
