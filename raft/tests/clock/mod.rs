//! Tests that a wrong wall clock does not shorten retention.

use std::path::Path;
use std::time::Duration;

use qiang_engine::command::{Grab, Granted};
use qiang_engine::order::{Item, Items, ReturnReason};
use qiang_engine::promotion::{Channel, Terms};
use qiang_engine::routing::shard_of;
use qiang_engine::{Answer, Command, OrderId, Pin, Refusal, UnixMs};
use qiang_raft::peer::PROTOCOLS;
use qiang_raft::runtime::Clock;
use qiang_raft::{
    Environment, Flow, FlowQuery, Node, NodeInfo, NodeOptions, Policy, StartMode, Timing,
};

use crate::{ExecuteOne, deadline, promotion, until};

pub fn options(dir: &Path) -> NodeOptions {
    NodeOptions {
        node_id: 1,
        info: NodeInfo::default(),
        data_dir: dir.to_owned(),
        start_mode: StartMode::Bootstrap,
        discovery: qiang_raft::DiscoveryOptions::default(),
        snapshot_entries: 1_000,
        entries_kept: 100,
        shard_threads: 2,
        timing: Timing::default(),
        version: String::new(),
        holds_upgrade: false,
        may_migrate: false,
        protocols: PROTOCOLS,
        storage: qiang_storage::Options { wal_warm_bytes: 0, ..qiang_storage::Options::default() },
    }
}

fn policy() -> Policy {
    Policy {
        default_rate: None,
        rate_percent: 100,
        order_retention_ms: u64::MAX / 2,
        flow_retention_ms: u64::MAX / 2,
        expiry: Some(qiang_raft::ExpiryPolicy::default()),
    }
}

pub async fn started_in(environment: Environment, options: NodeOptions) -> Node {
    let node = Node::start(options, policy(), environment).await.expect("the node starts");
    until("every group decides", async || {
        let groups = node.status().group_statuses();
        let decides = groups.iter().all(|group| group.deciding);
        decides.then_some(()).ok_or_else(|| format!("{groups:#?}"))
    })
    .await;
    node
}

pub async fn create(node: &Node, id: &str, quantity: u64) {
    let promotion_id = promotion(id);
    let shard = shard_of(&promotion_id);
    let create =
        Command::CreatePromotion { promotion_id, quantity, terms: Box::new(Terms::default()) };
    let answer = node.execute_one(shard, create, deadline()).await;
    std::assert_matches!(answer, Ok(Answer::Promotion { created: true, .. }));
}

pub async fn grab(node: &Node, order: &str, id: &str) -> Result<Granted, Refusal> {
    let item = Item { promotion_id: promotion(id), quantity: 1 };
    let grab = Grab::new(
        OrderId::new(order).expect("an id"),
        Pin::new("alice").expect("an id"),
        [203, 0, 113, 9].into(),
        Channel::App,
        Items::from_iter([item]),
    );
    let shard = shard_of(&promotion(id));
    match node.execute_one(shard, Command::Grab(grab), deadline()).await? {
        Answer::Granted(granted) => Ok(granted),
        other => panic!("a grab was answered {other:?}"),
    }
}

/// All flows of the promotion's shard.
async fn flows(node: &Node, id: &str) -> Vec<Flow> {
    let query = FlowQuery {
        shard: shard_of(&promotion(id)),
        after: 0,
        limit: 10_000,
        wait: Duration::ZERO,
        promotion_id: None,
        order_id: None,
    };
    node.flows().read(query, || true).await.expect("flows")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_that_is_far_ahead_deletes_no_flows_and_forgets_no_orders() {
    const DAY_MS: u64 = 24 * 3_600_000;
    let dir = tempfile::tempdir().unwrap();
    let clock = Clock::simulated(tokio::time::Instant::now(), UnixMs(21_000 * DAY_MS));
    let environment = Environment { clock: clock.clone(), ..Environment::default() };
    let options = NodeOptions { snapshot_entries: 1, entries_kept: 1, ..options(dir.path()) };
    let node = started_in(environment, options).await;
    let kept_for = |days| Policy {
        order_retention_ms: days * DAY_MS,
        flow_retention_ms: days * DAY_MS,
        ..policy()
    };
    node.set_policy(kept_for(30));
    create(&node, "A", 1_000).await;
    grab(&node, "o-1", "A").await.expect("granted");
    let (shard, order_id) = (shard_of(&promotion("A")), OrderId::new("o-1").unwrap());
    let over = [
        Command::Cancel {
            order_id: order_id.clone(),
            reason: ReturnReason::User,
            refund: false,
            promotion_ids: Vec::new(),
            promotion_hint: None,
            scope: None,
        },
        Command::DeletePromotion { promotion_id: promotion("A") },
    ];
    for command in over {
        node.execute_one(shard, command, deadline()).await.expect("done");
    }
    let is_known = async || {
        let ask = Command::GetOrder { order_id: order_id.clone(), promotion_hint: None };
        node.execute_one(shard, ask, deadline()).await.is_ok()
    };
    let before = flows(&node, "A").await;

    // Run long enough for snapshots to cover the first flows, and for the compactor to delete them
    // if it would.
    clock.set_ahead_ms(100 * i64::try_from(DAY_MS).unwrap());
    create(&node, "B", 1).await;
    for round in 0..5 {
        let id = format!("C{round}");
        for number in 0..20 {
            create(&node, &format!("{id}-{number}"), 1).await;
        }
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    assert!(is_known().await, "the order was forgotten");
    assert!(flows(&node, "A").await.starts_with(&before));

    // They are deleted once retention is shorter than the time that has really passed.
    node.set_policy(kept_for(0));
    let until = deadline();
    let mut created = 0;
    while is_known().await || flows(&node, "A").await.starts_with(&before) {
        assert!(tokio::time::Instant::now() < until, "they are still there");
        create(&node, &format!("D{created}"), 1).await;
        created += 1;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    node.stop().await;
}
