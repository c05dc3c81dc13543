//! Nodes that are started without `--node-id`.
//!
//! Invariant: each gets a free id, reports it, and keeps it.

use super::qiang;
use qiang_tests::{Cluster, Node, wait_until};
use std::time::Duration;

/// Long enough for a node to start and contact its cluster on a busy machine.
const STARTS_WITHIN: Duration = Duration::from_secs(30);

/// Starts a node without an id that joins through `member`.
fn join(member: &Node) -> Node {
    let newcomer = Node::builder().without_node_id();
    let mut newcomer = newcomer.join(&member.peer_address()).prepare();
    newcomer.launch(false);
    newcomer
}

/// The id that a joining node asks to be added with.
#[track_caller]
fn node_id_of(node: &Node) -> u64 {
    wait_until(STARTS_WITHIN, "the node waits to be added", || {
        let response = node.try_get("/readyz").map_err(|error| error.to_string())?;
        let rest = response.text.split_once("add-node ");
        let number = rest.and_then(|(_, rest)| rest.split('`').next()?.parse().ok());
        number.ok_or_else(|| response.to_string())
    })
}

#[test]
fn nodes_that_join_concurrently_get_distinct_ids_and_keep_them() {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(3, "a");
    cluster.settle();
    let mut newcomers = [1, 3, 3].map(|member| join(cluster.node(member)));
    let numbers = newcomers.each_ref().map(node_id_of);
    let mut sorted = numbers;
    sorted.sort_unstable();
    assert_eq!(sorted, [2, 4, 5]);
    for (node, number) in newcomers.iter().zip(numbers) {
        let (number, address) = (number.to_string(), node.peer_address());
        let add = ["raft", "add-node", &number, "--address", &address, "--dc", "a"];
        qiang(&cluster, 1, &add).ok();
    }
    newcomers[0].kill();
    newcomers[0].restart();
    let shown = newcomers[0].get("/v1/cluster").expect(200);
    let mut nodes = shown["nodes"].as_array().expect("nodes").iter();
    let own = nodes.find(|node| node["id"] == numbers[0]).expect("it is a member");
    assert_eq!(own["peer_address"], newcomers[0].peer_address());
    assert_eq!(own["name"], format!("node-{}", numbers[0]));
}

#[test]
fn a_node_that_joins_without_an_id_gets_id_1_if_it_is_free() {
    let founder = Node::builder().node_id(2, "a").start();
    assert_eq!(node_id_of(&join(&founder)), 1);
}

#[test]
fn a_node_that_lost_its_disk_gets_the_id_registered_for_its_address() {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(4, "a");
    cluster.add_with(Node::builder().node_id(2, "a").without_node_id());
    cluster.settle();
    let node = cluster.node_mut(2);
    node.kill();
    std::fs::remove_dir_all(node.data_dir()).expect("its data directory");
    node.launch(false);
    assert_eq!(node_id_of(node), 2, "and not 3, the lowest that is free");
}

#[test]
fn a_node_that_is_not_a_member_assigns_no_ids() {
    let member = Node::start();
    let stranger = join(&member);
    assert_eq!(node_id_of(&stranger), 2);
    let newcomer = Node::builder().without_node_id().join(&stranger.peer_address());
    let refused = newcomer.prepare().serve_and_fail(false);
    assert!(refused.stderr.contains("it is not a member"), "{refused}");
}
