//! Every node lists the current members of a pool, without examining the other promotions.

use super::FAILS_OVER_WITHIN;
use qiang_tests::{Cluster, Node, wait_until};
use serde_json::{Value, json};

/// The ids on the first page of a list, and its `next`.
#[track_caller]
fn page(node: &Node, query: &str) -> Value {
    let page = node.get(&format!("/v1/promotions?{query}")).expect(200);
    let promotions = page["promotions"].as_array().expect("promotions");
    let ids: Value = promotions.iter().map(|promotion| promotion["promotion_id"].clone()).collect();
    json!([ids, page["next"]])
}

/// Starts a leader with the pools `hall` and `yard`, and a learner behind a proxy.
fn leader_and_learner() -> (Cluster, Node) {
    let cluster = Cluster::of_one(Node::builder());
    let mut learner = cluster.start_joining(Node::builder().node_id(2, "a").behind_proxy());
    let body = json!({"node_id": 2, "address": learner.peer_address(), "dc": "a", "learner": true});
    wait_until(FAILS_OVER_WITHIN, "the learner is added", || {
        let response = cluster.node(1).post("/v1/cluster/nodes", &body);
        (response.status == 200).then_some(()).ok_or_else(|| response.to_string())
    });
    learner.wait_ready();

    for pool in ["hall", "yard"] {
        cluster.node(1).promotion(pool).create();
    }
    (cluster, learner)
}

#[test]
fn a_list_has_every_acknowledged_change_of_the_members() {
    let (mut cluster, learner) = leader_and_learner();
    let leader = cluster.node(1);
    let assert_lists = |query: &str, expected: Value| {
        for node in [&learner, leader] {
            assert_eq!(page(node, query), expected, "{query} on node {}", node.id());
        }
    };
    assert_lists("pool=hall&pool=unknown", json!([[], null]));

    for (id, pools) in [("a", &["hall"][..]), ("b", &["hall", "yard"]), ("c", &["yard"])] {
        leader.promotion(id).pools(pools).create();
    }
    assert_lists("pool=hall", json!([["a", "b"], null]));
    assert_lists("pool=hall&pool=yard&limit=2", json!([["a", "b"], "b"]));
    assert_lists("pool=hall&pool=yard&limit=2&after=b", json!([["c"], null]));
    assert_lists("pool=hall&promotion_id=b&promotion_id=c", json!([["b"], null]));

    leader.promotion_by_id("a").merge(&json!({"pools": ["yard"]})).expect(200);
    leader.promotion_by_id("c").delete().expect(200);
    assert_lists("pool=hall", json!([["b"], null]));
    assert_lists("pool=yard", json!([["a", "b", "c"], null]));
    assert_lists("pool=yard&state=deleted&limit=1", json!([["c"], null]));

    leader.post_text("/v1/promotions/b/discard", "").expect(200);
    leader.promotion("b").create();
    assert_lists("pool=hall", json!([[], null]));

    // The learner receives no more entries, but still reaches the leader.
    learner.proxy().cut();
    leader.promotion("d").pools(&["hall"]).create();
    assert_lists("pool=hall", json!([["d"], null]));

    let leader = cluster.node_mut(1);
    leader.kill();
    leader.restart();
    assert_eq!(page(leader, "pool=yard"), json!([["a", "c"], null]));
}

#[test]
fn one_request_finds_a_member_behind_more_promotions_than_a_scan_examines() {
    let (cluster, learner) = leader_and_learner();
    let leader = cluster.node(1);
    let line = |number| json!({"promotion_id": format!("other-{number}"), "quantity": 1});
    let lines: Vec<String> = (0..6000).map(|number| line(number).to_string()).collect();
    let imported = leader.post_text("/v1/promotions/import", &lines.join("\n"));
    assert_eq!(imported.status, 200, "{imported}");
    leader.promotion("seat").pools(&["hall"]).create();

    assert_eq!(page(leader, "pool=hall"), json!([["seat"], null]));

    // The learner scans until it has applied the import.
    wait_until(FAILS_OVER_WITHIN, "the learner uses its index", || {
        let found = page(&learner, "pool=hall");
        (found == json!([["seat"], null])).then_some(()).ok_or(found.to_string())
    });

    // A replica that lags scans instead, which takes more than one request.
    learner.proxy().cut();
    leader.promotion("stool").pools(&["hall"]).create();
    let first = page(&learner, "pool=hall");
    assert_eq!(first[0], json!([]));
    let rest = format!("pool=hall&after={}", first[1].as_str().expect("a cursor"));
    assert_eq!(page(&learner, &rest), json!([["seat", "stool"], null]));
}
