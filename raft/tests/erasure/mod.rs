//! A node that learns of an erasure only from a snapshot redacts the older entries of its own log.

use std::time::Duration;

use qiang_engine::routing::shard_of;
use qiang_engine::{Command, OrderId, Pin};
use qiang_raft::{FlowQuery, Node, StartMode};
use qiang_storage::GroupId;

use crate::{Cluster, ExecuteOne, deadline, promotion, until};

/// The node's flows and change events about the order `old`, as text.
async fn shown(node: &Node) -> Result<[String; 2], String> {
    let order_id = OrderId::new("old").expect("an id");
    let query = FlowQuery {
        shard: shard_of(&promotion("A")),
        after: 0,
        limit: 1,
        wait: Duration::ZERO,
        promotion_id: None,
        order_id: Some(order_id.clone()),
    };
    let flows = node.flows().read(query, || true).await;
    let chunk = node.feed().chunk(0).await;
    let entries = chunk.map_err(|error| error.to_string())?.entries;
    let events = entries.iter().flat_map(|entry| entry.events().expect("intact"));
    let events: Vec<_> = events.filter(|(_, (event, _))| event.concerns_order(&order_id)).collect();
    let flows = flows.map_err(|error| error.to_string())?;
    Ok([format!("{flows:?}"), format!("{events:?}")])
}

async fn wait_until_shown(node: &Node, has_account: bool) {
    until("the node shows the order", async || {
        let shown = shown(node).await?;
        let fits =
            |text: &String| text.contains("\"old\"") && text.contains("alice") == has_account;
        shown.iter().all(fits).then_some(()).ok_or(shown.concat())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_arrives_with_a_snapshot() {
    let mut cluster = Cluster::of(4).await;
    cluster.create(1, "A", 100_000).await;
    cluster.grab(1, "old", "A").await.expect("a grab");
    wait_until_shown(&cluster.nodes[&4], true).await;
    cluster.stop(4).await;
    let confirm = Command::Confirm {
        order_id: OrderId::new("old").expect("an id"),
        promotion_hint: None,
        payment: None,
    };
    let step = Command::ErasePin {
        pin: Pin::new("alice").expect("an id"),
        is_resumed: false,
        may_complete: true,
    };
    let shard = shard_of(&promotion("A"));
    for command in [confirm, step.clone(), step] {
        let response = cluster.nodes[&1].execute_one(shard, command, deadline());
        response.await.expect("accepted");
    }
    let log = |node: &Node| node.store().log(GroupId(0)).expect("its log");
    let erased_by = log(&cluster.nodes[&1]).last_index().expect("entries");
    // More entries than Raft keeps for a lagging follower.
    for number in 0..super::ENTRIES_FOR_SNAPSHOT {
        let order = format!("o-{number}");
        cluster.grab(1, &order, "A").await.expect("a grab");
    }
    for node in cluster.nodes.values() {
        until("a snapshot replaces the erasure's entries", async || {
            let floor = log(node).floor().map(|(floor, _)| floor);
            let is_past = floor > Some(erased_by + 1);
            is_past.then_some(()).ok_or_else(|| format!("{floor:?}"))
        })
        .await;
    }
    cluster.start(4, StartMode::Existing).await;
    wait_until_shown(&cluster.nodes[&4], false).await;
}
