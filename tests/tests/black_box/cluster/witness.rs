//! The loss of a site, with a witness at a third one: beside four nodes, and in three zones.

use super::{FAILS_OVER_WITHIN, buyers, wait_for_failover};
use qiang_tests::{Cluster, Node, Random, wait_until};
use serde_json::Value;
use std::time::Instant;

#[test]
fn with_a_witness_the_cluster_survives_a_lost_data_centre_without_an_operator() {
    let random = Random::from_environment();
    let mut cluster = Cluster::of_four();
    cluster.add(5, "witness");
    cluster.settle();
    let promotions = cluster.promotions();
    let buyers = buyers(&cluster, "w", &promotions, &random);
    buyers.wait_for_sales(300);
    cluster.node_mut(1).kill();
    cluster.node_mut(2).kill();
    let began = Instant::now();
    cluster.wait_for_leaders();
    let decided = began.elapsed();
    buyers.wait_for_sales(300);
    let shown = cluster.any().get("/v1/cluster").expect(200);
    assert_eq!(shown["incarnation"], 1, "nobody recovered anything: {shown}");
    // The witness leads only until one of the surviving nodes can.
    let is_led = |group: &Value| matches!(group["leader"].as_u64(), Some(3 | 4));
    wait_until(FAILS_OVER_WITHIN, "data centre b leads", || {
        let shown = cluster.any().get("/v1/cluster").expect(200);
        let shards = shown["shards"].as_array().expect("shards");
        let are_led = shards.iter().all(is_led);
        are_led.then_some(()).ok_or_else(|| shown.to_string())
    });
    let (sold, failed) = buyers.stop();
    assert!(failed.is_empty(), "{failed:?}");
    cluster.assert_has_sales(&sold);
    // The lost nodes are still members when they return.
    for id in [1, 2] {
        cluster.node_mut(id).restart();
    }
    cluster.settle();
    cluster.assert_has_sales(&sold);
    println!("lost data centre with a witness: every shard accepted writes after {decided:?}");
}

/// What `qiang status` and `qiang check` say about the loss of a site.
#[track_caller]
fn site_warnings(node: &Node) -> Vec<String> {
    let (status, check) = (node.cli(&["status"]), node.cli(&["check"]));
    status.ok();
    let lines = status.stderr.lines().chain(check.stdout.lines());
    let warnings = lines.filter(|line| line.contains("loss of"));
    warnings.map(str::to_owned).collect()
}

#[test]
fn three_zones_survive_the_loss_of_each_site_and_warn_once_they_cannot() {
    let random = Random::from_environment();
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "b");
    cluster.add(3, "witness");
    cluster.settle();
    assert_eq!(site_warnings(cluster.node(1)), [""; 0]);
    let promotions = cluster.promotions();
    let buyers = buyers(&cluster, "z", &promotions, &random);
    for id in [1, 2, 3] {
        buyers.wait_for_sales(30);
        cluster.node_mut(id).kill();
        wait_for_failover(&cluster, id);
        buyers.wait_for_sales(30);
        cluster.node_mut(id).restart();
        cluster.settle();
    }
    let (sold, failed) = buyers.stop();
    assert!(failed.is_empty(), "{failed:?}");
    cluster.assert_has_sales(&sold);
    let shown = cluster.any().get("/v1/cluster").expect(200);
    assert_eq!(shown["incarnation"], 1, "nobody recovered: {shown}");

    cluster.add(4, "a");
    cluster.settle();
    let warnings = site_warnings(cluster.node(1));
    let is_right = |it: &String| it.starts_with("warning") && it.contains("site a stops sales");
    assert!(warnings.len() == 2 && warnings.iter().all(is_right), "{warnings:?}");
}
