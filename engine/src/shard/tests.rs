//! Tests of a shard's private state: removed orders must not leak memory.

use super::rules::rate_limit::attempts_of;
use super::{Decision, DecisionContext, Retention, Shard, ShardSet};
use crate::ids::{OrderId, Pin, PromotionId, ShardIndex, UnixMs};
use crate::log::record::FlowRecord;
use crate::model::command::{Code, Command, Grab, Rejection, sum_items};
use crate::model::order::ReturnReason;
use crate::model::promotion::Channel;

fn accept(shard: &mut Shard, command: &Command) -> FlowRecord {
    let all = ShardSet::new(std::slice::from_ref(shard));
    match all.decide(ShardIndex(0), command, &DecisionContext::at(UnixMs(1_000))).unwrap() {
        Decision::Records(mut records) | Decision::Paid(mut records, _) => {
            let (_, record) = records.pop().expect("one shard");
            shard.apply(&record).unwrap();
            record
        }
        Decision::Answer(answer) => panic!("nothing changed: {answer:?}"),
    }
}

fn promotion_id(name: &str) -> PromotionId {
    PromotionId::new(name).unwrap()
}

fn create(name: &str) -> Command {
    Command::CreatePromotion {
        promotion_id: promotion_id(name),
        quantity: 1_000,
        terms: Box::default(),
    }
}

fn grab(number: usize) -> Command {
    let items = [(promotion_id("A"), 1), (promotion_id("B"), 2)];
    Command::Grab(Grab::new(
        OrderId::new(&format!("order-{number}")).unwrap(),
        Pin::new(&format!("pin-{}", number / 2)).unwrap(),
        [10, 0, 0, u8::try_from(number / 4).unwrap()].into(),
        Channel::App,
        sum_items(items).unwrap(),
    ))
}

fn assert_nothing_is_kept(shard: &Shard) {
    shard.orders.assert_empty();
    assert_eq!((shard.buyers.key_count(), shard.buyers.bytes()), (0, 0));
}

#[test]
fn a_grab_on_a_full_shard_counts_as_an_attempt_on_all_its_promotions() {
    let Command::Grab(grab) = grab(0) else { unreachable!("a grab") };
    let full = Rejection::new(Code::ShardFull, None);
    assert_eq!(attempts_of(&grab, Err(&full)), grab.items.len());
}

#[test]
fn a_full_memory_refuses_only_new_orders() {
    let mut shard = Shard::new(1);
    for command in [create("A"), create("B"), grab(0)] {
        accept(&mut shard, &command);
    }
    let decide = |command: &Command| {
        let context =
            DecisionContext { is_memory_full: true, ..DecisionContext::at(UnixMs(1_000)) };
        let decided = ShardSet::new([&shard]).decide(ShardIndex(0), command, &context);
        decided.map(drop).map_err(|rejection| rejection.code)
    };
    assert_eq!(decide(&grab(1)), Err(Code::MemoryFull));
    assert_eq!(decide(&grab(0)), Ok(()), "a retry");
}

#[test]
fn full_disks_refuse_only_new_orders() {
    let mut shard = Shard::new(1);
    for command in [create("A"), create("B"), grab(0)] {
        accept(&mut shard, &command);
    }
    let decide = |command: &Command| {
        let context = DecisionContext { is_disk_full: true, ..DecisionContext::at(UnixMs(1_000)) };
        let decided = ShardSet::new([&shard]).decide(ShardIndex(0), command, &context);
        decided.map(drop).map_err(|rejection| rejection.code)
    };
    assert_eq!(decide(&grab(1)), Err(Code::DiskFull));
    assert_eq!(decide(&grab(0)), Ok(()), "a retry");
}

#[test]
fn the_size_estimate_follows_the_orders_that_are_kept() {
    let mut shard = Shard::new(1);
    for command in [create("A"), create("B")] {
        accept(&mut shard, &command);
    }
    let empty = shard.heap_bytes();
    let records: Vec<_> = (0..100).map(|n| accept(&mut shard, &grab(n))).collect();
    let per_order = (shard.heap_bytes() - empty) / 100;
    assert!((200..300).contains(&per_order), "{per_order} bytes");
    for record in records.iter().rev() {
        shard.revert(record).unwrap();
    }
    assert_eq!(shard.heap_bytes(), empty);
}

#[test]
fn reverted_orders_leak_no_memory() {
    let mut shard = Shard::new(1);
    let mut records = vec![accept(&mut shard, &create("A")), accept(&mut shard, &create("B"))];
    records.extend((0..100).map(|number| accept(&mut shard, &grab(number))));
    assert_eq!(
        (shard.buyers.key_count(), shard.buyers.ip_count()),
        (100 + 50, 50),
        "of two promotions"
    );
    for record in records.iter().rev() {
        shard.revert(record).unwrap();
    }
    assert_nothing_is_kept(&shard);
}

#[test]
fn purged_orders_leak_no_memory() {
    let mut shard = Shard::new(1);
    accept(&mut shard, &create("A"));
    accept(&mut shard, &create("B"));
    for number in 0..100 {
        accept(&mut shard, &grab(number));
        let order_id = OrderId::new(&format!("order-{number}")).unwrap();
        let close = if number % 2 == 0 {
            Command::Confirm { order_id, promotion_hint: None, payment: None }
        } else {
            let (reason, refund, promotion_ids) = (ReturnReason::User, false, Vec::new());
            Command::Cancel {
                order_id,
                reason,
                refund,
                promotion_ids,
                promotion_hint: None,
                scope: None,
            }
        };
        accept(&mut shard, &close);
    }
    let tombstone = Command::Cancel {
        order_id: OrderId::new("never-seen").unwrap(),
        reason: ReturnReason::Stock,
        refund: false,
        promotion_ids: vec![promotion_id("A")],
        promotion_hint: None,
        scope: None,
    };
    accept(&mut shard, &tombstone);
    for name in ["A", "B"] {
        accept(&mut shard, &Command::DeletePromotion { promotion_id: promotion_id(name) });
    }
    let all = ShardSet::new(std::slice::from_ref(&shard));
    let (purged, _) =
        all.purge_records(ShardIndex(0), 0, UnixMs(2_000), Retention::of(1_000), 1_000);
    shard.apply(&purged[0].1).unwrap();
    assert_nothing_is_kept(&shard);
}
