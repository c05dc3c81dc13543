//! `qiang raft wait --node` waits for one node, and only that option overlooks a dead one. A wait
//! prints the reason.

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

#[test]
fn while_no_node_runs_the_wait_says_so_once_before_its_timeout() {
    let node = Node::builder().prepare();
    let wait = node.cli(&["raft", "wait", "--timeout", "5"]);
    wait.exits(6);

    let notices: Vec<&str> =
        wait.stderr.lines().filter(|line| line.starts_with("waiting")).collect();
    assert!(matches!(notices[..], [notice] if notice.contains(&node.http_address())), "{wait}");
}
