//! Change events: an entry with many decisions over several shards has one event for each, and the
//! entry cut after any event gives the state that the events up to there describe.

use std::collections::BTreeMap;
use std::fmt::Write;

use bytes::Bytes;
use proptest::prelude::*;
use qiang_engine::change::{
    ChangeEvent, OrderEvent, OrderEventKind, change_set_until, events_in, request_starts,
};
use qiang_engine::command::OrderChange;
use qiang_engine::executor::SingleThread;
use qiang_engine::order::{Item, OrderState, ReturnReason};
use qiang_engine::promotion::{Price, Terms};
use qiang_engine::routing::SHARDS;
use qiang_engine::shard::DecisionContext;
use qiang_engine::{
    ChangeSet, ChangeSetId, Command, FlowRecord, OrderId, PromotionId, Replica, ShardIndex, UnixMs,
};

use crate::driver::{Driver, Schedule};
use crate::old_logs::{decode_list, replayed, stored, stored_entry};
use crate::sale_script::SaleScript;
use crate::support::{grab, order_id, pin, promotion_id, shard_index_of};

/// The promotions are on four shards. The first two share one. The last has no price.
const PROMOTIONS: [&str; 5] = ["A", "B", "C", "D", "E"];

pub struct Leader {
    pub driver: Driver,
    pub context: DecisionContext,
}

impl Leader {
    pub fn with_promotions() -> Self {
        let mut leader = Leader {
            driver: Driver::new(Replica::new(SHARDS.into(), 1), Schedule::Serial),
            context: DecisionContext::at(UnixMs(1_750_000_000_000)),
        };
        // Golden files hold this write session.
        leader.driver.append_blank(Some(7));
        let create = |(cents, name): (u64, &str)| Command::CreatePromotion {
            promotion_id: promotion_id(name),
            quantity: 100,
            terms: Box::new(Terms {
                price: (name != "E").then(|| Price {
                    original_cents: 999,
                    promotion_cents: cents,
                    currency: "CNY".to_owned(),
                }),
                ..Terms::default()
            }),
        };
        let creations: Vec<Command> = (101..).zip(PROMOTIONS).map(create).collect();
        leader.decide(&creations);
        leader
    }

    /// Decides the commands in one batch, and returns its committed change set if it has one.
    pub fn decide(&mut self, commands: &[Command]) -> Option<Bytes> {
        self.driver.begin_batch(self.context);
        self.driver.decide(commands);
        self.driver.end_batch();
        self.driver.commit_oldest()
    }
}

pub fn grab_of(order: &str, items: &[(&str, u32)]) -> Command {
    Command::Grab(grab(order, "alice", "1.2.3.4", items))
}

pub fn confirm(order: &str) -> Command {
    Command::Confirm { order_id: order_id(order), promotion_hint: None, payment: None }
}

pub fn refund(order: &str) -> Command {
    Command::Cancel {
        order_id: order_id(order),
        reason: ReturnReason::User,
        refund: true,
        promotion_ids: Vec::new(),
        promotion_hint: None,
        scope: None,
    }
}

pub fn change(order: &str, kept: &[(&str, u32)], restock: bool, to: Option<&str>) -> Command {
    let item = |(name, quantity): &(&str, u32)| Item {
        promotion_id: promotion_id(name),
        quantity: *quantity,
    };
    Command::ChangeOrder(Box::new(OrderChange {
        order_id: order_id(order),
        promotion_hint: None,
        items: kept.iter().map(item).collect(),
        reason: ReturnReason::Stock,
        refund: true,
        restock,
        pay_by: None,
        pin: to.map(pin),
        exchange: None,
        keep_price: false,
        to_front: false,
    }))
}

pub fn commands() -> impl Strategy<Value = Vec<Command>> {
    let order = || (0..4_u8).prop_map(|number| format!("o-{number}"));
    let items = |count, units: std::ops::RangeInclusive<u32>| {
        let names = proptest::sample::subsequence(PROMOTIONS.to_vec(), count).prop_shuffle();
        (names, units).prop_map(|(names, units)| {
            let items = names.into_iter().map(|name| (name, units));
            items.collect::<Vec<_>>()
        })
    };
    let to = proptest::option::of(proptest::sample::select(&["alice", "bob"][..]));
    let command = prop_oneof![
        3 => (order(), items(1..=4, 1..=2)).prop_map(|(order, items)| grab_of(&order, &items)),
        2 => order().prop_map(|order| confirm(&order)),
        1 => order().prop_map(|order| refund(&order)),
        8 => (order(), items(0..=2, 0..=1), any::<bool>(), to)
            .prop_map(|(order, kept, restock, to)| change(&order, &kept, restock, to)),
    ];
    proptest::collection::vec(command, 1..60)
}

fn order_events(change_set: &[u8]) -> impl Iterator<Item = OrderEvent> + use<> {
    let events = events_in(change_set).unwrap().into_iter();
    events.filter_map(|event| match event {
        ChangeEvent::Order(event) => Some(event),
        _ => None,
    })
}

/// The units of a promotion that remain after these events.
fn remaining_after(events: &[ChangeEvent], id: &PromotionId) -> i64 {
    let taken = |event: &ChangeEvent| match event {
        ChangeEvent::Order(order) => {
            let item = order.items.iter().find(|item| item.promotion_id == *id);
            item.map_or(0, |item| match order.kind {
                OrderEventKind::Granted { .. } => i64::from(item.quantity.unwrap()),
                _ => -i64::from(item.released),
            })
        }
        ChangeEvent::PromotionChanged(changed) if changed.promotion_id == *id => {
            -changed.add_quantity
        }
        _ => 0,
    };
    100 - events.iter().map(taken).sum::<i64>()
}

/// Asserts that a batch has the same events as the entries that each hold one of its commands.
fn assert_same_events(batch: &[u8], singles: &[Bytes]) {
    let mut expected: BTreeMap<OrderId, Vec<OrderEvent>> = BTreeMap::new();
    for change_set in singles {
        let events: Vec<OrderEvent> = order_events(change_set).collect();
        assert_eq!(events.len(), 1);
        expected.entry(events[0].order_id.clone()).or_default().extend(events);
    }

    let mut found: BTreeMap<OrderId, Vec<OrderEvent>> = BTreeMap::new();
    for event in order_events(batch) {
        found.entry(event.order_id.clone()).or_default().push(event);
    }
    assert_eq!(found, expected);
}

/// Asserts that a change set that is cut after an event gives the state after that event's request.
fn assert_cuts(before: &Replica, change_set: &Bytes, after: &Replica) {
    let events = events_in(change_set).unwrap();
    let starts = request_starts(change_set).unwrap();
    let mut previous_bytes = 0;
    for (position, count) in (0..).zip(1..=events.len()) {
        let mut replica = before.clone();
        let cut = change_set_until(change_set, position).unwrap();
        replica.apply_change_set(3, &cut).unwrap();

        // Each request adds records. The states need not differ: an order can be handed back.
        assert_eq!(cut.encode().len() > previous_bytes, starts[count - 1] == count - 1);
        previous_bytes = cut.encode().len();

        let kept = events.iter().zip(&starts).filter(|(_, start)| **start < count);
        let kept: Vec<ChangeEvent> = kept.map(|(event, _)| event.clone()).collect();
        let part = cut.encode_as_part_of(change_set).unwrap();
        let part_events = events_in(&part).unwrap();
        assert_eq!(part_events.len(), kept.len());
        for event in &part_events {
            assert!(kept.contains(event), "the cut has changed {event:?}");
        }

        for id in PROMOTIONS.map(promotion_id) {
            let promotion = replica.shard(shard_index_of(&id)).promotion(&id).unwrap();
            let remaining = i64::try_from(promotion.counters.remaining).unwrap();
            assert_eq!(remaining, remaining_after(&kept, &id));
        }
        assert!(replica.shards().eq(after.shards()) || count < events.len());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn one_entry_has_the_same_events_as_one_entry_for_each_command(commands in commands()) {
        let mut serial = Leader::with_promotions();
        let singles: Vec<Bytes> =
            commands.chunks(1).filter_map(|command| serial.decide(command)).collect();
        match Leader::with_promotions().decide(&commands) {
            Some(batch) => assert_same_events(&batch, &singles),
            None => prop_assert!(singles.is_empty()),
        }
    }

    #[test]
    fn a_change_set_cut_after_an_event_gives_the_state_after_its_request(commands in commands()) {
        let mut leader = Leader::with_promotions();
        let before = leader.driver.replica().clone();
        if let Some(change_set) = leader.decide(&commands) {
            assert_cuts(&before, &change_set, leader.driver.replica());
        }
    }
}

/// Each stored case has a batch of random commands, and then one entry for each command.
#[test]
fn batches_without_details_have_the_events_of_their_commands_and_can_be_cut() {
    let before = replayed(stored("promotions"));
    for case in stored("random_batches") {
        let entries = decode_list(&case);
        let (batch, singles) = entries.split_first().unwrap();
        assert_same_events(batch, singles);

        let mut after = before.clone();
        after.apply_entries(&[(3, batch.clone())], &SingleThread).unwrap();
        assert_cuts(&before, batch, &after);
    }
}

#[test]
fn no_cut_puts_units_on_sale_that_were_not_restocked() {
    let mut leader = Leader::with_promotions();
    let items = [("A", 5), ("B", 5), ("C", 5), ("D", 5)];
    leader.decide(&[grab_of("x", &items), grab_of("y", &items), confirm("x")]);
    let before = leader.driver.replica().clone();
    let entry = leader.decide(&[
        change("x", &[("A", 1), ("B", 2), ("D", 0)], false, None),
        confirm("y"),
        change("y", &items.map(|(id, _)| (id, 0)), false, None),
    ]);

    // The same commands, in entries without details.
    let mut old_log = [stored("promotions"), stored("not_restocked")].concat();
    let old_entry = old_log.pop().unwrap();

    for (before, entry) in [(before, entry.unwrap()), (replayed(old_log), old_entry)] {
        let starts = request_starts(&entry).unwrap();
        assert_eq!(starts.len(), 3 + 3 + 4);
        for position in 0..10 {
            let (mut replica, cut) = (before.clone(), change_set_until(&entry, position));
            replica.apply_change_set(4, &cut.unwrap()).unwrap();
            for id in items.map(|(id, _)| promotion_id(id)) {
                let promotion = replica.shard(shard_index_of(&id)).promotion(&id).unwrap();
                assert_eq!(promotion.counters.remaining, 90, "{id} at {position}");
            }
        }
    }
}

#[test]
fn every_call_off_that_has_an_effect_has_one_event() {
    let mut leader = Leader::with_promotions();
    leader.decide(&[grab_of("x", &[("A", 1)]), confirm("x")]);
    let call_off = |refund| Command::CallOff { promotion_id: promotion_id("A"), refund };
    let mut shard = leader.driver.replica().shard(shard_index_of(&promotion_id("A"))).clone();
    let open = shard.digest();

    let entry = leader.decide(&[call_off(false), call_off(false), call_off(true)]).unwrap();
    assert_eq!(summary(&entry), ["promotion.closed", "promotion.called_off"]);
    let entry = ChangeSet::decode(&entry).unwrap();
    let records = &entry.sections[0].records;
    for record in records {
        shard.apply(record).unwrap();
    }
    let ended = shard.promotion(&promotion_id("A")).unwrap();
    assert_eq!((ended.closed.is_some(), ended.version), (true, 2));
    for record in records.iter().rev() {
        shard.revert(record).unwrap();
    }
    assert_eq!(shard.digest(), open);
    leader.decide(&[refund("x")]);
    assert_eq!(leader.decide(&[call_off(true)]), None);
}

/// One entry with every kind of decision about orders.
fn mixed_change_set() -> Bytes {
    let commands = [
        grab_of("cart", &[("D", 2), ("A", 2), ("E", 1), ("B", 1)]),
        grab_of("one", &[("C", 1)]),
        confirm("cart"),
        change("cart", &[("A", 1), ("B", 0)], true, Some("bob")),
        refund("one"),
        change("cart", &[("D", 0), ("A", 0), ("E", 0)], false, None),
    ];
    Leader::with_promotions().decide(&commands).unwrap()
}

/// Each event as its type, order and pin, and the quantity, released units and price of each item.
fn summary(change_set: &[u8]) -> Vec<String> {
    let shown = |value: Option<String>| value.unwrap_or_else(|| "?".to_owned());
    let line = |event: ChangeEvent| {
        let mut line = event.type_name().to_owned();
        if let ChangeEvent::Order(order) = event {
            let pin = shown(order.pin.map(|pin| pin.to_string()));
            write!(line, " {} {pin}", order.order_id).unwrap();
            for item in order.items {
                let quantity = shown(item.quantity.map(|units| units.to_string()));
                let price = shown(item.price.map(|price| price.cents.to_string()));
                let (id, released) = (item.promotion_id, item.released);
                write!(line, " {id}:{quantity}-{released}@{price}").unwrap();
            }
        }
        line
    };
    events_in(change_set).unwrap().into_iter().map(line).collect()
}

/// Cursors number the events, so their order must never change.
#[test]
fn a_change_set_of_version_3_has_the_same_events_in_every_version() {
    let bytes = stored_entry("change_set_with_details");
    assert_eq!(bytes[0], 3);
    let expected = [
        "order.granted cart alice D:2-0@104 A:2-0@101 E:1-0@? B:1-0@102",
        "order.confirmed cart alice D:2-0@104 A:2-0@101 E:1-0@? B:1-0@102",
        "order.changed cart bob D:2-0@104 A:1-1@101 E:1-0@? B:0-1@102",
        "order.returned cart bob D:2-2@104 A:1-1@101 E:1-1@?",
        "promotion.changed",
        "order.granted one alice C:1-0@103",
        "order.returned one alice C:1-1@103",
        "promotion.changed",
        "promotion.changed",
    ];
    assert_eq!(summary(&bytes), expected);
    assert_eq!(summary(&mixed_change_set()), expected);
}

#[test]
fn a_change_set_without_details_has_the_same_records_and_events_with_unknown_fields() {
    let old = stored("without_details").remove(0);
    let new = stored_entry("change_set_with_details");
    assert_eq!(old[0], 2);
    assert_eq!(ChangeSet::decode(&new).unwrap().encode(), old);
    let expected = [
        "order.granted cart alice D:2-0@? A:2-0@? E:1-0@? B:1-0@?",
        "order.confirmed cart ? A:2-0@? B:1-0@? D:2-0@? E:1-0@?",
        "order.changed cart bob A:?-1@? B:?-1@? D:?-0@? E:?-0@?",
        "order.returned cart ? A:1-1@? D:2-2@? E:1-1@?",
    ];
    assert_eq!(summary(&old)[..4], expected);
}

#[test]
fn a_swap_is_read_as_an_exchange_even_if_it_was_posted_as_a_refund() {
    let mut sale = SaleScript::new();
    sale.accepts("create L quantity=1 price=70; create M quantity=1 price=30");
    sale.accepts("grab o ann 10.0.0.1 M:1; confirm o");
    let entry = sale.accepts("patch o keep=M:0 take=L:1 refund keep-price");

    for entry in [entry, stored("swap_as_refund").remove(0)] {
        let events = events_in(&entry).unwrap();
        let [ChangeEvent::Order(swap)] = &events[..] else { panic!("{events:?}") };
        let mut moved: Vec<i128> = swap.amounts.iter().map(|amount| amount.moved).collect();
        moved.sort_unstable();
        assert_eq!(moved, [-30, 30]);
        for amount in &swap.amounts {
            assert_eq!((amount.total.paid.0, amount.total.refunded.0), (0, 0));
        }
    }
}

#[test]
fn legacy_orders_that_share_ids_in_opposite_order_all_have_their_events() {
    let confirmed = |(shard, order, promotion): (u8, &str, &str)| {
        let item = Item { promotion_id: promotion_id(promotion), quantity: 1 };
        let record = FlowRecord::Confirmed {
            order_id: order_id(order),
            lines: [item].into(),
            from: OrderState::Held,
            at: UnixMs(1),
        };
        (ShardIndex(shard), record)
    };
    let records = [(0, "x", "A"), (0, "y", "A"), (1, "y", "C"), (1, "x", "C")].map(confirmed);
    let change_set =
        ChangeSet::of(ChangeSetId::default(), ChangeSetId::default(), &records).encode();
    let expected = [
        "order.confirmed x ? A:1-0@?",
        "order.confirmed y ? A:1-0@? C:1-0@?",
        "order.confirmed x ? C:1-0@?",
    ];
    assert_eq!(summary(&change_set), expected);
}
