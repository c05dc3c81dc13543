//! Invalid and concurrent admin operations, and those that meet a dead node.
//!
//! Invariant: a rejected operation gives a reason, exits with code 1, and changes nothing.
//! Concurrent operations each get a definite result, and the second is validated against the state
//! after the first.

use super::{FAILS_OVER_WITHIN, buyers, qiang, wait_for_failover};
use qiang_tests::{Cluster, Node, Random, Response, Run, free_port, wait_until};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Long enough for a node to start and contact its cluster on a busy machine.
const STARTS_WITHIN: Duration = Duration::from_secs(30);

/// The visible part of the cluster's desired state, which admin operations change.
fn desired_state(cluster: &Cluster) -> Value {
    let shown = cluster.any().get("/v1/cluster").expect(200);
    let groups = shown["shards"].as_array().expect("shards").iter().chain([&shown["meta"]]);
    let planned = groups.map(|group| json!([group["planned_voters"], group["planned_leader"]]));
    let nodes = shown["nodes"].as_array().expect("nodes").iter();
    let duties = nodes.map(|node| json!([node["id"], node["duty"]]));
    json!({
        "revision": shown["revision"], "removed": shown["removed"], "preferred": shown["preferred_dc"],
        "nodes": duties.collect::<Vec<_>>(), "groups": planned.collect::<Vec<_>>(),
    })
}

/// Runs `qiang raft ARGUMENTS` against node `id`. Asserts that it fails with a message that
/// contains `why`, and changes nothing.
#[track_caller]
fn refused(cluster: &Cluster, id: u64, arguments: &[&str], why: &str) {
    let before = desired_state(cluster);
    qiang(cluster, id, &[&["raft"], arguments].concat()).fails_naming(1, &[why]);
    assert_eq!(desired_state(cluster), before, "{arguments:?} was refused and changed something");
}

/// Waits until a joining node is ready to be added.
#[track_caller]
fn wait_until_addable(node: &Node) {
    wait_until(STARTS_WITHIN, "the node waits to be added", || {
        let response = node.try_get("/readyz").map_err(|error| error.to_string())?;
        response.text.contains("add-node").then_some(()).ok_or_else(|| response.to_string())
    });
}

fn of_three() -> Cluster {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "a");
    cluster.add(3, "b");
    cluster.settle();
    cluster
}

#[test]
fn a_node_that_cannot_be_added_is_refused_with_the_reason_and_nothing_changes() {
    let cluster = of_three();
    let foreign = Node::builder().node_id(9, "b").start();
    let nine = cluster.start_joining(Node::builder().node_id(9, "b"));
    wait_until_addable(&nine);
    let nobody = format!("127.0.0.1:{}", free_port());
    let (taken, own) = (cluster.node(2).peer_address(), nine.peer_address());
    let elsewhere = foreign.peer_address();
    let add = |number, address, dc| ["add-node", number, "--address", address, "--dc", dc];
    for by in [1, 3] {
        refused(&cluster, by, &add("9", &nobody, "b"), &nobody);
        refused(&cluster, by, &add("3", &own, "b"), "already a member");
        refused(&cluster, by, &add("9", &taken, "a"), "node 2 already has the address");
        refused(&cluster, by, &add("8", &own, "b"), "is node 9, not 8");
        refused(&cluster, by, &add("9", &own, "a"), "data centre");
        refused(&cluster, by, &add("9", &own, "c"), "third");
        refused(&cluster, by, &add("9", &elsewhere, "b"), "cluster");
        refused(&cluster, by, &["remove-node", "9", "--yes"], "node_not_found");
        refused(&cluster, by, &["drain", "9"], "node_not_found");
        refused(&cluster, by, &["move-leaders", "--dc", "c"], "\"c\"");
    }
    // After all these rejections, the node can still be added.
    qiang(&cluster, 3, &[&["raft"], &add("9", &own, "b")[..]].concat()).ok();
}

#[test]
fn a_removal_that_would_lose_the_quorum_is_refused_and_a_removed_node_rejoins_only_empty() {
    let mut cluster = of_three();
    cluster.any().promotion("A").create();
    cluster.any().grab("o-1", "alice").of("A", 1).granted();
    cluster.node_mut(3).kill();
    cluster.wait_for_leaders();
    refused(&cluster, 1, &["remove-node", "2", "--yes"], "without a quorum");
    cluster.any().grab("o-2", "bob").of("A", 1).granted();

    // Remove the dead node instead.
    let removed = qiang(&cluster, 1, &["raft", "remove-node", "3", "--force", "--yes"]);
    assert!(removed.ok().contains("node 3 has left"), "{removed}");
    let shown = cluster.any().get("/v1/cluster").expect(200);
    assert_eq!(shown["removed"], json!([3]), "{shown}");
    cluster.settle();
    cluster.any().grab("o-1", "alice").of("A", 1).replayed();

    // With its old data, the node stays removed. With an empty disk, it can be added again.
    let mut old = cluster.detach(3);
    old.launch(false);
    let ready = wait_until(STARTS_WITHIN, "the node reports that it is no longer a member", || {
        let ready = old.try_get("/readyz").map_err(|error| error.to_string())?;
        ready
            .text
            .contains("removed from the cluster")
            .then_some(ready.clone())
            .ok_or_else(|| ready.to_string())
    });
    assert_eq!(ready.status, 503, "{ready}");
    old.cli(&["status"]).fails_naming(6, &["node 3 is out of the cluster"]);
    old.kill();
    refused(&cluster, 2, &["remove-node", "3", "--yes"], "node_not_found");
    let new = cluster.start_joining(Node::builder().node_id(3, "b"));
    wait_until_addable(&new);
    let recover = ["raft", "recover", "--dc", "b", "--yes"];
    let own = new.peer_address();
    let add = ["raft", "add-node", "3", "--address", &own, "--dc", "b"];
    new.cli(&["status"]).fails_naming(6, &["node 3 waits to be added", &add.join(" ")]);
    new.cli(&recover).fails_naming(1, &["node 3 has not been added"]);
    let added = qiang(&cluster, 1, &add);
    assert!(added.ok().contains("node 3 serves and votes"), "{added}");
    cluster.adopt(new);
    cluster.settle();
    let shown = cluster.any().get("/v1/cluster").expect(200);
    assert_eq!(shown["removed"], json!([]), "{shown}");

    // The old node 3 must not act as a member now that the id is in use again.
    old.launch(false);
    wait_until(STARTS_WITHIN, "the node reports that it was replaced", || {
        let ready = old.try_get("/readyz").map_err(|error| error.to_string())?;
        let knows = ready.text.contains("replaced by another");
        knows.then_some(()).ok_or_else(|| ready.to_string())
    });
    old.cli(&recover).fails_naming(1, &["replaced by another"]);
    old.kill();
    cluster.node_mut(1).kill();
    cluster.wait_for_leaders();
    cluster.node(3).grab("o-1", "alice").of("A", 1).replayed();
}

/// A cluster in which node 1 is the planned leader and dead, and node 3 leads in its place.
fn with_a_dead_planned_leader() -> Cluster {
    let mut cluster = Cluster::of_four();
    cluster.node_mut(1).kill();
    wait_for_failover(&cluster, 1);

    // Any node may have won the election.
    qiang(&cluster, 2, &["raft", "transfer-leader", "3"]).ok();
    qiang(&cluster, 2, &["raft", "transfer-leader", "1", "--no-wait"]).ok();
    wait_until(FAILS_OVER_WITHIN, "node 2 shows node 1 as the planned leader", || {
        let shown = cluster.node(2).get("/v1/cluster").expect(200);
        let sales = &shown["shards"][0];
        (sales["planned_leader"] == 1).then_some(()).ok_or_else(|| sales.to_string())
    });
    cluster
}

#[test]
fn the_move_that_check_advises_succeeds_while_the_planned_leader_is_dead() {
    let mut cluster = with_a_dead_planned_leader();
    let check = qiang(&cluster, 2, &["check"]);
    assert!(check.stdout.contains("Run `qiang raft move-leaders --dc a`"), "{check}");

    qiang(&cluster, 2, &["raft", "move-leaders", "--dc", "a"]).ok();
    assert_eq!(cluster.leader_of(0), 2);

    // The return of node 1 causes no second transfer.
    cluster.node_mut(1).restart();
    cluster.settle();
    assert_eq!(cluster.leader_of(0), 2);
}

#[test]
fn a_rebalance_replaces_a_dead_planned_leader() {
    let cluster = with_a_dead_planned_leader();
    qiang(&cluster, 2, &["raft", "rebalance"]).ok();
    assert_eq!(cluster.leader_of(0), 2);
}

/// Runs `qiang raft` commands concurrently, each against a different node.
fn run_concurrently(cluster: &Cluster, commands: &[(u64, &[&str])]) -> Vec<Run> {
    std::thread::scope(|scope| {
        let ask = |by: u64, command: &[&str]| qiang(cluster, by, &[&["raft"], command].concat());
        let threads: Vec<_> =
            commands.iter().map(|(by, command)| scope.spawn(move || ask(*by, command))).collect();
        threads.into_iter().map(|threads| threads.join().expect("a run")).collect()
    })
}

/// Asserts that the command either succeeded or was rejected with a reason.
#[track_caller]
fn assert_definite(run: &Run) {
    match run.code {
        Some(0) => {}
        _ => run.fails_naming(1, &["cluster_refused"]),
    }
}

#[test]
fn concurrent_admin_operations_each_get_a_definite_result_and_the_cluster_settles() {
    let random = Random::from_environment();
    let mut cluster = Cluster::of_four();
    let promotions = cluster.promotions();
    let buyers = buyers(&cluster, "o", &promotions, &random);
    buyers.wait_for_sales(50);
    let began = Instant::now();
    let (five, six) = (
        cluster.start_joining(Node::builder().node_id(5, "b")),
        cluster.start_joining(Node::builder().node_id(6, "a")),
    );
    wait_until_addable(&five);
    wait_until_addable(&six);
    let (at_five, at_six) = (five.peer_address(), six.peer_address());
    let add_five = ["add-node", "5", "--address", &at_five, "--dc", "b"];
    let add_six = ["add-node", "6", "--address", &at_six, "--dc", "a"];
    // Two operators add the same node, one adds another node, and one rebalances.
    let runs = run_concurrently(
        &cluster,
        &[(1, &add_five), (3, &add_five), (2, &add_six), (4, &["rebalance"])],
    );
    // Adding a node is idempotent, so both operators succeed.
    runs[0].ok();
    runs[1].ok();
    runs[2].ok();
    runs.iter().for_each(assert_definite);
    cluster.adopt(five);
    cluster.adopt(six);
    cluster.settle();
    let added = began.elapsed();

    // Remove one node from each data centre while another node is drained.
    let runs = run_concurrently(
        &cluster,
        &[
            (1, &["remove-node", "2", "--yes"]),
            (3, &["remove-node", "4", "--yes"]),
            (5, &["drain", "6"]),
            (6, &["rebalance"]),
        ],
    );
    runs[0].ok();
    runs[1].ok();
    runs.iter().for_each(assert_definite);
    for id in [2, 4] {
        cluster.detach(id).kill();
    }
    qiang(&cluster, 1, &["raft", "drain", "6", "--undo"]).ok();
    cluster.settle();
    let removed = began.elapsed();
    buyers.wait_for_sales(50);
    let shown = cluster.any().get("/v1/cluster").expect(200);
    assert_eq!(shown["removed"], json!([2, 4]), "{shown}");
    for group in shown["shards"].as_array().expect("shards") {
        assert_eq!(group["voters"], json!([1, 3, 5, 6]), "{group}");
    }
    let (sold, failed) = buyers.stop();
    assert!(failed.is_empty(), "{failed:?}");
    cluster.assert_has_sales(&sold);
    println!("two added at once: settled after {added:?}; two removed at once: after {removed:?}");
}

#[test]
fn a_follower_names_the_leader_in_a_response_header() {
    let cluster = of_three();
    cluster.any().promotion("A").create();
    for id in 1..=3 {
        let node = cluster.node(id);
        let grab = node.grab(&format!("o-{id}"), "alice").of("A", 1);
        // An election can change the leader between the requests.
        wait_until(FAILS_OVER_WITHIN, "only a follower names the leader", || {
            let leader = cluster.leader_of(0);
            let expected = (id != leader).then(|| cluster.node(leader).address());
            let responses = [grab.response(), node.get("/v1/promotions/A")];
            let is_wrong = |response: &&Response| {
                response.status != 200 || response.header("qiang-leader") != expected
            };
            let wrong = responses.iter().find(is_wrong);
            wrong.map_or(Ok(()), |response| Err(format!("node {id}: {response:?}")))
        });
    }
}
