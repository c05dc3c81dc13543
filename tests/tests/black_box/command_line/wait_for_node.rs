//! `qiang raft wait --node` waits for one node, and only that option overlooks a dead one.

use qiang_tests::{Cluster, Node};

#[test]
fn a_new_node_is_ready_although_another_one_is_dead() {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "a");
    cluster.add(3, "a");
    cluster.settle();
    cluster.node_mut(3).kill();
    cluster.add(4, "a");
    let wait = |flags: &str| {
        let arguments: Vec<&str> = ["raft", "wait"].into_iter().chain(flags.split(' ')).collect();
        cluster.node(1).cli(&arguments)
    };
    assert_eq!(wait("--node 4").ok().trim_end(), "node 4 is ready");
    wait("--node 3 --timeout 1").fails_naming(6, &["node 3 is not ready"]);
    wait("--node 9 --timeout 1").fails_naming(6, &["node 9 is not ready"]);
    wait("--nodes 4 --timeout 1").fails_naming(6, &["not safe to restart"]);
    wait("--nodes 4 --node 4").exits(2);
}
