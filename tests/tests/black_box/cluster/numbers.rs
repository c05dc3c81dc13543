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
    let newcomer = Node::builder().unnumbered();
    let mut newcomer = newcomer.join(&member.peer_address()).prepare();
    newcomer.launch(false);
    newcomer
}

/// The id that a joining node asks to be added with.
#[track_caller]
fn number_of(node: &Node) -> u64 {
    wait_until(STARTS_WITHIN, "the node waits to be added", || {
        let answer = node.try_get("/readyz").map_err(|error| error.to_string())?;
        let rest = answer.text.split_once("add-node ");
        let number = rest.and_then(|(_, rest)| rest.split('`').next()?.parse().ok());
        number.ok_or_else(|| answer.to_string())
    })
}

#[test]
fn nodes_that_join_at_once_by_different_members_get_free_numbers_and_keep_them() {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(3, "a");
    cluster.settle();
    let mut newcomers = [1, 3, 3].map(|member| join(cluster.node(member)));
    let numbers = newcomers.each_ref().map(number_of);
    let mut sorted = numbers;
    sorted.sort_unstable();
    assert_eq!(sorted, [2, 4, 5]);
    for (node, number) in newcomers.iter().zip(numbers) {
        let (number, address) = (number.to_string(), node.peer_address());
        let add = [
            "raft",
            "add-node",
            &number,
            "--address",
            &address,
            "--dc",
            "a",
        ];
        qiang(&cluster, 1, &add).ok();
    }
    newcomers[0].kill();
    newcomers[0].restart();
    let shown = newcomers[0].get("/v1/cluster").expect(200);
    let mut nodes = shown["nodes"].as_array().expect("nodes").iter();
    let own = nodes
        .find(|node| node["id"] == numbers[0])
        .expect("it is a member");
    assert_eq!(own["peer_address"], newcomers[0].peer_address());
    assert_eq!(own["name"], format!("node-{}", numbers[0]));
}

#[test]
fn a_node_that_joins_without_a_number_is_node_1_where_that_is_free() {
    let founder = Node::builder().number(2, "a").start();
    assert_eq!(number_of(&join(&founder)), 1);
}

#[test]
fn a_node_that_has_lost_its_disk_is_given_the_number_of_its_address() {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(4, "a");
    cluster.add_built(Node::builder().number(2, "a").unnumbered());
    cluster.settle();
    let node = cluster.node_mut(2);
    node.kill();
    std::fs::remove_dir_all(node.data_dir()).expect("its data directory");
    node.launch(false);
    assert_eq!(number_of(node), 2, "and not 3, the lowest that is free");
}

#[test]
fn a_node_that_was_never_added_gives_no_number_away() {
    let member = Node::start();
    let stranger = join(&member);
    assert_eq!(number_of(&stranger), 2);
    let newcomer = Node::builder().unnumbered().join(&stranger.peer_address());
    let refused = newcomer.prepare().serve_and_fail(false);
    assert!(refused.stderr.contains("it is no member"), "{refused}");
}
