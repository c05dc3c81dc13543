//! The change feed in a cluster: a cursor from one node resumes on any other.

use super::{FAILS_OVER_WITHIN, wait_for_failover};
use qiang_tests::{Cluster, Node, cursor_in, wait_until};
use serde_json::Value;

/// The grants after a cursor, once the node has applied `count` of them.
#[track_caller]
fn grants(node: &Node, after: u64, count: usize) -> Vec<Value> {
    wait_until(FAILS_OVER_WITHIN, "the node has the grants", || {
        let grants = node.changes_after(after, "&type=order.granted&limit=3");
        let found = grants.len().to_string();
        (grants.len() >= count).then_some(grants).ok_or(found)
    })
}

#[test]
fn a_reader_resumes_on_another_node_after_the_leader_is_killed() {
    let mut cluster = Cluster::of_four();
    let promotions = cluster.promotions();
    let sell = |node: &Node, numbers: std::ops::Range<usize>| {
        for number in numbers {
            let cart = node.grab(&format!("o-{number}"), "alice");
            let cart = cart.of(&promotions[0], 1).of(&promotions[1], 1);
            cart.granted_within(FAILS_OVER_WITHIN);
        }
    };
    let leader = cluster.leader_of(0);
    sell(cluster.node(leader), 0..5);
    let mut read = grants(cluster.node(leader), 0, 5);
    cluster.node_mut(leader).kill();
    wait_for_failover(&cluster, leader);
    sell(cluster.any(), 5..10);
    read.extend(grants(cluster.any(), cursor_in(&read[4], "cursor"), 5));
    let orders: Vec<&Value> = read.iter().map(|grant| &grant["order_id"]).collect();
    let expected: Vec<String> = (0..10).map(|number| format!("o-{number}")).collect();
    assert_eq!(orders, expected.iter().collect::<Vec<_>>());
    for node in cluster.running() {
        assert_eq!(grants(node, 0, 10), read, "node {}", node.id());
    }
}
