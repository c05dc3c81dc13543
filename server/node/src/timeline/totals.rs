//! What one log entry adds to the total of all promotions.
//!
//! Invariant: a unit counts once. A flow record lists a unit once more for each pool that supplies
//! it, but a change event lists it only once. So a log entry that involves pools is counted from
//! its events. Other entries are counted from their records, which are much faster to read.

use std::collections::BTreeSet;

use qiang_engine::change::{ChangeEvent, EventItem, OrderEvent, OrderEventKind};
use qiang_engine::order::ReturnReason;
use qiang_engine::{OrderId, UnixMs};

use super::kind::CountKind;

/// A number of orders or units, and their time.
pub(super) type Count = (CountKind, u64, UnixMs);

/// Counts the items that buyers requested in these events, without the units of pools.
pub(super) fn of_events(events: &[ChangeEvent]) -> Vec<Count> {
    let mut counts = Vec::new();
    for event in events {
        if let ChangeEvent::Order(order) = event {
            let order_counts = of_order(order).into_iter().filter(|(_, count)| *count > 0);
            counts.extend(order_counts.map(|(kind, count)| (kind, count, order.at)));
        }
    }
    counts
}

/// The paid orders that take new units in these events.
pub(super) fn paid_exchanges(events: &[ChangeEvent]) -> BTreeSet<OrderId> {
    events
        .iter()
        .filter_map(|event| match event {
            ChangeEvent::Order(order) if is_paid_exchange(order) => Some(order.order_id.clone()),
            _ => None,
        })
        .collect()
}

fn is_paid_exchange(event: &OrderEvent) -> bool {
    matches!(event.kind, OrderEventKind::Changed { paid: true, .. })
        && event.items.iter().any(|item| item.taken > 0)
}

fn of_order(event: &OrderEvent) -> Vec<(CountKind, u64)> {
    let sum = |units: fn(&EventItem) -> u32| event.items.iter().map(units).map(u64::from).sum();
    let units = sum(|item| item.quantity.unwrap_or(0));
    let released = sum(|item| item.released);
    let taken = sum(|item| item.taken);

    match event.kind {
        OrderEventKind::Granted { .. } => vec![(CountKind::Orders, 1), (CountKind::Granted, units)],
        OrderEventKind::Waiting { .. } => vec![(CountKind::Waiting, 1)],
        OrderEventKind::WaitingChanged { .. } => Vec::new(),
        OrderEventKind::Confirmed => vec![(CountKind::Confirmed, units)],
        OrderEventKind::Returned { release, paid, .. } => {
            let has_expired = release.reason == ReturnReason::Expired;
            vec![(CountKind::of_release(paid, has_expired), released)]
        }
        OrderEventKind::Changed { .. } if is_paid_exchange(event) => vec![
            (CountKind::Granted, taken),
            (CountKind::Confirmed, taken),
            (CountKind::Exchanged, released),
        ],
        OrderEventKind::Changed { paid, .. } => vec![
            (CountKind::Granted, taken),
            (CountKind::Confirmed, if paid { taken } else { 0 }),
            (CountKind::of_release(paid, false), released),
        ],
    }
}
