//! A slow link between the data centres, with more data to replicate than it can carry.

use super::FAILS_OVER_WITHIN;
use qiang_tests::{Cluster, Node};
use serde_json::json;

/// The bandwidth to each node of the other data centre.
const BYTES_PER_SECOND: u32 = 1_000_000;

/// Concurrent imports. Together they take longer to send than the timeout of a silent connection.
const IMPORTS: usize = 8;

/// One megabyte of promotions with long SKU lists.
fn promotions(import: usize) -> String {
    let line = |number: usize| {
        let sku_ids: Vec<String> = (0..1000).map(|sku| format!("{sku:060}")).collect();
        let id = format!("import-{import}-{number}");
        json!({"promotion_id": id, "quantity": 1, "sku_ids": sku_ids}).to_string()
    };
    let lines: Vec<String> = (0..16).map(line).collect();
    lines.join("\n")
}

#[test]
fn large_imports_cross_a_slow_link_and_grabs_continue() {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "a");
    for id in [3, 4] {
        cluster.add_with(Node::builder().node_id(id, "b").behind_proxy());
    }
    cluster.settle();
    let node = cluster.node(1);
    node.promotion("A").quantity(100).create();
    for id in [3, 4] {
        cluster.node(id).proxy().slow_down(BYTES_PER_SECOND);
    }
    std::thread::scope(|scope| {
        for import in 0..IMPORTS {
            let import = move || node.post_text("/v1/promotions/import", &promotions(import));
            scope.spawn(import);
        }
    });
    // The imports have returned, although some of their data may still be in transit.
    let grab = node.grab("o-1", "alice").of("A", 1);
    grab.granted_within(FAILS_OVER_WITHIN);
    cluster.wait_for_leaders();
}
