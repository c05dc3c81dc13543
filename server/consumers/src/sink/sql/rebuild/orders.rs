//! Converts the rows of an order to the engine's order.

use qiang_engine::erasure::ERASED_IP;
use qiang_engine::money::Refund;
use qiang_engine::order::{Buyer, Order, OrderLine, OrderLines, OrderState, ReturnReason};
use qiang_engine::waiting_list::Ticket;
use qiang_engine::{Pin, Replica};

use super::extras::{extras_of, unit_price};
use super::{invalid, unix_ms};
use crate::program::Failure;
use crate::sink::sql::rows::return_reason;
use crate::sink::sql::snapshot::OrderRows;
use crate::sink::sql::tables::OrderRow;

/// Puts an order into its shards. The counters of its promotions must already include it.
pub(super) fn restore(state: &mut Replica, rows: &OrderRows) -> Result<(), Failure> {
    let row = &rows.order;
    let id = &row.order_id;
    let lines = lines_of(rows)?;
    let extras = extras_of(rows, &lines, state)?.boxed();

    let order_id = id.parse().map_err(|error| invalid(id, error))?;
    let granted_at = unix_ms(id, "granted_at", row.began_at())?;
    let mut order = Order::new(order_id, state_of(row)?, granted_at, lines, extras);
    order.refund = refund_of(rows)?.boxed();

    if row.cancelled_in_advance_of.is_none() {
        let buyer =
            buyer_of(row).ok_or_else(|| invalid(id, "its pin, ip or channel is invalid"))?;
        // A null `granted_pin` means either an erasure or a row written by an earlier version. If
        // the IP address is null too, it was an erasure.
        order.granted_pin = row
            .granted_pin
            .as_deref()
            .and_then(|pin| pin.parse().ok())
            .or_else(|| row.ip.is_none().then(Pin::erased))
            .filter(|pin| *pin != buyer.pin);
        order.buyer = Some(buyer);

        if row.granted_at.is_some() {
            order.pay_by = unix_ms(id, "pay_by", row.pay_by.as_deref())?;
        }
    }

    state.insert_order(order).map_err(|error| invalid(id, error))
}

fn lines_of(OrderRows { order: row, lines }: &OrderRows) -> Result<OrderLines, Failure> {
    let id = &row.order_id;
    let units = |units| u32::try_from(units).map_err(|_| invalid(id, "a quantity is out of range"));
    let empty_line = |promotion_id: &str| {
        Ok::<_, Failure>(OrderLine {
            promotion_id: promotion_id.parse().map_err(|error| invalid(id, error))?,
            quantity: 0,
            granted_quantity: 0,
            remaining: 0,
            price: None,
        })
    };

    if let Some(promotion_id) = &row.cancelled_in_advance_of {
        return Ok([empty_line(promotion_id)?].into());
    }
    if lines.is_empty() {
        return Err(invalid(id, "it has no lines"));
    }

    let mut order_lines = OrderLines::new();
    for line in lines {
        let remaining = line.remaining_after.and_then(|units| units.try_into().ok());
        order_lines.push(OrderLine {
            quantity: units(line.quantity)?,
            granted_quantity: units(line.granted_quantity.unwrap_or(line.quantity))?,
            remaining: remaining.unwrap_or_default(),
            price: unit_price(line.unit_price_cents, line.unit_currency.clone()),
            ..empty_line(&line.promotion_id)?
        });
    }
    Ok(order_lines)
}

fn refund_of(OrderRows { order: row, lines }: &OrderRows) -> Result<Refund, Failure> {
    let id = &row.order_id;
    let mut refund = Refund::default();
    if row.state == "returned" && row.confirmed_at.is_some() {
        refund.confirmed_at = Some(unix_ms(id, "confirmed_at", row.confirmed_at.as_deref())?);
    }

    for line in lines {
        let amounts = line.refunded_amounts();
        refund.extend(amounts.ok_or_else(|| invalid(id, "its refunds are invalid"))?);
    }
    Ok(refund)
}

fn buyer_of(row: &OrderRow) -> Option<Buyer> {
    Some(Buyer {
        pin: row.pin.as_deref().map_or(Ok(Pin::erased()), str::parse).ok()?,
        ip: row.ip.as_deref().map_or(Ok(ERASED_IP), str::parse).ok()?,
        channel: row.channel.as_deref()?.parse().ok()?,
    })
}

fn state_of(row: &OrderRow) -> Result<OrderState, Failure> {
    let id = &row.order_id;
    Ok(match row.state.as_str() {
        "held" => OrderState::Held,
        "waiting" => OrderState::Waiting {
            ticket: Ticket(row.list_ticket.ok_or_else(|| invalid(id, "it has no list_ticket"))?),
        },
        "confirmed" => OrderState::Confirmed {
            at: unix_ms(id, "confirmed_at", row.confirmed_at.as_deref().or(row.began_at()))?,
        },
        "returned" => OrderState::Returned {
            at: unix_ms(id, "returned_at", row.returned_at.as_deref())?,
            reason: return_reason(row.reason.as_deref()).unwrap_or(ReturnReason::User),
        },
        other => return Err(invalid(id, format_args!("{other:?} is not a state"))),
    })
}
