//! Reads that another node has to serve end at a limit, and are resumed.

use std::time::Duration;

use qiang_engine::command::PromotionChange;
use qiang_engine::limits::{ID_BYTES_MAX, SKUS_MAX};
use qiang_engine::promotion::{PromotionState, Terms};
use qiang_engine::routing::shard_of;
use qiang_engine::{Command, OrderId};
use qiang_raft::{FlowQuery, ScanLimit};
use qiang_storage::GroupId;

use crate::{Cluster, ExecuteOne, deadline, promotion, until};

/// A change of the large promotion takes 260 KiB, so this many exceed the limit of 64 MiB.
const CHANGES: usize = 320;

/// Fills the log with changes of a promotion that has the largest list of SKUs.
async fn fill_log(cluster: &Cluster, id: &str) {
    let sku_ids = (0..SKUS_MAX).map(|number| format!("{number:0ID_BYTES_MAX$}"));
    let create = Command::CreatePromotion {
        promotion_id: promotion(id),
        quantity: 1,
        terms: Box::new(Terms { sku_ids: sku_ids.collect(), ..Terms::default() }),
    };
    let changes = (0..CHANGES).map(|number| Command::ChangePromotion {
        promotion_id: promotion(id),
        change: Box::new(PromotionChange {
            title: Some(number.to_string()),
            ..PromotionChange::default()
        }),
    });
    for command in [create].into_iter().chain(changes) {
        let done = cluster.nodes[&1].execute_one(shard_of(&promotion(id)), command, deadline());
        done.await.expect("a change");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_from_another_node_ends_at_the_scan_limit_and_is_resumed() {
    let cluster = Cluster::electing_after(2_000, 2).await;
    let shard = shard_of(&promotion("A"));
    cluster.create(1, "A", 1).await;
    fill_log(&cluster, "B").await;
    cluster.grab(1, "last", "A").await.expect("a grab");
    cluster.agree("A", 0).await;
    // Simulate retention, so that only node 1 has the first entries.
    let node = &cluster.nodes[&2];
    let log = node.store().log(GroupId(0)).expect("its log");
    until("a snapshot replaces the first entries", async || {
        log.delete_below(20).map_err(|error| error.to_string())
    })
    .await;
    let read = async |after| {
        let query = FlowQuery {
            shard,
            after,
            limit: 10,
            wait: Duration::ZERO,
            promotion_id: None,
            order_id: Some(OrderId::new("last").expect("an id")),
        };
        let page = node.flows().page(None, query, ScanLimit::Stop, || true);
        page.await.expect("a page")
    };
    let first = read(1).await;
    assert_eq!(first.flows, []);
    let rest = read(first.scanned_to.expect("a cursor")).await;
    assert_eq!((rest.flows.len(), rest.scanned_to), (1, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pages_of_promotion_states_list_each_promotion_once() {
    // After one has ended, the open promotions fill exactly two pages.
    const PROMOTIONS: usize = 2 * 1_024 + 1;
    let cluster = Cluster::electing_after(2_000, 2).await;
    let (leader, follower) = (&cluster.nodes[&1], &cluster.nodes[&2]);
    let ids = cluster.create_many(PROMOTIONS).await;
    let promotion_id = ids[0].clone();
    let end = Command::EndPromotion { promotion_id };
    let ended = leader.execute_one(shard_of(&ids[0]), end, deadline()).await;
    ended.expect("it ends");
    let (first, next) = cluster.first_states_page().await;
    assert_eq!((first.len(), next.as_ref()), (1_024, Some(&ids[1_024])));
    let open = ids[1..].iter().map(|id| (id.clone(), PromotionState::Active));
    let expected: Vec<_> = open.chain([(ids[0].clone(), PromotionState::Ended)]).collect();
    let remote = until("the leader sends all pages", async || {
        let states = follower.replica().remote_states(leader.node_id()).await;
        states.ok_or_else(|| "a request timed out".to_owned())
    });
    assert!(remote.await == expected);
    assert!(leader.replica().promotion_states().await == Some(expected));
    let (read_view, mut visited) = (leader.read_view(), Vec::new());
    read_view.for_each(|promotion| visited.push(promotion.id.clone()));
    visited.sort();
    assert!(visited == ids);
    let counts = (read_view.count(), read_view.open_count());
    assert_eq!(counts, (PROMOTIONS, PROMOTIONS - 1));
}
