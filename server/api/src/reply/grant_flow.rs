//! The flow of a grant, or of an order that joins a waiting list.
//!
//! Invariant: the flow contains enough data to restore the order. A key is shown only as its salted
//! hash.

use std::net::IpAddr;

use hex::Hex;
use qiang_engine::erasure::known_ip;
use qiang_engine::order::{CartRole, Checkout, Item, OrderState, SubOrderLink};
use qiang_engine::record::{Grant, GrantKind};
use qiang_engine::{OrderId, Pin, PromotionId, UnixMs};
use serde::Serialize;

use super::flow_lines::{FlowItemJson, items_json};
use super::order_extras::{KeyHashJson, ticket_json};
use super::time::Time;

/// A flow of the type `granted` or `waiting`.
#[derive(Debug, Serialize)]
pub(super) struct GrantJson<'a> {
    order_id: &'a OrderId,
    pin: &'a Pin,
    ip: Option<IpAddr>,
    channel: &'a str,
    items: &'a [Item],
    pay_within_ms: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    cart: Option<CartJson<'a>>,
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
    #[serde(flatten)]
    checkout: Option<Checkout>,
    /// Whether the order had expired or was emptied.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    again: bool,
}

/// How an order joined its waiting list.
#[derive(Debug, Serialize)]
struct ListEntryJson {
    draw_entry: bool,
    ticket: Hex<[u8; 8]>,
    joined_at: Time,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    shrunk: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    served_quantity: Option<u32>,
}

/// One shard's part (sub-order) of an order that spans several shards. The shard of the order's
/// first promotion is its first (`home`) shard. In logs of older versions, a sub-order stayed
/// tentative until the first shard committed the order with a `sealed` flow.
#[derive(Debug, Serialize)]
struct CartJson<'a> {
    try_id: Hex<[u8; 8]>,
    tentative_until: Time,
    role: &'static str,
    /// On the first (`home`) shard: all items of the order.
    #[serde(skip_serializing_if = "Option::is_none")]
    order_items: Option<Vec<FlowItemJson<'a>>>,
    /// On another (`guest`) shard: the order's first promotion, which determines the first shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    home_promotion_id: Option<&'a PromotionId>,
}

impl<'a> GrantJson<'a> {
    pub(super) fn new(grant: &'a Grant<'_>) -> Self {
        let requested = match grant.kind {
            GrantKind::Served(replaced) => replaced.after.as_granted.as_deref(),
            GrantKind::Immediate
            | GrantKind::Tentative
            | GrantKind::Again
            | GrantKind::Waiting(_) => None,
        };
        let is_offer = grant.listing().is_some_and(|listing| listing.is_offer);

        GrantJson {
            order_id: grant.order_id,
            pin: grant.pin,
            ip: known_ip(grant.ip),
            channel: grant.channel.as_str(),
            items: &grant.lines,
            pay_within_ms: grant.pay_within_ms,
            cart: grant.cart.map(|link| cart_json(link, grant.at)),
            entry: ListEntryJson::of(grant),
            requested_quantity: requested.map(|requested| requested.items[0].quantity),
            counts_as_unpaid: is_offer.then_some(false),
            key_hashes: grant.keys.iter().map(KeyHashJson::from).collect(),
            checkout: grant.checkout,
            again: grant.kind == GrantKind::Again,
        }
    }
}

impl ListEntryJson {
    fn of(grant: &Grant<'_>) -> Option<Self> {
        let (ticket, joined_at) = match grant.kind {
            GrantKind::Immediate | GrantKind::Tentative | GrantKind::Again => return None,
            GrantKind::Waiting(ticket) => (ticket, grant.at),
            GrantKind::Served(replaced) => {
                let entry = replaced.before.as_ref()?;
                let OrderState::Waiting { ticket } = entry.state else {
                    return None;
                };
                (ticket, entry.granted_at)
            }
        };
        let listing = grant.listing()?;

        Some(ListEntryJson {
            draw_entry: listing.in_draw,
            ticket: ticket_json(ticket),
            joined_at: Time(joined_at),
            shrunk: listing.is_shrunk,
            served_quantity: listing.served_units,
        })
    }
}

fn cart_json(part: &SubOrderLink, granted_at: UnixMs) -> CartJson<'_> {
    let (role, order_items, home_promotion_id) = match &part.role {
        CartRole::First { items } => ("home", Some(items_json(items)), None),
        CartRole::Other { first_promotion } => ("guest", None, Some(first_promotion)),
    };
    let legacy = part.legacy_fields(granted_at);

    CartJson {
        try_id: Hex(legacy.try_id.0.to_be_bytes()),
        tentative_until: Time(legacy.tentative_until),
        role,
        order_items,
        home_promotion_id,
    }
}
