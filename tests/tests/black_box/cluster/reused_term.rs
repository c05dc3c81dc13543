//! Rolled-back nodes elect the same leader in the same term as before, and a node returns with the
//! entries of the first time. Raft takes its log for the leader's, because the ids are equal.

use super::founder::copy;
use super::{FAILS_OVER_WITHIN, groups, qiang};
use qiang_tests::{Cluster, Node, wait_until};
use serde_json::{Value, json};
use std::fs;

/// A busy machine can spoil an election, which then takes another term.
const ATTEMPTS: usize = 10;

/// Copies the data directory of a stopped node.
fn save_disk(node: &Node, name: &str) {
    let saved = node.scratch(name);
    if saved.exists() {
        fs::remove_dir_all(&saved).expect("deleted");
    }
    copy(node.data_dir(), &saved);
}

fn restore_disk(node: &mut Node, name: &str) {
    if node.is_running() {
        node.kill();
    }
    fs::remove_dir_all(node.data_dir()).expect("deleted");
    copy(&node.scratch(name), node.data_dir());
}

/// Returns the ids of the granted orders.
fn sell(node: &Node, name: &str, count: usize) -> Vec<String> {
    let orders: Vec<String> = (0..count).map(|number| format!("{name}-{number}")).collect();
    for order in &orders {
        node.grab(order, order).of("tea", 1).granted_within(FAILS_OVER_WITHIN);
    }
    orders
}

fn sales_group(node: &Node) -> Value {
    node.get("/v1/cluster").expect(200)["shards"][0].clone()
}

/// Starts node 1 and the witness from their saved disks, and sells. Returns the term.
fn sell_after_rollback(cluster: &mut Cluster, name: &str, count: usize) -> Value {
    for id in [1, 3] {
        restore_disk(cluster.node_mut(id), "before");
    }
    for id in [3, 1] {
        cluster.node_mut(id).launch(false);
    }
    cluster.node_mut(1).wait_ready();

    sell(cluster.node(1), name, count);
    sales_group(cluster.node(1))["term"].clone()
}

/// Three zones, in which node 2 is down with `lost` orders. The others have granted `kept` orders
/// under the same log ids.
fn with_reused_term(lost: usize, kept: usize) -> Cluster {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "b");
    cluster.add(3, "witness");
    cluster.settle();
    cluster.node(1).promotion("tea").quantity(1_000).create();
    cluster.settle();
    for id in [2, 3, 1] {
        cluster.node_mut(id).kill();
        save_disk(cluster.node(id), "before");
    }

    for _ in 0..ATTEMPTS {
        restore_disk(cluster.node_mut(2), "before");
        sell_after_rollback(&mut cluster, "lost", lost);
        cluster.node_mut(2).restart();
        cluster.settle();
        let first_term = sales_group(cluster.node(1))["term"].clone();
        cluster.node_mut(2).stop_gracefully();

        if sell_after_rollback(&mut cluster, "kept", kept) == first_term {
            return cluster;
        }
    }
    panic!("the nodes never repeated their election");
}

fn wait_until_node_2_is_to_be_replaced(cluster: &Cluster) {
    wait_until(FAILS_OVER_WITHIN, "the status names node 2", || {
        let status = qiang(cluster, 1, &["status"]);
        let is_named = status.stderr.contains("keep a copy of its data directory")
            && status.stderr.contains("replace node 2");
        is_named.then_some(()).ok_or_else(|| status.to_string())
    });
    qiang(cluster, 1, &["status"]).fails_naming(6, &["the logs have diverged"]);
}

fn survives_the_return_and_a_crash_of_the_leader(lost: usize, kept: usize) {
    let mut cluster = with_reused_term(lost, kept);
    cluster.node_mut(2).launch(false);
    wait_until_node_2_is_to_be_replaced(&cluster);
    assert_eq!(cluster.node(2).get("/readyz").status, 503);
    let later = sell(cluster.node(1), "later", 3);

    cluster.node_mut(1).kill();
    cluster.node_mut(1).launch(false);
    cluster.node_mut(1).wait_ready();
    sell(cluster.node(1), "last", 1);

    let kept = (0..kept).map(|number| format!("kept-{number}"));
    for order in kept.chain(later) {
        cluster.node(1).get(&format!("/v1/orders/{order}")).expect(200);
    }
}

#[test]
fn a_node_that_returns_with_a_shorter_log_is_reported_and_costs_no_new_order() {
    survives_the_return_and_a_crash_of_the_leader(3, 30);
}

#[test]
fn a_node_that_returns_with_a_longer_log_is_reported_and_costs_no_new_order() {
    survives_the_return_and_a_crash_of_the_leader(12, 2);
}

/// Starts a sole voter and its learner from their saved disks, sells one order, and stops both.
/// Returns the term and the last index of each group.
fn sell_one_order(cluster: &mut Cluster, name: &str) -> Vec<[Value; 2]> {
    for id in [2, 1] {
        restore_disk(cluster.node_mut(id), "before");
    }
    start_learner_first(cluster);
    sell(cluster.node(1), name, 1);

    let ends = wait_until(FAILS_OVER_WITHIN, "the learner has all entries", || {
        let end_of = |group: &Value| {
            let is_replicated = group["deciding"] == true
                && group["replicas"][1]["applied_index"] == group["last_index"];
            let end = [group["term"].clone(), group["last_index"].clone()];
            is_replicated.then_some(end).ok_or_else(|| group.to_string())
        };
        groups(cluster, 1).iter().map(end_of).collect()
    });
    for id in [2, 1] {
        cluster.node_mut(id).stop_gracefully();
    }
    ends
}

/// The leader's first append then reaches the learner, and starts after the end of both logs.
fn start_learner_first(cluster: &mut Cluster) {
    cluster.node_mut(2).launch(false);
    wait_until(FAILS_OVER_WITHIN, "the learner runs", || {
        let response = cluster.node(2).try_get("/v1/cluster?local=true");
        let response = response.map_err(|error| error.to_string())?;
        (response.status == 200).then_some(()).ok_or(response.text)
    });
    cluster.node_mut(1).restart();
    cluster.node_mut(2).wait_ready();
}

#[test]
fn replicas_that_differ_without_a_visible_collision_are_reported_everywhere() {
    let mut cluster = Cluster::of_one(Node::builder());
    let learner = cluster.start_joining(Node::builder().node_id(2, "a"));
    let body = json!({"node_id": 2, "address": learner.peer_address(), "dc": "a", "learner": true});
    wait_until(FAILS_OVER_WITHIN, "the learner is added", || {
        let response = cluster.node(1).post("/v1/cluster/nodes", &body);
        (response.status == 200).then_some(()).ok_or(response.text)
    });
    cluster.adopt(learner);
    cluster.node(1).promotion("tea").quantity(1_000).create();
    cluster.node_mut(2).wait_ready();
    for id in [2, 1] {
        cluster.node_mut(id).stop_gracefully();
        save_disk(cluster.node(id), "before");
    }

    // Both logs end with the same id, but one has Ann's order, and the other has Bob's.
    let has_equal_ends = (0..ATTEMPTS).any(|_| {
        let first_end = sell_one_order(&mut cluster, "ann");
        save_disk(cluster.node(2), "ann");
        sell_one_order(&mut cluster, "bob") == first_end
    });
    assert!(has_equal_ends, "the logs never had the same length");
    restore_disk(cluster.node_mut(2), "ann");
    start_learner_first(&mut cluster);
    sell(cluster.node(1), "cai", 1);

    // Nothing has asked the learner, so this is its own periodic comparison.
    wait_until(FAILS_OVER_WITHIN, "the metric reports the difference", || {
        let metrics = cluster.node(2).get("/metrics").text;
        let is_reported = metrics.contains("\nqiang_replicas_differ 1\n");
        is_reported.then_some(()).ok_or("not yet".to_owned())
    });
    let sides = "nodes [1] and [2]";
    for command in [&["status"][..], &["flows", "verify"], &["raft", "wait", "--timeout", "1s"]] {
        qiang(&cluster, 1, command).fails_naming(6, &["the replicas differ", sides]);
    }
    let check = qiang(&cluster, 1, &["check"]);
    assert!(check.stdout.contains(&format!("the replicas on {sides} differ")), "{check}");

    // Neither side is marked, and the report ends once only one is left.
    let status = qiang(&cluster, 1, &["status"]);
    assert!(!status.to_string().contains("replace"), "{status}");
    assert!(cluster.running().all(|node| node.get("/readyz").status == 200));
    cluster.node_mut(2).kill();
    qiang(&cluster, 1, &["status"]).fails_naming(6, &[sides]);
    cluster.remove(2);
    wait_until(FAILS_OVER_WITHIN, "the report ends", || qiang(&cluster, 1, &["status"]).if_ok());
}
