//! Tests of ids, times, channels and item sums, and of the bounds on expiry and purging.

use qiang_engine::command::sum_items;
use qiang_engine::ids::{IdError, NameError, check_id, check_name};
use qiang_engine::limits::{DEADLINE_BUCKET_MS_LOG2, PURGE_BUDGET, QUANTITY_MAX};
use qiang_engine::promotion::{Channel, Channels, Counters};
use qiang_engine::shard::Retention;
use qiang_engine::{Command, FlowRecord, OrderId, ShardIndex, UnixMs};

use crate::support::{DrivenShard, create, grab, order_id, promotion_id};

const KEPT: Retention = Retention { closed_ms: 10_000, while_open_ms: 10_000 };

#[test]
fn ids_accept_ordinary_strings() {
    let longest = "x".repeat(128);
    for id in [
        "a",
        "a.b_c:d-e",
        "李雷",
        "li.lei@example.com",
        "+8613800138000",
        "#1001",
        "gid://shopify/Order/4507",
        "红色-XL",
        "30612190-5233 16½",
        "\"=1+1\\",
        "e\u{301}",
        longest.as_str(),
    ] {
        assert_eq!(check_id(id), Ok(()), "{id:?}");
        assert_eq!(id.parse::<OrderId>().unwrap().as_str(), id);
    }
    assert_ne!(order_id("é"), order_id("e\u{301}"), "ids are not normalised");
}

#[test]
fn invalid_ids_are_rejected() {
    assert_eq!(check_id(""), Err(IdError::Empty));
    for (id, bytes) in [("x".repeat(129), 129), ("李".repeat(43), 129)] {
        assert_eq!(check_id(&id), Err(IdError::TooLong { bytes }));
    }
    for id in [" a", "a ", "\u{3000}a", "a\u{a0}", "a\n", " "] {
        assert_eq!(check_id(id), Err(IdError::SurroundingWhitespace), "{id:?}");
    }
    for (id, offset) in [
        ("a\nb", 1),
        ("\0", 0),
        ("李\u{1b}[2J", 3),
        ("a\u{85}b", 1),
        ("a\u{2028}b", 1),
        ("a\u{7f}", 1),
    ] {
        assert_eq!(check_id(id), Err(IdError::Control { offset }), "{id:?}");
    }
}

#[test]
fn names_of_nodes_can_be_typed() {
    for name in ["a", "node-1", "dc.b_c:d", &"x".repeat(64)] {
        assert_eq!(check_name(name), Ok(()), "{name:?}");
    }
    for name in ["", "a b", "é", "a/b", &"x".repeat(65)] {
        assert_eq!(check_name(name), Err(NameError), "{name:?}");
    }
}

#[test]
fn times_neither_overflow_nor_run_backwards() {
    assert_eq!(UnixMs(u64::MAX - 1).plus_ms(5), UnixMs(u64::MAX));
    assert_eq!(UnixMs(5).ms_since(UnixMs(7)), 0);
    assert_eq!(UnixMs(7).ms_since(UnixMs(5)), 2);
}

#[test]
fn a_set_of_channels_holds_what_was_put_in() {
    let some: Channels = [Channel::Web, Channel::App, Channel::Web].into_iter().collect();
    assert_eq!(some.iter().collect::<Vec<_>>(), [Channel::App, Channel::Web]);
    assert!(!some.contains(Channel::Qq));
    assert_eq!(Channels::ALL.iter().collect::<Vec<_>>(), Channel::ALL);
}

#[test]
fn counters_that_do_not_add_up_are_noticed() {
    let counters = Counters::offered(5);
    assert!(counters.balanced());
    assert!(!Counters { remaining: 4, ..counters }.balanced());
    assert!(!Counters { granted: 1, ..counters }.balanced());
    assert!(Counters { added: -5, remaining: 0, ..counters }.balanced());
}

#[test]
fn items_of_one_promotion_are_summed_where_it_was_first_named() {
    let named = [("B", 1), ("A", 2), ("B", 3), ("C", 1), ("A", 1)];
    let items = sum_items(named.map(|(id, quantity)| (promotion_id(id), quantity))).unwrap();
    let summed: Vec<_> =
        items.iter().map(|item| (item.promotion_id.as_str(), item.quantity)).collect();
    assert_eq!(summed, [("B", 4), ("A", 3), ("C", 1)]);
}

#[test]
fn a_sum_beyond_what_an_order_holds_is_refused_by_name() {
    let most = u32::try_from(QUANTITY_MAX).unwrap();
    let sum = |first, second| {
        sum_items([("A", 1), ("B", first), ("B", second)].map(|(id, n)| (promotion_id(id), n)))
    };
    assert_eq!(sum(most - 1, 1).unwrap()[1].quantity, most);
    assert_eq!(sum(most, 1), Err(promotion_id("B")));
    assert_eq!(sum(u32::MAX, u32::MAX), Err(promotion_id("B")));
}

/// Orders with irregular grant times and timeouts are checked every millisecond. None is due early,
/// and none is more than one bucket late.
#[test]
fn no_deadline_is_early_and_none_is_later_than_its_bucket() {
    let bucket_ms = 1 << DEADLINE_BUCKET_MS_LOG2;
    let mut driven = DrivenShard::new(1);
    driven.at(1, &create("A", 1_000)).unwrap();
    for number in 0..200u64 {
        let pay_ms = 1 + number * 7 % 300;
        let change = qiang_engine::command::PromotionChange {
            payment_timeout_ms: Some(pay_ms),
            ..Default::default()
        };
        let change =
            Command::ChangePromotion { promotion_id: promotion_id("A"), change: Box::new(change) };
        driven.at(1 + number, &change).unwrap();
        let order = grab(&format!("o-{number}"), "alice", "1.2.3.4", &[("A", 1)]);
        driven.at(1 + number, &Command::Grab(order)).unwrap();
    }
    let mut expired = 0;
    for now in 0..1_000 {
        while let Some(slot) = driven.shard.first_due(UnixMs(now)) {
            let records = driven.alone().expiry_records(ShardIndex(0), slot, UnixMs(now));
            let record = records[0].1.clone();
            let FlowRecord::Returned { order_id, .. } = &record else { panic!("{record:?}") };
            let pay_by = driven.shard.order(order_id).unwrap().pay_by.0;
            assert!(pay_by <= now, "{order_id} is early: {now} before {pay_by}");
            assert!(now <= pay_by + bucket_ms, "{order_id} is late: {now} after {pay_by}");
            driven.apply(record);
            expired += 1;
        }
    }
    assert_eq!(expired, 200);
}

fn closed_with_orders(orders: usize) -> DrivenShard {
    let mut driven = DrivenShard::new(1);
    driven.at(1_000, &create("A", 100_000)).unwrap();
    for number in 0..orders {
        let order = grab(&format!("o-{number}"), "alice", "1.2.3.4", &[("A", 1)]);
        driven.at(1_000, &Command::Grab(order)).unwrap();
        let order_id = order_id(&format!("o-{number}"));
        driven
            .at(1_000, &Command::Confirm { order_id, promotion_hint: None, payment: None })
            .unwrap();
    }
    driven.at(2_000, &Command::DeletePromotion { promotion_id: promotion_id("A") }).unwrap();
    driven
}

#[test]
fn purging_works_in_bounded_steps_and_reaches_every_order() {
    let mut driven = closed_with_orders(5_000);
    let purge = |driven: &DrivenShard, cursor, now| {
        let all = driven.alone();
        let (mut records, next) =
            all.purge_records(ShardIndex(0), cursor, UnixMs(now), KEPT, PURGE_BUDGET);
        (records.pop().map(|(_, record)| record), next)
    };
    let (nothing, _) = purge(&driven, 0, 11_999);
    assert!(nothing.is_none(), "nothing is purged before its time");
    let (mut cursor, mut looks) = (3_000, 0);
    while driven.shard.order_count() > 0 {
        let (record, next) = purge(&driven, cursor, 12_000);
        if let Some(record) = record {
            let FlowRecord::Forgotten { orders, .. } = &record else { panic!("{record:?}") };
            assert!(orders.len() <= PURGE_BUDGET);
            driven.apply(record);
        }
        cursor = next;
        looks += 1;
        assert!(looks < 100, "{} orders are left", driven.shard.order_count());
    }
    let promotion = driven.shard.promotion(&promotion_id("A")).unwrap();
    assert_eq!(promotion.counters.confirmed, 5_000, "what was sold stays counted");
    assert_eq!(driven.shard.pin_units().count(), 0);
}

#[test]
fn open_orders_of_a_closed_promotion_are_not_purged() {
    let mut driven = closed_with_orders(1);
    driven.at(2_000, &create("B", 5)).unwrap();
    driven.at(2_000, &Command::Grab(grab("held", "bob", "1.2.3.4", &[("B", 1)]))).unwrap();
    driven.at(2_000, &Command::DeletePromotion { promotion_id: promotion_id("B") }).unwrap();
    let all = driven.alone();
    let (records, _) = all.purge_records(ShardIndex(0), 0, UnixMs(50_000), KEPT, PURGE_BUDGET);
    assert_eq!(records.len(), 1, "the paid order is purged");
    driven.apply_all(records);
    assert_eq!(driven.shard.order_count(), 1);
    assert!(driven.shard.order(&order_id("held")).is_some());
}

/// Repeatedly names the same promotion twice under one order id. Slots and strings must be reused.
#[test]
fn memory_of_purged_orders_is_reused() {
    let mut driven = DrivenShard::new(1);
    driven.at(1, &create("A", 10)).unwrap();
    for round in 0..300u64 {
        let name = "o".repeat(1 + usize::try_from(round % 128).unwrap());
        let order = grab(&name, &name, "2001:db8::1", &[("A", 10)]);
        driven.at(1, &Command::Grab(order)).unwrap();
        assert_eq!(driven.shard.pin_units().count(), 1);
        let record = driven.records.pop().unwrap();
        driven.shard.revert(&record).unwrap();
        assert_eq!((driven.shard.order_count(), driven.shard.pin_units().count()), (0, 0));
    }
}
