//! A cluster that still uses the previous protocol sends nothing of the newest one.

use std::time::Duration;

use qiang_engine::Refusal;
use qiang_engine::protocol::{OLDEST, PREVIOUS};
use qiang_engine::routing::shard_of;
use tokio::time::Instant;

use crate::{Cluster, ExecuteOne, grab, promotion, until};

/// A command that may not be forwarded is retried until its deadline.
const REFUSED_AFTER: Duration = Duration::from_millis(500);

/// Two nodes that use the previous protocol. Node 1 leads, and promotion `A` is on sale.
async fn older_cluster() -> Cluster {
    let cluster = Cluster::knowing(OLDEST..=PREVIOUS, 2_000, 2).await;
    until("node 2 uses the previous protocol", async || {
        let active = cluster.nodes[&2].protocol_version();
        (active == PREVIOUS).then_some(()).ok_or(active.to_string())
    })
    .await;
    cluster.create(2, "A", 9).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_forwards_no_newer_command() {
    let cluster = older_cluster().await;

    // The leader would refuse the first grab too, because of its record. The second needs no
    // record, so the leader would respond that the promotion is unknown.
    for id in ["A", "unknown"] {
        let newer = grab("o-1", id).as_recovery(None);
        let soon = Instant::now() + REFUSED_AFTER;
        let refused = cluster.nodes[&2].execute_one(shard_of(&promotion(id)), newer, soon);
        assert_eq!(refused.await, Err(Refusal::Unavailable), "{id}");
    }

    let granted = cluster.grab(2, "o-1", "A").await.expect("a grab");
    assert!(!granted.replayed);
}
