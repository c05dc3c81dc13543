//! The flow of an exchange, of a change of a waiting order, or of stating an order's items.
//!
//! Invariant: the flow contains enough data to restore the order. A key is shown only as its salted
//! hash.

use hex::Hex;
use qiang_engine::order::{Checkout, OrderLine, OrderState};
use qiang_engine::record::OrderReplaced;
use qiang_engine::{OrderId, Pin};
use serde::Serialize;

use super::flow_lines::FlowItemJson;
use super::order_extras::{KeyHashJson, LineJson, ticket_json};
use super::time::Time;

/// A flow of the type `order_exchanged`.
#[derive(Debug, Serialize)]
pub(super) struct ExchangedJson<'a> {
    order_id: &'a OrderId,
    /// The order's state before: held, confirmed, waiting or returned.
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
    ticket: Option<Hex<[u8; 8]>>,
    /// The lines on this shard afterwards.
    lines: Vec<LineJson<'a>>,
    /// The order's lines on all shards. Only the first shard of a multi-shard order lists them. The
    /// lines of the other shards have no prices here.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    order_lines: Vec<LineJson<'a>>,
    /// The keys that were added or got another value.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    key_hashes: Vec<KeyHashJson<'a>>,
    #[serde(flatten)]
    checkout: Option<Checkout>,
}

impl<'a> ExchangedJson<'a> {
    pub(super) fn new(replaced: &'a OrderReplaced) -> Self {
        let order = &replaced.after;
        let moved = |units: fn(u32, u32) -> u32| {
            replaced
                .units()
                .map(|(promotion_id, before, after)| FlowItemJson {
                    promotion_id: promotion_id.as_str().into(),
                    quantity: units(before, after),
                })
                .filter(|item| item.quantity > 0)
                .collect()
        };

        let all_lines = order.lines();
        let json = |line| {
            let mut json = LineJson::new(line, order.extras());
            if !order.is_first() {
                json.granted_quantity = None;
            }
            json
        };
        let is_on_this_shard = |line: &&OrderLine| {
            order.items.iter().any(|item| item.promotion_id == line.promotion_id)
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
            lines: all_lines.iter().filter(is_on_this_shard).map(json).collect(),
            order_lines: if lists_others {
                all_lines.iter().map(json).collect()
            } else {
                Vec::new()
            },
            key_hashes: replaced.new_keys().map(KeyHashJson::from).collect(),
            checkout: order.extras().checkout,
        }
    }
}
