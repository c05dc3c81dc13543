//! Monitoring endpoints: liveness, readiness, metrics and cluster status.
//!
//! Invariant: each endpoint reports the node's true state in a machine-readable form.

use qiang_tests::{Node, SHARDS, id_on_shard, wait_until};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

#[test]
fn a_serving_node_is_alive_and_ready() {
    let node = Node::start();
    assert_eq!(node.get("/livez").status, 200);
    assert_eq!(node.get("/readyz").status, 200);
}

#[test]
fn the_health_command_reports_readiness_in_its_exit_code() {
    let mut node = Node::start();
    assert_eq!(node.cli(&["health"]).ok(), "ready\n");
    // This node is alive, but has not been added to the cluster.
    let mut waiting = Node::builder().node_id(2, "b").join(&node.peer_address()).prepare();
    waiting.launch(false);
    wait_until(Duration::from_secs(30), "the second node responds", || {
        waiting.cli(&["health", "--live"]).if_ok()
    });
    waiting.cli(&["health"]).fails_naming(6, &["add-node"]);
    node.kill();
    for arguments in [&["health"][..], &["health", "--live"]] {
        node.cli(arguments).fails_naming(3, &["connect"]);
    }
}

#[test]
fn a_node_disables_transparent_huge_pages() {
    let node = Node::start();
    assert_ne!(node.may_have_huge_pages(), Some(true));
}

#[test]
fn a_ready_node_accepts_the_first_write_on_every_shard() {
    let promotions: Vec<String> = (0..SHARDS).map(|shard| id_on_shard("P", shard)).collect();
    // Start several nodes at once, because startup races show on a busy machine.
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..4 {
                    let mut node = Node::start();
                    for promotion in &promotions {
                        node.promotion(promotion).create();
                    }
                    node.kill();
                    node.restart();
                    for promotion in &promotions {
                        let order = format!("o-{promotion}");
                        node.grab(&order, "alice").of(promotion, 1).granted();
                    }
                }
            });
        }
    });
}

#[test]
fn the_cluster_names_its_nodes_and_the_leader_of_every_shard() {
    let node = Node::start();
    let cluster = node.get("/v1/cluster").expect(200);
    let nodes = cluster["nodes"].as_array().unwrap_or_else(|| panic!("no nodes: {cluster}"));
    assert_eq!(nodes.len(), 1, "{cluster}");
    assert_eq!(
        (&nodes[0]["id"], &nodes[0]["dc"]),
        (&Value::from(1), &Value::from("a")),
        "{cluster}"
    );
    let shards = cluster["shards"].as_array().unwrap_or_else(|| panic!("no shards: {cluster}"));
    assert_eq!(shards.len() as u64, SHARDS, "{cluster}");
    for (number, shard) in shards.iter().enumerate() {
        assert_eq!(shard["shard"], number, "{cluster}");
        assert_eq!(shard["leader"], 1, "{cluster}");
        assert!(shard["term"].as_u64().is_some_and(|term| term > 0), "{cluster}");
    }
}

/// Parses Prometheus text into samples keyed by name and labels. Panics on a malformed line.
fn samples(page: &str) -> BTreeMap<String, f64> {
    let mut found = BTreeMap::new();
    for line in page.lines() {
        if line.is_empty() || line.starts_with('#') {
            let known = ["# HELP ", "# TYPE ", "# UNIT ", "# EOF"];
            assert!(
                line.is_empty() || known.iter().any(|start| line.starts_with(start)),
                "{line:?}"
            );
            continue;
        }
        let (name, value) =
            line.rsplit_once(' ').unwrap_or_else(|| panic!("not a sample: {line:?}"));
        let value = value.parse().unwrap_or_else(|error| panic!("{line:?}: {error}"));
        assert!(found.insert(name.to_owned(), value).is_none(), "twice: {line:?}");
    }
    found
}

/// A new error code must either be listed here or be exported.
const NEVER_OF_A_GRAB: &str = "not_found order_not_found version_not_found node_not_found \
    shard_not_found method_not_allowed tls_required promotion_exists promotion_in_use pools_fixed \
    already_started insufficient_remaining version_conflict open_orders orders_moved not_held \
    cluster_refused recovery_refused snapshot_refused recovery_interrupted not_ready \
    other_history flows_forgotten file_empty file_of_other_kind file_damaged file_too_large \
    headings_missing heading_twice time_zone_needed sheet_needed mapping_needed";

#[test]
fn every_result_of_a_grab_is_exported_as_zero_before_it_occurs() {
    let node = Node::start();
    let api = node.get("/openapi.json").expect(200);
    let codes = &api["components"]["schemas"]["Problem"]["properties"]["code"]["x-extensible-enum"];
    let codes = codes.as_array().expect("the error codes").iter().filter_map(Value::as_str);

    let page = node.get("/metrics").text;
    let missing: Vec<&str> = codes
        .filter(|code| !NEVER_OF_A_GRAB.split(' ').any(|other| other == *code))
        .chain(["granted", "replayed", "waiting"])
        .filter(|result| !page.contains(&format!("qiang_grabs_total{{result={result:?}}} 0\n")))
        .collect();
    assert!(missing.is_empty(), "{missing:?}");
}

#[test]
fn metrics_count_granted_and_rejected_grabs() {
    let node = Node::start();
    node.promotion("A").quantity(3).create();
    let page = |node: &Node| {
        let response = node.get("/metrics");
        assert_eq!(response.status, 200, "{response}");
        let media = response.header("content-type").unwrap_or_default();
        assert!(
            media.starts_with("text/plain") || media.starts_with("application/openmetrics-text"),
            "{media}"
        );
        samples(&response.text)
    };
    let grown = |before: &BTreeMap<String, f64>, after: &BTreeMap<String, f64>, words: &[&str]| {
        let sum = |page: &BTreeMap<String, f64>| -> f64 {
            let of_words =
                page.iter().filter(|(name, _)| words.iter().all(|word| name.contains(word)));
            of_words.map(|(_, value)| value).sum()
        };
        sum(after) - sum(before)
    };
    let before = page(&node);
    for number in 0..5 {
        node.grab(&format!("o-{number}"), "alice").of("A", 1).response();
    }
    let after = page(&node);
    let exactly = |words: &[&str], expected: f64| {
        let grown = grown(&before, &after, words);
        assert!((grown - expected).abs() < 0.5, "{words:?} grew by {grown}: {after:#?}");
    };
    exactly(&["requests_total", "grab", "granted"], 3.0);
    exactly(&["requests_total", "grab", "sold_out"], 2.0);
    for name in after.keys() {
        assert!(
            name.starts_with("qiang_") || name.starts_with("process_"),
            "the metric lacks the qiang_ prefix: {name}"
        );
    }
}

#[test]
fn metrics_show_which_shard_is_hot() {
    let node = Node::builder().env("QIANG_RUNTIME__SHARD_THREADS", "4").start();
    let hot = id_on_shard("hot", 5);
    node.promotion(&hot).quantity(100).create();
    let before = samples(&node.get("/metrics").text);
    for number in 0..20 {
        let grab = node.grab(&format!("o-{number}"), "alice").of(&hot, 1);
        assert_eq!(grab.response().status, 200);
    }
    let after = samples(&node.get("/metrics").text);
    for shard in 0..SHARDS {
        let growth = |metric: &str| {
            let name = format!("qiang_shard_{metric}_total{{shard=\"{shard}\"}}");
            after[&name] - before[&name]
        };
        let expected = if shard == 5 { 20.0 } else { 0.0 };
        assert!((growth("decisions") - expected).abs() < 0.5, "shard {shard}: {after:#?}");
        assert_eq!(growth("busy_seconds") > 0.0, shard == 5, "shard {shard}");
    }
}
