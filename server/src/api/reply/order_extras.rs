//! What the change feed and its snapshot show of an order's pools and keys, so that a consumer can
//! restore the order.
//!
//! Invariant: a key is shown only as its salted hash.

use qiang_engine::PromotionId;
use qiang_engine::keys::OrderKey;
use qiang_engine::pool::PoolLink;
use qiang_engine::waiting_list::Ticket;
use serde::Serialize;

use super::hex::HexBytes;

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

/// A key under which an order counts towards a promotion's limit.
#[derive(Debug, Serialize)]
pub(super) struct KeyHashJson<'a> {
    promotion_id: &'a PromotionId,
    name: &'a str,
    hash: HexBytes<16>,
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
