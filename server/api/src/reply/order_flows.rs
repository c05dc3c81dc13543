//! The flows of orders that use waiting lists, pools, keys or exchanges.
//!
//! Invariant: these flows contain enough data to restore the order. A key is shown only as its
//! salted hash.

use qiang_engine::order::{OrderExtras, OrderLine, OrderState};
use qiang_engine::record::{GrantRecord, OrderReplaced, PlacedOrder};
use qiang_engine::{OrderId, Pin, UnixMs};
use serde::Serialize;

use super::flow_lines::{FlowItemJson, GrantedJson, granted_json};
use super::order_extras::{KeyHashJson, LineJson, ticket_json};
use super::time::Time;
use crate::hex::HexBytes;

/// A flow of the type `granted` or `waiting`.
#[derive(Debug, Serialize)]
pub(super) struct PlacedJson<'a> {
    #[serde(flatten)]
    grant: GrantedJson<'a>,
    #[serde(flatten)]
    entry: Option<ListEntryJson>,
    /// The quantity that the grab originally requested. Set only if the order was reduced while it
    /// waited, and only on the order's first shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    requested_quantity: Option<u32>,
    /// `false` if the order never counts as unpaid, and absent otherwise. This applies to an offer:
    /// an order that a waiting list has served with the list's own payment timeout.
    #[serde(skip_serializing_if = "Option::is_none")]
    counts_as_unpaid: Option<bool>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    key_hashes: Vec<KeyHashJson<'a>>,
}

/// How an order joined its waiting list.
#[derive(Debug, Serialize)]
struct ListEntryJson {
    draw_entry: bool,
    ticket: HexBytes<8>,
    joined_at: Time,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    shrunk: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    served_quantity: Option<u32>,
}

impl ListEntryJson {
    fn of(state: OrderState, extras: &OrderExtras, joined_at: UnixMs) -> Option<Self> {
        let OrderState::Waiting { ticket } = state else {
            return None;
        };
        Some(ListEntryJson {
            draw_entry: extras.listing?.in_draw,
            ticket: ticket_json(ticket),
            joined_at: Time(joined_at),
            shrunk: extras.listing?.is_shrunk,
            served_quantity: extras.served_units(),
        })
    }
}

impl<'a> PlacedJson<'a> {
    pub(super) fn new(placed: &'a PlacedOrder) -> Self {
        PlacedJson {
            grant: granted_json(&placed.grant),
            entry: ListEntryJson::of(placed.state(), &placed.extras(), placed.grant.at),
            requested_quantity: None,
            counts_as_unpaid: None,
            key_hashes: placed.keys.iter().map(KeyHashJson::from).collect(),
        }
    }

    pub(super) fn served(grant: &'a GrantRecord, replaced: &'a OrderReplaced) -> Self {
        let (before, extras) = (replaced.before.as_ref(), replaced.after.extras());
        let requested = replaced.after.as_granted.as_ref();
        PlacedJson {
            grant: granted_json(grant),
            entry: before
                .and_then(|order| ListEntryJson::of(order.state, extras, order.granted_at)),
            requested_quantity: requested.map(|requested| requested.items[0].quantity),
            counts_as_unpaid: extras.is_offer().then_some(false),
            key_hashes: extras.keys.iter().map(KeyHashJson::from).collect(),
        }
    }
}

/// A flow of the type `order_exchanged`.
#[derive(Debug, Serialize)]
pub(super) struct ExchangedJson<'a> {
    order_id: &'a OrderId,
    /// The order's state before: held, confirmed or waiting.
    from: &'static str,
    /// The order's state afterwards.
    state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    /// The units returned to stock.
    items: Vec<FlowItemJson<'a>>,
    /// The units taken from stock.
    taken: Vec<FlowItemJson<'a>>,
    pin: Option<&'a Pin>,
    granted_at: Time,
    /// The payment deadline. A waiting order has none, and has a `ticket` instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pay_by: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ticket: Option<HexBytes<8>>,
    /// The lines on this shard afterwards.
    lines: Vec<LineJson<'a>>,
    /// The order's lines on all shards. Only the first shard of a multi-shard order lists them. The
    /// lines of the other shards have no prices here.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    order_lines: Vec<LineJson<'a>>,
    /// The keys that the exchange added.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    key_hashes: Vec<KeyHashJson<'a>>,
}

impl<'a> ExchangedJson<'a> {
    pub(super) fn new(replaced: &'a OrderReplaced) -> Self {
        let order = &replaced.after;
        let moved = |units: fn(u32, u32) -> u32| {
            let items = replaced
                .units()
                .map(|(promotion_id, before, after)| FlowItemJson {
                    promotion_id: promotion_id.as_str().into(),
                    quantity: units(before, after),
                });
            items.filter(|item| item.quantity > 0).collect()
        };
        let all_lines = order.lines();
        let json = |line| {
            let mut json = LineJson::new(line, order.extras());
            json.granted_quantity.take_if(|_| !order.is_first());
            json
        };
        let is_here = |line: &&OrderLine| {
            let mut own = order.items.iter();
            own.any(|own| own.promotion_id == line.promotion_id)
        };
        let lists_others = order.items.len() < all_lines.len();
        ExchangedJson {
            order_id: &order.order_id,
            from: replaced.before.as_ref().unwrap_or(order).state.as_str(),
            state: order.state.as_str(),
            reason: match order.state {
                OrderState::Returned { reason, .. } => Some(reason.as_str()),
                _ => None,
            },
            items: moved(u32::saturating_sub),
            taken: moved(|before, after| after.saturating_sub(before)),
            pin: order.buyer.as_ref().map(|buyer| &buyer.pin),
            granted_at: Time(order.granted_at),
            pay_by: order.was_granted().then_some(Time(order.pay_by)),
            ticket: match order.state {
                OrderState::Waiting { ticket } => Some(ticket_json(ticket)),
                _ => None,
            },
            lines: all_lines.iter().filter(is_here).map(json).collect(),
            order_lines: all_lines
                .iter()
                .filter(|_| lists_others)
                .map(json)
                .collect(),
            key_hashes: replaced.new_keys().map(KeyHashJson::from).collect(),
        }
    }
}
