//! Tests of an idle cluster or shard: retention still deletes old flows, and readers sleep.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use qiang_engine::routing::shard_of;
use qiang_raft::{Environment, Flow, FlowError, FlowQuery, Node, NodeOptions, Policy, StartMode};
use qiang_storage::GroupId;

use crate::{Cluster, WAIT_TIMEOUT, clock, promotion, until};

fn keep_flows_for(node: &Node, flow_retention_ms: u64) {
    node.set_policy(Policy {
        default_rate: None,
        rate_percent: 100,
        order_retention_ms: u64::MAX / 2,
        flow_retention_ms,
        expiry: Some(qiang_raft::ExpiryPolicy::default()),
    });
}

/// A query for the flows of a promotion's shard.
fn query(id: &str, after: u64) -> FlowQuery {
    FlowQuery {
        shard: shard_of(&promotion(id)),
        after,
        limit: 100,
        wait: Duration::ZERO,
        promotion_id: None,
        order_id: None,
    }
}

/// The id of a promotion on a different shard than `id`.
fn of_another_shard(id: &str) -> String {
    let mut ids = (0..100).map(|number| format!("B{number}"));
    let other = ids.find(|other| query(other, 0).shard != query(id, 0).shard);
    other.expect("there are other shards")
}

async fn flows(node: &Node, id: &str, after: u64) -> Result<Vec<Flow>, FlowError> {
    node.flows().read(query(id, after), || true).await
}

async fn last_flow(node: &Node, id: &str) -> Flow {
    let all = flows(node, id, 0).await.expect("flows");
    all.last().expect("there are some").clone()
}

/// Waits until the node has deleted all entries up to this flow.
async fn loses(node: &Node, flow: &Flow) {
    let log = node.store().log(GroupId(0)).expect("its log");
    until("the flow is deleted", async || {
        let runs = log.runs();
        let is_gone = runs.iter().all(|run| run.start > flow.index);
        let state = || format!("node {} has {runs:?}", node.node_id());
        is_gone.then_some(()).ok_or_else(state)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_cluster_deletes_expired_flows_even_on_a_node_that_was_offline() {
    let mut cluster = Cluster::of(4).await;
    cluster.create(1, "A", 10).await;
    cluster.grab(1, "o-1", "A").await.expect("granted");
    cluster.agree("A", 9).await;
    cluster.stop(4).await;
    cluster.grab(1, "o-2", "A").await.expect("granted");
    cluster.agree("A", 8).await;
    let last = last_flow(&cluster.nodes[&1], "A").await;
    for node in cluster.nodes.values() {
        keep_flows_for(node, 1_000);
    }
    for node in cluster.nodes.values() {
        loses(node, &last).await;
        let snapshots = node.store().snapshots(GroupId(0)).list().expect("a list");
        assert_eq!(snapshots.len(), 2, "one snapshot is kept as a fallback");
    }
    cluster.start(4, StartMode::Existing).await;
    keep_flows_for(&cluster.nodes[&4], 1_000);
    loses(&cluster.nodes[&4], &last).await;
    for id in 1..=4 {
        cluster.stop(id).await;
    }
    for id in 1..=4 {
        cluster.start(id, StartMode::Existing).await;
    }
    cluster.settle().await;
    cluster.agree("A", 8).await;
    for node in cluster.nodes.values() {
        assert_eq!(flows(node, "A", 0).await, Ok(Vec::new()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cursor_of_an_idle_shard_stays_valid_after_retention() {
    let mut cluster = Cluster::of(1).await;
    cluster.create(1, "A", 10).await;
    let other = &of_another_shard("A");
    cluster.create(1, other, 10).await;
    let of_a = last_flow(&cluster.nodes[&1], "A").await;
    let of_b = last_flow(&cluster.nodes[&1], other).await;
    cluster.grab(1, "o-1", other).await.expect("granted");
    let missed = last_flow(&cluster.nodes[&1], other).await;
    keep_flows_for(&cluster.nodes[&1], 1_000);
    loses(&cluster.nodes[&1], &missed).await;
    assert_eq!(flows(&cluster.nodes[&1], "A", of_a.cursor).await, Ok(vec![]));

    cluster.stop(1).await;
    cluster.start(1, StartMode::Existing).await;
    cluster.settle().await;
    cluster.grab(1, "o-2", "A").await.expect("granted");
    let node = &cluster.nodes[&1];
    let next = last_flow(node, "A").await;
    assert_eq!(flows(node, "A", of_a.cursor).await, Ok(vec![next]));
    let too_late = flows(node, other, of_b.cursor).await;
    let is_refused = matches!(too_late, Err(FlowError::Forgotten { .. }));
    assert!(is_refused, "{too_late:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_reader_wakes_only_for_its_own_shard() {
    let cluster = Cluster::of(1).await;
    cluster.create(1, "A", 10).await;
    let other = &of_another_shard("A");
    cluster.create(1, other, 100).await;
    let node = &cluster.nodes[&1];
    let waiting = FlowQuery { wait: WAIT_TIMEOUT, ..query("A", last_flow(node, "A").await.cursor) };
    // The reader calls `stop` after every read that finds nothing.
    let looks = AtomicU32::new(0);
    let reader = node.flows().read(waiting, || looks.fetch_add(1, Ordering::Relaxed) == u32::MAX);
    let shop = async {
        for number in 0..100 {
            let order = format!("o-{number}");
            cluster.grab(1, &order, other).await.expect("granted");
        }
        cluster.grab(1, "own", "A").await.expect("granted");
    };
    let (read, ()) = tokio::join!(reader, shop);
    assert_eq!(read, Ok(vec![last_flow(node, "A").await]));
    assert_eq!(looks.load(Ordering::Relaxed), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn flows_that_snapshots_cover_are_deleted_without_space_for_another_snapshot() {
    let dir = tempfile::tempdir().expect("a directory");
    let options = NodeOptions { snapshot_entries: 1, ..clock::options(dir.path()) };
    let node = clock::started_in(Environment::default(), options).await;
    let snapshots = node.store().snapshots(GroupId(0));
    let covering = async |flow: &Flow| {
        until("a snapshot covers the flow", async || {
            let newest = snapshots.list().expect("a list").pop();
            let newest = newest.filter(|newest| newest.index >= flow.index);
            newest.ok_or("not yet".to_owned())
        })
        .await
    };
    clock::create(&node, "A", 10).await;
    let first = last_flow(&node, "A").await;
    covering(&first).await;
    clock::grab(&node, "o-1", "A").await.expect("granted");
    let newest = covering(&last_flow(&node, "A").await).await;

    // The reserve would grow with the need below, and fill the disk that all tests share. A link to
    // a directory cannot grow.
    let link = dir.path().join("link");
    std::os::unix::fs::symlink(dir.path(), &link).expect("a link");
    std::fs::rename(link, dir.path().join("reserve")).expect("the reserve is replaced");

    // The next snapshot is expected to be as large as this sparse file.
    let free = node.store().disk_free_bytes().expect("a file system");
    let file = std::fs::File::options().write(true).open(newest.path);
    file.and_then(|file| file.set_len(2 * free)).expect("extended");
    assert!(node.disk_needed_bytes() > free);
    // This makes a snapshot due. A grab would be refused, because the disk counts as full.
    clock::create(&node, "B", 10).await;
    keep_flows_for(&node, 1);
    loses(&node, &first).await;
    node.stop().await;
}
