//! Compares backups that are taken during a sale with a replay of all shards at once.

use std::sync::atomic::{AtomicBool, Ordering};

use qiang_engine::command::{Grab, sum_items};
use qiang_engine::order::{Order, ReturnReason};
use qiang_engine::promotion::{Channel, Price, PromotionView, Terms};
use qiang_engine::routing::{SHARDS, shard_of};
use qiang_engine::shard::ShardSet;
use qiang_engine::{Command, OrderId, Pin, PromotionId, Replica, Shard, protocol};

use super::*;
use crate::operation::backup::Reader;
use crate::replication::snapshot::ReplayState;
use crate::testing::start_node;

/// Enough to have some on the shards of every pass.
const PROMOTIONS: u64 = 40;

fn promotion_id(number: u64) -> PromotionId {
    PromotionId::new(&format!("P{}", number % PROMOTIONS)).unwrap()
}

fn pool_id() -> PromotionId {
    PromotionId::new("pool").unwrap()
}

async fn accept(node: &Node, commands: Vec<Command>) {
    let deadline = Instant::now() + Duration::from_mins(1);
    for result in node
        .execute(crate::replication::commands::messages::ListKind::Transaction, commands, deadline)
        .await
    {
        result.unwrap();
    }
}

async fn create(node: &Node, promotion_id: PromotionId, terms: Terms) {
    let shard = shard_of(&promotion_id);
    let command =
        Command::CreatePromotion { promotion_id, quantity: 1_000_000_000, terms: Box::new(terms) };
    let deadline = Instant::now() + Duration::from_mins(1);
    let results = node.execute(
        crate::replication::commands::messages::ListKind::Shard(shard),
        [command],
        deadline,
    );
    crate::replication::mailbox::command_list::only_result(results.await).unwrap();
}

/// Creates promotions with different prices. Every third one has a pool.
async fn create_promotions(node: &Node) {
    create(node, pool_id(), Terms::default()).await;
    for number in 0..PROMOTIONS {
        let terms = Terms {
            price: Some(Price {
                original_cents: 500,
                promotion_cents: 100 + number,
                currency: "EUR".to_owned(),
            }),
            pools: Vec::from_iter(number.is_multiple_of(3).then(pool_id)),
            ..Terms::default()
        };
        create(node, promotion_id(number), terms).await;
    }
}

/// Places an order of one to three items. Every other order is paid and then refunded.
async fn sell(node: &Node, number: u64) {
    let order_id = OrderId::new(&format!("order-{number}")).unwrap();
    let items = (0..=number % 3).map(|item| (promotion_id(number + 7 * item), 1));
    let grab = Command::Grab(Grab::new(
        order_id.clone(),
        Pin::new(&format!("buyer-{number}")).unwrap(),
        [192, 0, 2, 1].into(),
        Channel::App,
        sum_items(items).unwrap(),
    ));
    let confirm =
        Command::Confirm { order_id: order_id.clone(), promotion_hint: None, payment: None };
    let refund = Command::Cancel {
        order_id,
        reason: ReturnReason::User,
        refund: true,
        promotion_ids: Vec::new(),
        promotion_hint: None,
        scope: None,
    };
    let mut commands = vec![grab];
    if number.is_multiple_of(2) {
        commands.extend([confirm, refund]);
    }
    accept(node, commands).await;
}

/// Calls `read` with a backup while the sale continues. The backup needs both a snapshot and the
/// log, and the snapshot's file is deleted first. Also returns all shards at the backup's cut.
async fn read_during_a_sale<T: Send + 'static>(
    read: impl FnOnce(Backup) -> T + Send + 'static,
) -> (T, Replica) {
    let dir = tempfile::tempdir().unwrap();
    let node = start_node(&dir, protocol::NEWEST).await;
    create_promotions(&node).await;
    for number in 0..60 {
        sell(&node, number).await;
        if number == 30 {
            let raft = node.groups().raft(SALES_GROUP).unwrap();
            let made = make_snapshot(node.groups(), SALES_GROUP, &raft, 0).await;
            made.unwrap();
        }
    }
    let backup = node.begin_backup().await.unwrap();
    let cut = backup.header.cuts[0].index;
    std::fs::remove_file(backup.shards.snapshot.as_ref().unwrap().path()).unwrap();
    sell(&node, 60).await;

    let is_read = AtomicBool::new(false);
    let reading = async {
        let result = blocking(move || read(backup)).await;
        is_read.store(true, Ordering::Relaxed);
        result.unwrap()
    };
    let selling = async {
        for number in (61..500).take_while(|_| !is_read.load(Ordering::Relaxed)) {
            sell(&node, number).await;
        }
    };
    let (result, ()) = tokio::join!(reading, selling);

    let mut whole = ReplayState::new(usize::from(SHARDS));
    let log = node.store().log(SALES_GROUP).unwrap();
    snapshot::replay(&mut whole, &log, 0, cut, &SingleThread).unwrap();
    node.stop().await;
    (result, whole.replica)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_has_the_bytes_of_all_shards_at_its_cut() {
    let (file, mut whole) = read_during_a_sale(|backup| {
        let mut file = Vec::new();
        backup.write(&mut file).unwrap();
        file
    })
    .await;
    let mut reader = Reader::begin(file.as_slice()).unwrap();
    reader.next_group().unwrap();
    let mut saved = Vec::new();
    io::copy(&mut reader, &mut saved).unwrap();
    let mut expected = Vec::new();
    whole.save(&mut expected, &SingleThread).unwrap();
    assert!(whole.order_count() > 60);
    assert!(saved == expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sales_at_a_cut_have_whole_orders_and_the_stock_of_pools() {
    let ((announced, views, orders), whole) = read_during_a_sale(|backup| {
        let mut announced = 0;
        let mut views: Vec<PromotionView> = Vec::new();
        let mut orders: Vec<Order> = Vec::new();
        let read = backup.read_sales(true, |item| {
            match item {
                SalesItem::Head { promotions, .. } => announced = promotions,
                SalesItem::Promotion(view) => views.push(view.clone()),
                SalesItem::Order(order) => orders.push(order.clone()),
            }
            Ok(())
        });
        read.unwrap();
        (announced, views, orders)
    })
    .await;
    assert_eq!(orders.len(), 60);
    let expected: Vec<Order> = ShardSet::new(whole.shards()).all_orders().collect();
    assert_eq!(orders, expected);

    let promotions = || whole.shards().flat_map(Shard::promotions);
    assert_eq!(announced, 41);
    assert!(views.iter().map(|view| &view.promotion).eq(promotions()));
    let pool = promotions().find(|promotion| promotion.id == pool_id());
    let remaining = pool.unwrap().counters.remaining;
    for view in views {
        let has_pool = !view.promotion.terms.pools.is_empty();
        assert_eq!(view.pool_remaining, has_pool.then_some(remaining));
    }
}
