//! Erasing a buyer in a cluster: every node redacts the account, however it got its state.

use super::FAILS_OVER_WITHIN;
use crate::sale::erasure::{
    LEAVER, assert_shows_no_leaver, erase, has_leaver, sell_to_leaver, snapshotting,
};
use qiang_tests::{Cluster, Node, wait_until};

#[test]
fn followers_redact_at_once_and_so_does_a_node_that_joins_later() {
    let mut cluster = Cluster::of_one(snapshotting(Node::builder()));
    cluster.add(2, "a");
    cluster.settle();
    sell_to_leaver(cluster.any());
    let follower = 3 - cluster.leader_of(0);
    assert_eq!(erase(cluster.node(follower), LEAVER).expect(200)["done"], true);
    for node in cluster.running() {
        assert_shows_no_leaver(node);
    }
    let expected = cluster.any().changes("");
    cluster.add(3, "a");
    wait_until(FAILS_OVER_WITHIN, "the new node has the erasure", || {
        let page = cluster.node(3).get("/v1/changes");
        let is_complete =
            page.status == 200 && page.json()["changes"] == serde_json::json!(expected);
        is_complete.then_some(()).ok_or(page.text)
    });
    assert!(!has_leaver(cluster.node(3).get("/v1/flows?promotion_id=A").text));
}
