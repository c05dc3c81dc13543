//! A cluster that still uses protocol 13 sends and writes nothing of protocol 14.

use std::time::Duration;

use qiang_engine::codec::Since;
use qiang_engine::command::GrabOptions;
use qiang_engine::routing::shard_of;
use qiang_engine::{Command, Refusal, protocol};
use qiang_raft::{ClusterChange, StartMode};
use tokio::time::Instant;

use crate::{Cluster, ExecuteOne, deadline, grab, promotion, until};

/// A command that may not be forwarded is retried until its deadline.
const REFUSED_AFTER: Duration = Duration::from_millis(500);

/// Two nodes that use protocol 13. Node 1 leads, and promotion `A` is on sale.
async fn older_cluster() -> Cluster {
    let cluster = Cluster::knowing(protocol::OLDEST..=13, 2_000, 2).await;
    until("node 2 uses protocol 13", async || {
        let active = cluster.nodes[&2].protocol_version();
        (active == 13).then_some(()).ok_or(active.to_string())
    })
    .await;
    cluster.create(2, "A", 9).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_forwards_no_newer_command() {
    let cluster = older_cluster().await;
    // The leader would grant this grab, because its promotion has no waiting list.
    let Command::Grab(mut waiting) = grab("o-1", "A") else { unreachable!("a grab") };
    waiting.options = Since(Some(Box::new(GrabOptions { wait: true, ..GrabOptions::default() })));
    let (shard, soon) = (shard_of(&promotion("A")), Instant::now() + REFUSED_AFTER);
    let refused = cluster.nodes[&2].execute_one(shard, Command::Grab(waiting), soon);
    assert_eq!(refused.await, Err(Refusal::Unavailable));
    let granted = cluster.grab(2, "o-1", "A").await.expect("a grab");
    assert!(!granted.replayed);
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_by_a_named_token_succeed_without_an_audit_trail() {
    let cluster = older_cluster().await;
    for (version, node) in (0..).zip(cluster.nodes.values()) {
        let admin = node.admin().acting_for(Some("admin"));
        let put = admin.put_config(version, "{}".to_owned()).await;
        put.expect("a new configuration");
        let drain =
            ClusterChange::Drain { node_id: cluster.nodes[&2].node_id(), drain: version == 0 };
        admin.change_cluster(drain).await.expect("a change");
        let stop = Command::StopPromotion { promotion_id: promotion("A"), stopped: version == 0 };
        let shard = shard_of(&promotion("A"));
        let stopped = node.execute_one(shard, stop.audited(Some("admin")), deadline());
        stopped.await.expect("a change");
    }
    let trails = cluster.nodes[&1].audit_trails().await.expect("a replica");
    assert_eq!((trails.sales.last_seq(), trails.meta.last_seq()), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_states_are_fetched_without_pages() {
    let cluster = older_cluster().await;
    cluster.create_many(1_500).await;
    let (states, next) = cluster.first_states_page().await;
    assert_eq!((states.len(), next), (1_501, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_node_is_asked_for_its_redis_address() {
    let mut cluster = Cluster::knowing(protocol::OLDEST..=13, 2_000, 1).await;
    // The binary of node 2 supports the request, but that of node 1 does not.
    cluster.protocols = protocol::OLDEST..=protocol::NEWEST;
    let join = StartMode::Join(vec![cluster.addresses[&1].clone()]);
    cluster.start(2, join).await;
    cluster.add(1, 2).await;
    until("node 2 knows both nodes", async || {
        let known = cluster.nodes[&2].cluster().nodes.len();
        (known == 2).then_some(()).ok_or(known.to_string())
    })
    .await;
    cluster.settle().await;
    let other = &cluster.nodes[&1];
    other.redis_addresses().set_own("redis-1:6379".to_owned());
    let addresses = cluster.nodes[&2].redis_addresses().query().await;
    assert_eq!(addresses, [(other.node_id(), None)]);
}
