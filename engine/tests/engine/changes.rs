//! Change events: an entry with many decisions over several shards has one event for each, and the
//! entry cut after any event gives the state that the events up to there describe.

use std::collections::BTreeMap;
use std::fmt::Write;

use bytes::Bytes;
use proptest::prelude::*;
use qiang_engine::change::{
    ChangeEvent, OrderEvent, OrderEventKind, change_set_until, events_in, request_starts,
};
use qiang_engine::codec::Since;
use qiang_engine::command::OrderChange;
use qiang_engine::order::{Item, OrderState, ReturnReason};
use qiang_engine::promotion::{Price, Terms};
use qiang_engine::routing::SHARDS;
use qiang_engine::shard::DecisionContext;
use qiang_engine::{
    ChangeSet, ChangeSetId, Command, FlowRecord, OrderId, PromotionId, Replica, ShardIndex, UnixMs,
    protocol,
};
use qiang_testkit::golden;

use crate::driver::{Driver, Schedule};
use crate::support::{RECORDS, grab, order_id, pin, promotion_id, shard_index_of};

/// The promotions are on four shards. The first two share one. The last has no price.
const PROMOTIONS: [&str; 5] = ["A", "B", "C", "D", "E"];

/// The last protocol without order details.
pub const BEFORE_DETAILS: u16 = 13;

pub struct Leader {
    pub driver: Driver,
    pub context: DecisionContext,
    /// The entry that has created the promotions.
    pub creation: Bytes,
}

impl Leader {
    pub fn with_promotions(protocol: u16) -> Self {
        let mut leader = Leader {
            driver: Driver::new(Replica::new(SHARDS.into(), 1), Schedule::Serial),
            context: DecisionContext {
                protocol_version: protocol,
                ..DecisionContext::at(UnixMs(1_750_000_000_000))
            },
            creation: Bytes::new(),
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
        leader.creation = leader.decide(&creations).unwrap();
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
    Command::Confirm { order_id: order_id(order), promotion_hint: None, payment: Since(None) }
}

pub fn refund(order: &str) -> Command {
    Command::Cancel {
        order_id: order_id(order),
        reason: ReturnReason::User,
        refund: true,
        promotion_ids: Vec::new(),
        promotion_hint: None,
        scope: Since(None),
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
        exchange: Since::default(),
        options: Since(None),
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

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn one_entry_has_the_same_events_as_one_entry_for_each_command(
        commands in commands(),
        protocol in BEFORE_DETAILS..=protocol::NEWEST,
    ) {
        let mut expected: BTreeMap<OrderId, Vec<OrderEvent>> = BTreeMap::new();
        let mut serial = Leader::with_promotions(protocol);
        for change_set in commands.chunks(1).filter_map(|command| serial.decide(command)) {
            let events: Vec<OrderEvent> = order_events(&change_set).collect();
            prop_assert_eq!(events.len(), 1);
            expected.entry(events[0].order_id.clone()).or_default().extend(events);
        }
        let mut found: BTreeMap<OrderId, Vec<OrderEvent>> = BTreeMap::new();
        let change_set = Leader::with_promotions(protocol).decide(&commands);
        for event in change_set.iter().flat_map(|change_set| order_events(change_set)) {
            found.entry(event.order_id.clone()).or_default().push(event);
        }
        prop_assert_eq!(found, expected);
    }

    #[test]
    fn a_change_set_cut_after_an_event_gives_the_state_after_its_request(
        commands in commands(),
        protocol in BEFORE_DETAILS..=protocol::NEWEST,
    ) {
        let mut leader = Leader::with_promotions(protocol);
        let before = leader.driver.replica().clone();
        let Some(change_set) = leader.decide(&commands) else { return Ok(()) };
        let events = events_in(&change_set).unwrap();
        let starts = request_starts(&change_set).unwrap();
        let mut previous_bytes = 0;
        for (position, count) in (0..).zip(1..=events.len()) {
            let (mut replica, cut) = (before.clone(), change_set_until(&change_set, position).unwrap());
            replica.apply_change_set(3, &cut).unwrap();
            // Each request adds records. The states need not differ: an order can be handed back.
            prop_assert_eq!(cut.encode().len() > previous_bytes, starts[count - 1] == count - 1);
            let kept = events.iter().zip(&starts).filter(|(_, start)| **start < count);
            let kept: Vec<ChangeEvent> = kept.map(|(event, _)| event.clone()).collect();
            previous_bytes = cut.encode().len();
            for id in PROMOTIONS.map(promotion_id) {
                let promotion = replica.shard(shard_index_of(&id)).promotion(&id).unwrap();
                let remaining = i64::try_from(promotion.counters.remaining).unwrap();
                prop_assert_eq!(remaining, remaining_after(&kept, &id));
            }
            let is_whole = replica.shards().eq(leader.driver.replica().shards());
            prop_assert!(is_whole || count < events.len());
        }
    }
}

#[test]
fn no_cut_puts_units_on_sale_that_were_not_restocked() {
    for protocol in [BEFORE_DETAILS, protocol::NEWEST] {
        let mut leader = Leader::with_promotions(protocol);
        let items = [("A", 5), ("B", 5), ("C", 5), ("D", 5)];
        leader.decide(&[grab_of("x", &items), grab_of("y", &items), confirm("x")]);
        let before = leader.driver.replica().clone();
        let entry = leader.decide(&[
            change("x", &[("A", 1), ("B", 2), ("D", 0)], false, None),
            confirm("y"),
            change("y", &items.map(|(id, _)| (id, 0)), false, None),
        ]);
        let entry = entry.unwrap();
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
    let mut leader = Leader::with_promotions(protocol::CALL_OFFS - 1);
    leader.decide(&[grab_of("x", &[("A", 1)]), confirm("x")]);
    let call_off = |refund| Command::CallOff { promotion_id: promotion_id("A"), refund };
    assert_eq!(call_off(true).min_protocol_version(), protocol::CALL_OFFS);
    assert_eq!(leader.decide(&[call_off(false)]), None);
    leader.context.protocol_version = protocol::CALL_OFFS;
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
pub fn mixed_change_set(protocol: u16) -> Bytes {
    let commands = [
        grab_of("cart", &[("D", 2), ("A", 2), ("E", 1), ("B", 1)]),
        grab_of("one", &[("C", 1)]),
        confirm("cart"),
        change("cart", &[("A", 1), ("B", 0)], true, Some("bob")),
        refund("one"),
        change("cart", &[("D", 0), ("A", 0), ("E", 0)], false, None),
    ];
    Leader::with_promotions(protocol).decide(&commands).unwrap()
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
    let change_set = mixed_change_set(protocol::FAIR_SALES);
    let bytes = golden(RECORDS, "change_set_with_details", &change_set);
    assert_eq!((bytes[0], &bytes[..]), (3, &change_set[..]));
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
}

#[test]
fn details_are_not_written_before_their_protocol_and_change_no_record() {
    let (old, new) = (mixed_change_set(BEFORE_DETAILS), mixed_change_set(protocol::FAIR_SALES));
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
