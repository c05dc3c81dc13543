//! A node returns with committed entries that the cluster has lost.

use std::process::Command;

use qiang_raft::{FlowError, StartMode};
use qiang_storage::GroupId;

use crate::{Cluster, ENTRIES_FOR_SNAPSHOT, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_does_not_hide_that_a_node_has_diverged() {
    let mut cluster = Cluster::of(3).await;
    cluster.create(1, "A", 2 * ENTRIES_FOR_SNAPSHOT).await;
    let history = cluster.nodes[&1].history();
    let [data, copy] = ["2", "copy"].map(|name| cluster.dir.path().join(name));
    cluster.stop(2).await;
    let copied = Command::new("cp").arg("-r").args([&data, &copy]).status();
    assert!(copied.expect("cp runs").success());
    cluster.start(2, StartMode::Existing).await;
    cluster.stop(3).await;
    for order in ["lost-1", "lost-2"] {
        cluster.grab(1, order, "A").await.expect("a grab");
    }
    for id in [1, 2] {
        cluster.stop(id).await;
    }

    std::fs::remove_dir_all(&data).expect("deleted");
    std::fs::rename(&copy, &data).expect("restored");
    for id in [2, 3] {
        cluster.start(id, StartMode::Existing).await;
    }
    for number in 0..ENTRIES_FOR_SNAPSHOT {
        let order = format!("o-{number}");
        cluster.grab(2, &order, "A").await.expect("a grab");
    }
    for node in cluster.nodes.values() {
        until("a snapshot replaces the entries", async || {
            let floor = node.store().log(GroupId(0)).expect("its log").floor();
            let is_past = floor.as_ref().is_some_and(|(floor, _)| *floor > 100);
            is_past.then_some(()).ok_or_else(|| format!("{floor:?}"))
        })
        .await;
    }

    cluster.start(1, StartMode::Existing).await;
    let diverged = &cluster.nodes[&1];
    until("node 1 reports that it must be replaced", async || {
        let report = diverged.status().report();
        let advice = report.divergence().unwrap_or_default();
        let is_named = advice.ends_with("replace node 1");
        is_named.then_some(()).ok_or_else(|| advice.to_owned())
    })
    .await;
    assert_eq!(diverged.feed().end(), Err(FlowError::Unavailable));
    until("the cluster has a new history", async || {
        let [two, three] = [2, 3].map(|id| cluster.nodes[&id].history());
        let is_new = two == three && two != history;
        is_new.then_some(()).ok_or(three)
    })
    .await;
    cluster.has_history(&[1], &history);
}
