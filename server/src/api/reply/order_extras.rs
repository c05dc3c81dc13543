//! What the change feed and its snapshot show of an order's lines, pools and keys, so that a
//! consumer can restore the order.
//!
//! Invariant: a key is shown only as its salted hash.

use qiang_engine::PromotionId;
use qiang_engine::keys::OrderKey;
use qiang_engine::order::{CartRole, GrantedItem, Order, UnitPrice};
use qiang_engine::pool::PoolLink;
use qiang_engine::waiting_list::Ticket;
use serde::Serialize;

use super::order_view::AdditionJson;
use crate::hex::HexBytes;

/// The units that an order's items take from one pool.
#[derive(Debug, Serialize)]
pub(super) struct PoolItemJson<'a> {
    promotion_id: &'a PromotionId,
    /// The items that take units from the pool.
    members: Vec<&'a PromotionId>,
    quantity: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) released: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) taken: Option<u32>,
}

impl<'a> PoolItemJson<'a> {
    pub(super) fn new(pool: &'a PromotionId, quantity: Option<u32>, links: &'a [PoolLink]) -> Self {
        let own = links.iter().filter(|link| link.pool == *pool);
        PoolItemJson {
            promotion_id: pool,
            members: own.map(|link| &link.member).collect(),
            quantity,
            released: None,
            taken: None,
        }
    }
}

/// Everything that is stored about one line of an order.
#[derive(Debug, Serialize)]
pub(super) struct LineJson<'a> {
    pub(super) promotion_id: &'a PromotionId,
    quantity: u32,
    /// Only the order's first shard knows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    granted_quantity: Option<u32>,
    remaining: u64,
    price_cents: Option<u64>,
    currency: Option<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    added: Vec<AdditionJson<'a>>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    counts_as_unpaid: bool,
}

impl<'a> LineJson<'a> {
    /// All lines that a sub-order lists. Those of other shards have no price.
    pub(super) fn list(order: &'a Order) -> Vec<Self> {
        let (extras, role) = (order.extras(), order.cart.as_deref().map(|cart| &cart.role));
        let is_first = !matches!(role, Some(CartRole::Other { .. }));
        let granted = order.as_granted.as_deref();
        let granted = granted.map_or(order.all_items(), |granted| &granted.items);
        let json = |(position, item): (usize, &'a GrantedItem)| {
            let id = &item.promotion_id;
            let price = order.prices.get(position).and_then(Option::as_ref);
            let granted = granted.iter().find(|other| other.promotion_id == *id);
            LineJson {
                promotion_id: id,
                quantity: item.quantity,
                granted_quantity: is_first.then(|| granted.map_or(0, |item| item.quantity)),
                remaining: item.remaining,
                price_cents: price.map(|price| price.cents),
                currency: price.map(UnitPrice::currency),
                added: AdditionJson::list(&extras.additions, id),
                counts_as_unpaid: extras.abandoned.contains(id),
            }
        };
        order.all_items().iter().enumerate().map(json).collect()
    }
}

/// A key under which an order counts towards a promotion's limit. The fields are in alphabetical
/// order, because the SQL sink finds them in a stored flow by their text.
#[derive(Debug, Serialize)]
pub(super) struct KeyHashJson<'a> {
    hash: HexBytes<16>,
    name: &'a str,
    promotion_id: &'a PromotionId,
}

impl<'a> From<&'a OrderKey> for KeyHashJson<'a> {
    fn from(key: &'a OrderKey) -> Self {
        KeyHashJson {
            promotion_id: &key.promotion_id,
            name: &key.name,
            hash: HexBytes(key.hash),
        }
    }
}

/// A ticket as 16 hexadecimal digits, because JSON parsers would round the number.
pub(super) fn ticket_json(ticket: Ticket) -> HexBytes<8> {
    HexBytes(ticket.0.to_be_bytes())
}
