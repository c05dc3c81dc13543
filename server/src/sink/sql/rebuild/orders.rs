//! Converts the rows of an order to the engine's order, with one sub-order on each of its shards.

use std::collections::BTreeSet;

use qiang_engine::erasure::ERASED_IP;
use qiang_engine::order::{
    ATOMIC_TRY, AsGranted, Buyer, CartRole, GrantedItem, GrantedItems, Order, OrderState, Prices,
    ReturnReason, SubOrderLink, Told,
};
use qiang_engine::routing::shard_of;
use qiang_engine::waiting_list::Ticket;
use qiang_engine::{FlowRecord, Pin, Replica, ShardId};

use super::extras::{extras_of, extras_on, unit_price};
use super::{invalid, unix_ms};
use crate::program::Failure;
use crate::sink::sql::rows::{OrderRow, return_reason};
use crate::sink::sql::snapshot::OrderRows;

/// Puts an order into its shards. The counters of its promotions must already include it.
pub(super) fn restore(state: &mut Replica, rows: &OrderRows) -> Result<(), Failure> {
    let mut whole = whole_order(rows)?;
    whole.extras = extras_of(rows, &whole, state)?.boxed();
    let shards: BTreeSet<ShardId> = whole.items.iter().map(shard_of_item).collect();
    for shard in &shards {
        let part = if shards.len() == 1 {
            whole.clone()
        } else {
            part_on(*shard, &whole)
        };
        // Reverting a purge inserts the orders as a snapshot does, without moving any unit.
        let purge = FlowRecord::Forgotten {
            orders: vec![part],
            tries: Vec::new(),
            at: whole.granted_at,
        };
        let restored = state.shard_mut(shard.shard_index()).revert(&purge);
        restored.map_err(|error| invalid(&rows.order.order_id, error))?;
    }
    Ok(())
}

fn shard_of_item(item: &GrantedItem) -> ShardId {
    shard_of(&item.promotion_id)
}

/// One shard's sub-order of an order that spans several shards.
fn part_on(shard: ShardId, whole: &Order) -> Order {
    let mut part = whole.clone();
    part.items.retain(|item| shard_of_item(item) == shard);
    let first = &whole.items[0];
    part.extras = extras_on(shard, whole.extras(), shard_of_item(first) == shard).boxed();
    let role = if shard_of_item(first) == shard {
        CartRole::First {
            items: whole.items.clone(),
            told: Told::Nothing,
        }
    } else {
        let priced = whole.items.iter().zip(&whole.prices);
        let own = priced.filter(|(item, _)| shard_of_item(item) == shard);
        part.prices = own.map(|(_, price)| *price).collect();
        part.as_granted = None;
        CartRole::Other {
            first_promotion: first.promotion_id.clone(),
        }
    };
    part.cart = Some(Box::new(SubOrderLink {
        try_id: ATOMIC_TRY,
        tentative_until: whole.granted_at,
        role,
    }));
    part
}

/// The order as if all its items were on one shard.
fn whole_order(OrderRows { order: row, lines }: &OrderRows) -> Result<Order, Failure> {
    let id = &row.order_id;
    let granted_at = unix_ms(id, "granted_at", row.began_at())?;
    let mut order = Order {
        order_id: id.parse().map_err(|error| invalid(id, error))?,
        buyer: None,
        items: GrantedItems::new(),
        granted_at,
        pay_by: granted_at,
        state: state_of(row)?,
        cart: None,
        as_granted: None,
        prices: Prices::new(),
        extras: None,
    };
    if let Some(promotion_id) = &row.cancelled_in_advance_of {
        order.items.push(item(id, promotion_id, 0, None)?);
        return Ok(order);
    }
    let buyer = buyer_of(row).ok_or_else(|| invalid(id, "its pin, ip or channel is invalid"))?;
    let granted_pin = row.granted_pin.as_deref().and_then(|pin| pin.parse().ok());
    // Rows of an earlier version have no `granted_pin` either, but they have an address.
    let granted_pin = granted_pin.or_else(|| row.ip.is_none().then(Pin::erased));
    let mut granted = AsGranted {
        pin: granted_pin.unwrap_or_else(|| buyer.pin.clone()),
        items: GrantedItems::new(),
    };
    for line in lines {
        let of = |quantity| item(id, &line.promotion_id, quantity, line.remaining_after);
        order.items.push(of(line.quantity)?);
        granted
            .items
            .push(of(line.granted_quantity.unwrap_or(line.quantity))?);
        order.prices.push(unit_price(
            line.unit_price_cents,
            line.unit_currency.clone(),
        ));
    }
    // Lines that an exchange added were not part of the grant.
    granted.items.retain(|item| item.quantity > 0);
    let is_changed = granted.pin != buyer.pin || granted.items != order.items;
    order.as_granted = is_changed.then(|| Box::new(granted));
    if row.granted_at.is_some() {
        order.pay_by = unix_ms(id, "pay_by", row.pay_by.as_deref())?;
    }
    order.buyer = Some(buyer);
    Ok(order)
}

fn item(
    order_id: &str,
    promotion_id: &str,
    quantity: i64,
    remaining: Option<i64>,
) -> Result<GrantedItem, Failure> {
    let quantity = u32::try_from(quantity);
    Ok(GrantedItem {
        promotion_id: promotion_id
            .parse()
            .map_err(|error| invalid(order_id, error))?,
        quantity: quantity.map_err(|_| invalid(order_id, "a quantity is out of range"))?,
        remaining: remaining
            .and_then(|units| units.try_into().ok())
            .unwrap_or_default(),
    })
}

fn buyer_of(row: &OrderRow) -> Option<Buyer> {
    Some(Buyer {
        pin: row
            .pin
            .as_deref()
            .map_or(Ok(Pin::erased()), str::parse)
            .ok()?,
        ip: row.ip.as_deref().map_or(Ok(ERASED_IP), str::parse).ok()?,
        channel: row.channel.as_deref()?.parse().ok()?,
    })
}

fn state_of(row: &OrderRow) -> Result<OrderState, Failure> {
    let id = &row.order_id;
    Ok(match row.state.as_str() {
        "held" => OrderState::Held,
        "waiting" => OrderState::Waiting {
            ticket: Ticket(
                row.list_ticket
                    .ok_or_else(|| invalid(id, "it has no list_ticket"))?,
            ),
        },
        "confirmed" => OrderState::Confirmed {
            at: unix_ms(
                id,
                "confirmed_at",
                row.confirmed_at.as_deref().or(row.began_at()),
            )?,
        },
        "returned" => OrderState::Returned {
            at: unix_ms(id, "returned_at", row.returned_at.as_deref())?,
            reason: return_reason(row.reason.as_deref()).unwrap_or(ReturnReason::User),
        },
        other => return Err(invalid(id, format_args!("{other:?} is not a state"))),
    })
}
