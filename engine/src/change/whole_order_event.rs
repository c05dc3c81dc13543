//! Describes the decisions whose records hold the whole order: an order with pools or keys or on a
//! waiting list is placed, a waiting order is served, or an order is exchanged.

use smallvec::SmallVec;

use super::decisions::StoredRecord;
use super::order_event::{EventItem, OrderEvent, OrderEventKind, pools_of};
use crate::details::OrderDetails;
use crate::ids::PromotionId;
use crate::order::{
    CartRole, GrantedItem, GrantedItems, Order, OrderExtras, OrderState, SubOrderLink, items_of,
};
use crate::pool::{units_in, without_pools};
use crate::record::{FlowRecord, OrderReplaced};

/// The event of a decision whose records are [`FlowRecord::Placed`].
pub(super) fn placed(all: &[&StoredRecord], details: Option<&OrderDetails>) -> Option<OrderEvent> {
    let records = all.iter().filter_map(|stored| match &stored.record {
        FlowRecord::Placed(placed) => Some(&**placed),
        _ => None,
    });
    let first = records
        .clone()
        .find(|placed| is_first(placed.grant.cart.as_deref()))?;
    let grant = &first.grant;
    let lines: GrantedItems = match grant.cart.as_deref().map(|cart| &cart.role) {
        Some(CartRole::First { items, .. }) => items.clone(),
        _ => (grant.items.iter())
            .map(|item| GrantedItem {
                promotion_id: item.promotion_id.clone(),
                quantity: item.quantity,
                remaining: 0,
            })
            .collect(),
    };
    let requested = without_pools(&lines, &lines, &first.pools);
    let item = |(position, item): (usize, GrantedItem)| {
        let price = details.and_then(|details| *details.prices.get(position)?);
        EventItem::of(item.promotion_id, item.quantity, price)
    };
    let items: SmallVec<_> = requested.into_iter().enumerate().map(item).collect();
    let (ip, channel) = (grant.ip, grant.channel);
    let kind = match first.ticket {
        Some(ticket) => OrderEventKind::Waiting {
            ip,
            channel,
            ticket,
        },
        None => OrderEventKind::Granted {
            ip: Some(ip),
            channel: Some(channel),
            pay_by: grant.at.plus_ms(u64::from(grant.pay_within_ms)),
        },
    };
    let extras = OrderExtras {
        keys: records.flat_map(|placed| placed.keys.clone()).collect(),
        ..first.extras()
    };
    Some(OrderEvent {
        order_id: grant.order_id.clone(),
        pin: Some(grant.pin.clone()),
        pools: pools_of(&items, Some(&extras)),
        extras: extras.boxed(),
        items,
        kind,
        at: grant.at,
    })
}

/// The event of a decision whose records are [`FlowRecord::OrderReplaced`].
pub(super) fn replaced(
    all: &[&StoredRecord],
    details: Option<&OrderDetails>,
) -> Option<OrderEvent> {
    let records = all.iter().filter_map(|stored| match &stored.record {
        FlowRecord::OrderReplaced(replaced) => Some(&**replaced),
        _ => None,
    });
    let first = records
        .clone()
        .find(|replaced| is_first(replaced.after.cart.as_deref()))?;
    let (before, after) = (
        first.before.clone()?.as_requested(),
        first.after.clone().as_requested(),
    );
    // Each shard knows the prices of its own lines.
    let price = |id: &PromotionId| {
        let orders = records.clone().map(|replaced| &replaced.after);
        let mut prices = orders.flat_map(|order| order.all_items().iter().zip(&order.prices));
        prices.find_map(|(line, price)| price.filter(|_| line.promotion_id == *id))
    };
    let (had, has) = (items_of(before.all_items()), items_of(after.all_items()));
    let is_returned = !after.state.live();
    let item = |line: &GrantedItem| {
        let id = &line.promotion_id;
        let (had, has) = (units_in(&had, id), units_in(&has, id));
        (had > 0 || has > 0).then(|| EventItem {
            released: had.saturating_sub(has),
            taken: has.saturating_sub(had),
            ..EventItem::of(id.clone(), if is_returned { had } else { has }, price(id))
        })
    };
    let items: SmallVec<_> = first.after.all_items().iter().filter_map(item).collect();
    let extras = OrderExtras {
        keys: records.flat_map(OrderReplaced::new_keys).cloned().collect(),
        additions: first.after.extras().additions.clone(),
        ..after.extras().clone()
    };
    Some(OrderEvent {
        kind: kind_of(first, &items, details)?,
        pin: after.buyer.map(|buyer| buyer.pin),
        order_id: after.order_id,
        pools: pools_of(&items, Some(&extras)),
        extras: extras.boxed(),
        items,
        at: first.at,
    })
}

fn kind_of(
    replaced: &OrderReplaced,
    items: &[EventItem],
    details: Option<&OrderDetails>,
) -> Option<OrderEventKind> {
    let (before, after) = (replaced.before.as_ref()?, &replaced.after);
    let pin_of = |order: &Order| order.buyer.as_ref().map(|buyer| buyer.pin.clone());
    let paid = matches!(before.state, OrderState::Confirmed { .. });
    let release = details.and_then(OrderDetails::release);
    Some(if replaced.is_grant() {
        OrderEventKind::Granted {
            ip: after.buyer.as_ref().map(|buyer| buyer.ip),
            channel: after.buyer.as_ref().map(|buyer| buyer.channel),
            pay_by: after.pay_by,
        }
    } else if let OrderState::Returned { reason, .. } = after.state {
        // An order whose units are all restocked is returned by a record of its own.
        let restocked = false;
        OrderEventKind::Returned {
            release: super::Release { reason, restocked },
            paid,
            before_grab: false,
        }
    } else {
        OrderEventKind::Changed {
            release: release.filter(|_| items.iter().any(|item| item.released > 0)),
            paid,
            pay_by: (after.pay_by != before.pay_by).then_some(after.pay_by),
            previous_pin: pin_of(before).filter(|_| pin_of(before) != pin_of(after)),
        }
    })
}

fn is_first(cart: Option<&SubOrderLink>) -> bool {
    cart.is_none_or(|cart| matches!(cart.role, CartRole::First { .. }))
}
