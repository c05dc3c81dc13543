//! A voter is restored from an old copy of its disk while it is the only reachable node with the
//! newest grabs. Those grabs are lost, and the cluster must report it when another holder returns.

use super::founder::copy;
use super::{FAILS_OVER_WITHIN, qiang};
use qiang_tests::{Cluster, Node, wait_until};
use std::fs;

fn history(node: &Node) -> String {
    let page = node.get("/v1/changes?limit=1").expect(200);
    page["history"].as_str().expect("an id").to_owned()
}

fn grab(node: &Node, order: &str) {
    let grab = node.grab(order, "alice").of("A", 1);
    grab.granted_within(FAILS_OVER_WITHIN);
}

/// Returns three nodes, of which node 1 is down and has grabs that the others have lost, because
/// node 2 was restored.
fn with_lost_grabs() -> Cluster {
    let mut cluster = Cluster::of_one(Node::builder());
    cluster.add(2, "a");
    cluster.add(3, "b");
    cluster.settle();
    cluster.node(1).promotion("A").quantity(1_000_000).create();
    let copied = tempfile::tempdir().expect("a temporary directory");
    cluster.node_mut(2).stop_gracefully();
    copy(cluster.node(2).data_dir(), copied.path());
    cluster.node_mut(2).restart();
    cluster.settle();

    cluster.node_mut(3).kill();
    let (leader, mut orders) = (cluster.node(1), 0..);
    grab(leader, "lost");
    let acknowledged = || fs::read(leader.data_dir().join("acknowledged")).ok();
    for _ in 0..2 {
        let before = acknowledged();
        wait_until(FAILS_OVER_WITHIN, "node 1 records who has the grabs", || {
            grab(leader, &format!("lost-{}", orders.next().expect("endless")));
            let is_written = acknowledged() != before;
            is_written.then_some(()).ok_or("not yet".to_owned())
        });
    }
    for id in [1, 2] {
        cluster.node_mut(id).kill();
    }
    fs::remove_dir_all(cluster.node(2).data_dir()).expect("deleted");
    copy(copied.path(), cluster.node(2).data_dir());
    cluster.node_mut(2).launch(false);
    cluster.node_mut(3).restart();
    cluster.node_mut(2).wait_ready();
    cluster
}

#[test]
fn a_node_with_grabs_that_the_cluster_has_lost_is_reported_everywhere() {
    let mut cluster = with_lost_grabs();
    grab(cluster.node(3), "later");
    let old = history(cluster.node(3));
    cluster.node_mut(1).launch(false);

    let advice = ["Node 2 had acknowledged them", "replace node 1"];
    wait_until(FAILS_OVER_WITHIN, "node 1 names both nodes", || {
        let response = cluster.node(1).try_get("/readyz");
        let response = response.map_err(|error| error.to_string())?;
        let is_named = advice.iter().all(|part| response.text.contains(part));
        let is_reported = response.status == 503 && is_named;
        is_reported.then_some(()).ok_or(response.text)
    });
    let status = qiang(&cluster, 3, &["status"]);
    status.fails_naming(6, &advice);
    assert!(status.stdout.contains("diverged"), "{status}");
    qiang(&cluster, 3, &["flows", "verify"]).fails_naming(6, &advice);
    assert!(cluster.node(1).log().contains(advice[0]));
    for (id, value) in [(1, 1), (2, 0), (3, 0)] {
        let metrics = cluster.node(id).get("/metrics").text;
        let line = format!("\nqiang_diverged {value}\n");
        assert!(metrics.contains(&line), "node {id}: {metrics}");
    }
    assert_eq!(cluster.node(1).get("/v1/changes").status, 503);

    let new = wait_until(FAILS_OVER_WITHIN, "the feed has a new history", || {
        let [two, three] = [2, 3].map(|id| history(cluster.node(id)));
        (two == three && two != old).then_some(two).ok_or(three)
    });
    for feed in ["/v1/changes?", "/v1/flows?shard=0&"] {
        let response = cluster.node(3).get(&format!("{feed}history={old}"));
        assert_eq!(response.refused(409, "other_history")["history"], *new);
    }
    grab(cluster.node(3), "last");
}
