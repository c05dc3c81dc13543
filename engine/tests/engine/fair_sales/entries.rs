//! Checks one log entry: its records can be reverted and replayed, and its change events describe
//! what the model did.

use std::collections::{BTreeMap, VecDeque};

use qiang_engine::change::{
    ChangeEvent, OrderEvent, OrderEventKind, change_set_until, events_in, request_starts,
};
use qiang_engine::change_set_scan::{ScannedRecord, scan_change_set};
use qiang_engine::order::OrderState;
use qiang_engine::promotion::CloseReason;
use qiang_engine::record::FlowRecord;
use qiang_engine::{ChangeSet, OrderId, PromotionId, Replica, Shard};

use crate::model::OrderUpdate;

/// The events about each order must be the model's updates of that order.
pub fn check_events(entry: &[u8], expected: &[OrderUpdate]) {
    let by_order = |updates: Vec<OrderUpdate>| {
        let mut by_order: BTreeMap<OrderId, Vec<OrderUpdate>> = BTreeMap::new();
        for update in updates {
            by_order.entry(update.order_id.clone()).or_default().push(update);
        }
        by_order
    };
    let events = events_in(entry).unwrap();
    let found = events.iter().filter_map(|event| match event {
        ChangeEvent::Order(order) => Some(update_of(order, event.type_name())),
        _ => None,
    });
    assert_eq!(by_order(found.collect()), by_order(expected.to_vec()));
}

/// The timeline's scan must agree with the decoded records, and with the events about pools.
pub fn check_scan(entry: &[u8], decoded: &ChangeSet) {
    let records = decoded.records().map(|(_, record)| record);
    let mut records = records.filter(|record| !matches!(record, FlowRecord::Posted(_)));
    let mut check_next = |scanned: ScannedRecord<'_>| {
        let record = records.next().unwrap();
        let expected = match record {
            FlowRecord::Granted(grant) if grant.items.len() == 1 => ScannedRecord::Grant {
                promotion_id: grant.items[0].promotion_id.as_str(),
                quantity: grant.items[0].quantity,
                at: grant.at,
            },
            FlowRecord::Confirmed { lines, from: OrderState::Held, at, .. } if lines.len() == 1 => {
                ScannedRecord::Payment {
                    promotion_id: lines[0].promotion_id.as_str(),
                    quantity: lines[0].quantity,
                    at: *at,
                }
            }
            other => ScannedRecord::Record(other),
        };
        assert_eq!(scanned, expected);
    };
    let has_pools = scan_change_set(entry, |scanned, times| {
        (0..times).for_each(|_| check_next(scanned));
    });
    assert_eq!(records.next(), None);
    let takes_from_pools = |event: &ChangeEvent| match event {
        ChangeEvent::Order(order) => {
            // An event leaves out an item without units, but its order keeps the item's pools.
            !order.pools.is_empty() || order.extras.iter().any(|it| !it.pools.is_empty())
        }
        _ => false,
    };
    // A replaced order has no event if only its revision changes.
    let names_pools = |(_, record): (_, &FlowRecord)| match record {
        FlowRecord::OrderReplaced(replaced) => !replaced.after.extras().pools.is_empty(),
        _ => false,
    };
    let expected = events_in(entry).unwrap().iter().any(takes_from_pools)
        || decoded.records().any(names_pools);
    assert_eq!(has_pools.unwrap(), expected, "{decoded:?}");
}

fn update_of(event: &OrderEvent, type_name: &'static str) -> OrderUpdate {
    let mut taken: BTreeMap<PromotionId, i64> = BTreeMap::new();
    for item in event.items.iter().chain(&event.pools) {
        *taken.entry(item.promotion_id.clone()).or_default() += match event.kind {
            OrderEventKind::Granted { .. } => i64::from(item.quantity.unwrap()),
            _ => i64::from(item.taken) - i64::from(item.released),
        };
    }
    taken.retain(|_, units| *units != 0);
    let items = event.items.iter().filter(|item| item.quantity != Some(0));
    let items = items.map(|item| (item.promotion_id.clone(), item.quantity.unwrap().into()));
    OrderUpdate { order_id: event.order_id.clone(), type_name, items: items.collect(), taken }
}

fn remaining(shards: &[Shard]) -> BTreeMap<PromotionId, i64> {
    let promotions = shards.iter().flat_map(Shard::promotions);
    promotions
        .map(|promotion| (promotion.id.clone(), promotion.counters.remaining.cast_signed()))
        .collect()
}

/// For each delete of each promotion, in order, whether it is a discard.
fn deletes_in(entry: &[u8]) -> BTreeMap<PromotionId, VecDeque<bool>> {
    let mut deletes: BTreeMap<PromotionId, VecDeque<bool>> = BTreeMap::new();
    let change_set = ChangeSet::decode(entry).unwrap();
    for (_, record) in change_set.records() {
        match record {
            FlowRecord::PromotionClosed {
                promotion_id: id, reason: CloseReason::Deleted, ..
            } => deletes.entry(id.clone()).or_default().push_back(false),
            FlowRecord::PromotionForgotten { promotion, .. } => {
                if let Some(last) = deletes.get_mut(&promotion.id).and_then(VecDeque::back_mut) {
                    *last = true;
                }
            }
            _ => {}
        }
    }
    deletes
}

/// The entry, cut after any event, must leave the stock that the requests up to there describe.
/// Reverting the cut entry must give the state before it. `shards` is that state.
pub fn check_cuts(entry: &[u8], shards: &mut [Shard]) {
    let digests: Vec<u64> = shards.iter().map(Shard::digest).collect();
    let mut expected = remaining(shards);
    let mut deletes = deletes_in(entry);
    let (events, starts) = (events_in(entry).unwrap(), request_starts(entry).unwrap());
    for (position, event) in (0..).zip(&events) {
        let request = events.iter().zip(&starts);
        for (event, _) in request.filter(|(_, start)| **start == usize::from(position)) {
            match event {
                ChangeEvent::Order(order) => {
                    for (id, units) in update_of(order, "").taken {
                        *expected.get_mut(&id).unwrap() -= units;
                    }
                }
                ChangeEvent::PromotionCreated(promotion) => {
                    expected
                        .insert(promotion.id.clone(), promotion.counters.original.cast_signed());
                }
                ChangeEvent::PromotionChanged(changed) => {
                    *expected.get_mut(&changed.promotion_id).unwrap() += changed.add_quantity;
                }
                ChangeEvent::PromotionClosed {
                    promotion_id, reason: CloseReason::Deleted, ..
                } => {
                    let is_discard = deletes.get_mut(promotion_id).unwrap().pop_front().unwrap();
                    expected.retain(|id, _| !is_discard || id != promotion_id);
                }
                _ => {}
            }
        }
        let cut = change_set_until(entry, position).unwrap();
        apply(&cut, shards);
        assert_eq!(remaining(shards), expected, "after {event:?}");
        revert(&cut, shards);
        assert!(shards.iter().map(Shard::digest).eq(digests.iter().copied()));
    }
}

/// Applies the entry to a follower, which must then equal the leader.
pub fn check_replay(entry: &[u8], follower: &mut [Shard], leader: &Replica) {
    apply(&ChangeSet::decode(entry).unwrap(), follower);
    assert!(leader.shards().eq(&*follower), "the replayed state");
}

fn apply(change_set: &ChangeSet, shards: &mut [Shard]) {
    for (shard, record) in change_set.records() {
        let applied = shards[shard.index()].apply(record);
        applied.unwrap_or_else(|error| panic!("{error}: {record:?}"));
    }
}

fn revert(change_set: &ChangeSet, shards: &mut [Shard]) {
    for section in &change_set.sections {
        for record in section.records.iter().rev() {
            let reverted = shards[section.shard_index.index()].revert(record);
            reverted.unwrap_or_else(|error| panic!("{error}: {record:?}"));
        }
    }
}
