//! Describes the decisions whose records hold the whole order: serving or changing a waiting order,
//! an exchange, and stating the items or keys of an existing order.

use smallvec::SmallVec;

use super::decisions::StoredRecord;
use super::order_event::{EventItem, OrderEvent, OrderEventKind, pools_of};
use crate::log::details::OrderDetails;
use crate::log::record::{FlowRecord, OrderReplaced};
use crate::model::order::{Order, OrderExtras, OrderLine, OrderState, SubOrder};

/// The event of a decision whose records are [`FlowRecord::OrderReplaced`]. `None` if it only sets
/// the order's revision, makes a returned order final, or clears its unpaid holds.
pub(super) fn replaced(
    all: &[&StoredRecord],
    details: Option<&OrderDetails>,
) -> Option<OrderEvent> {
    let records = all.iter().filter_map(|stored| match &stored.record {
        FlowRecord::OrderReplaced(replaced) => Some(&**replaced),
        _ => None,
    });
    let first = records.clone().find(|replaced| replaced.after.is_first())?;
    let others = records.clone().filter(|other| !other.after.is_first());

    // A lost order that a recovery books has no earlier state.
    let before = first.before.clone().map(|before| Order::join(before, []));
    let after = Order::join(first.after.clone(), others.map(|other| other.after.clone()));
    let units_before = |id: &_| before.as_ref().map_or(0, |before| before.quantity_of(id));

    let is_returned = !after.state.live();
    let has_same_items = after
        .lines()
        .iter()
        .map(|line| &line.promotion_id)
        .all(|id| units_before(id) == after.quantity_of(id));
    if after.extras().checkout.is_some()
        && before.as_ref().is_some_and(|before| before.state == after.state)
        && has_same_items
        && !records.clone().any(OrderReplaced::changes_keys)
    {
        return None;
    }

    let item = |line: &OrderLine| {
        let id = &line.promotion_id;
        let new_units = if is_returned { 0 } else { after.quantity_of(id) };
        let old_units = if first.holds_again() { new_units } else { units_before(id) };
        (old_units > 0 || new_units > 0).then(|| EventItem {
            released: if first.changes_waiting_order() {
                0
            } else {
                old_units.saturating_sub(new_units)
            },
            taken: new_units.saturating_sub(old_units),
            ..EventItem::of(id.clone(), if is_returned { old_units } else { new_units }, line.price)
        })
    };
    let items: SmallVec<_, 1> = after.lines().iter().filter_map(item).collect();

    let extras = OrderExtras {
        keys: records.flat_map(OrderReplaced::new_keys).cloned().collect(),
        abandoned: Vec::new(),
        earlier_unpaid: Vec::new(),
        ..after.extras().clone()
    };
    Some(OrderEvent {
        kind: kind_of(first, &items, details)?,
        pin: after.buyer.map(|buyer| buyer.pin),
        order_id: after.order_id,
        pools: pools_of(&items, Some(&extras)),
        extras: extras.boxed(),
        items,
        missing: Vec::new(),
        amounts: Vec::new(),
        at: first.at,
    })
}

fn kind_of(
    replaced: &OrderReplaced,
    items: &[EventItem],
    details: Option<&OrderDetails>,
) -> Option<OrderEventKind> {
    let after = &replaced.after;
    if replaced.is_grant() {
        return Some(OrderEventKind::Granted {
            ip: after.buyer.as_ref().map(|buyer| buyer.ip),
            channel: after.buyer.as_ref().map(|buyer| buyer.channel),
            pay_by: after.pay_by,
            is_again: replaced.holds_again() && replaced.before.is_some(),
        });
    }

    let before = replaced.before.as_ref()?;
    let pin_of = |order: &SubOrder| order.buyer.as_ref().map(|buyer| buyer.pin.clone());
    let paid = matches!(before.state, OrderState::Confirmed { .. });
    let release = details.and_then(OrderDetails::release);

    Some(if replaced.changes_waiting_order() {
        let is_moved = replaced.moves_to_front();
        OrderEventKind::WaitingChanged { is_moved }
    } else if let OrderState::Returned { reason, .. } = after.state {
        // A returned order lists only the units that were restocked.
        let restocked = after.all_items().iter().any(|item| item.quantity > 0);
        OrderEventKind::Returned {
            release: super::Release { reason, restocked },
            paid,
            before_grab: false,
        }
    } else {
        let has_released = items.iter().any(|item| item.released > 0);
        let (old_pin, new_pin) = (pin_of(before), pin_of(after));
        OrderEventKind::Changed {
            release: if has_released { release } else { None },
            paid,
            pay_by: (after.pay_by != before.pay_by).then_some(after.pay_by),
            previous_pin: if old_pin == new_pin { None } else { old_pin },
        }
    })
}
