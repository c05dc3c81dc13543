//! Lost redundancy is reported by the remaining nodes, while the cluster still sells.

use super::FAILS_OVER_WITHIN;
use qiang_tests::{Cluster, Node, wait_until};

#[track_caller]
fn wait_for_metrics(node: &Node, lines: &[&str]) {
    wait_until(FAILS_OVER_WITHIN, &lines.join(", "), || {
        let page = node.get("/metrics").text;
        let has = |line: &&str| page.lines().any(|found| found == *line);
        lines.iter().all(has).then_some(()).ok_or(page)
    });
}

/// The warnings of a successful `qiang status`.
#[track_caller]
fn warnings(node: &Node) -> String {
    let status = node.cli(&["status"]);
    status.ok();
    let lines = status.stderr.lines();
    lines.filter(|line| line.starts_with("warning")).collect()
}

#[test]
fn a_missing_voter_and_a_majority_in_one_data_centre_are_reported() {
    let mut cluster = Cluster::of_four();
    let healthy = ["qiang_voters_missing 0", "qiang_majority_in_one_dc 0"];
    wait_for_metrics(cluster.node(1), &healthy);

    cluster.node_mut(4).kill();
    wait_for_metrics(cluster.node(1), &["qiang_voters_missing 1"]);
    assert!(warnings(cluster.node(1)).contains("voter 4 is unreachable"));

    cluster.remove(4);
    let vacant = ["qiang_majority_in_one_dc 1", r#"qiang_voters{dc="b"} 1"#];
    wait_for_metrics(cluster.node(1), &vacant);
    assert!(warnings(cluster.node(1)).contains("data centre a has a majority"));
}
