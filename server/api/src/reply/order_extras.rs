//! JSON views of an order's lines, pools and keys. The change feed and its snapshot include them,
//! so that a consumer can restore the order.
//!
//! Invariant: a key is shown only as its salted hash.

use hex::Hex;
use qiang_engine::PromotionId;
use qiang_engine::keys::OrderKey;
use qiang_engine::money::Cents;
use qiang_engine::order::pool::PoolLink;
use qiang_engine::order::{Order, OrderExtras, OrderLine};
use qiang_engine::waiting_list::Ticket;
use serde::{Deserialize, Serialize};

use super::Text;
use super::order_view::AdditionJson;

/// The units that an order's items take from one pool.
#[derive(Debug, Serialize, Deserialize)]
pub struct PoolItemJson<'a> {
    pub promotion_id: Text<'a>,
    /// The items that take units from the pool.
    pub members: Vec<Text<'a>>,
    pub quantity: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub released: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub taken: Option<u32>,
}

impl<'a> PoolItemJson<'a> {
    pub(super) fn new(pool: &'a PromotionId, quantity: Option<u32>, links: &'a [PoolLink]) -> Self {
        let pool_links = links.iter().filter(|link| link.pool == *pool);
        PoolItemJson {
            promotion_id: pool.as_str().into(),
            members: pool_links.map(|link| link.member.as_str().into()).collect(),
            quantity,
            released: None,
            taken: None,
        }
    }
}

/// Everything that is stored about one line of an order.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LineJson<'a> {
    pub promotion_id: Text<'a>,
    pub quantity: u32,
    /// The quantity of the original grant. Only the order's first shard stores it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub granted_quantity: Option<u32>,
    pub remaining: u64,
    pub price_cents: Option<u64>,
    pub currency: Option<Text<'a>>,
    /// Set only for an item that has a price.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refunded_cents: Option<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub added: Vec<AdditionJson<'a>>,
    /// Overrides the default rule for `unpaid_per_pin`: a line counts if it still has units when
    /// its order expires. `true` means that the line counts anyway, for example after a cancel.
    /// `false` means that it never counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub counts_as_unpaid: Option<bool>,
    /// How many earlier holds of the order count towards `unpaid_per_pin`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub earlier_unpaid: Option<u32>,
}

impl<'a> LineJson<'a> {
    pub(super) fn new(line: &OrderLine, extras: &'a OrderExtras) -> Self {
        let id = &line.promotion_id;
        let added = extras.additions.iter().filter(|added| added.promotion_id == *id);

        LineJson {
            promotion_id: id.to_string().into(),
            quantity: line.quantity,
            granted_quantity: Some(line.granted_quantity),
            remaining: line.remaining,
            price_cents: line.price.map(|price| price.cents),
            currency: line.price.map(|price| price.currency().to_owned().into()),
            refunded_cents: None,
            added: added.map(AdditionJson::from).collect(),
            counts_as_unpaid: if extras.is_offer() {
                Some(false)
            } else {
                extras.abandoned.contains(id).then_some(true)
            },
            earlier_unpaid: extras.earlier_unpaid_of(id),
        }
    }

    /// Builds the view of an item that the buyer ordered, as opposed to a pool's line.
    pub(super) fn of_item(item: &'a OrderLine, order: &'a Order) -> Self {
        LineJson {
            added: order.additions_to(item).map(AdditionJson::from).collect(),
            refunded_cents: order.refunded_for(item).map(Cents::shown),
            counts_as_unpaid: None,
            ..Self::new(item, order.extras())
        }
    }
}

/// A buyer's key that counts towards a promotion's limit. The fields must stay in alphabetical
/// order, because the SQL sink finds this object in a stored flow by a text search.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct KeyHashJson<'a> {
    pub hash: Hex<[u8; 16]>,
    pub name: Text<'a>,
    pub promotion_id: Text<'a>,
}

impl<'a> From<&'a OrderKey> for KeyHashJson<'a> {
    fn from(key: &'a OrderKey) -> Self {
        KeyHashJson {
            promotion_id: key.promotion_id.as_str().into(),
            name: key.name.as_str().into(),
            hash: Hex(key.hash),
        }
    }
}

/// A ticket as 16 hexadecimal digits, because JSON parsers would round the number.
pub(super) fn ticket_json(ticket: Ticket) -> Hex<[u8; 8]> {
    Hex(ticket.0.to_be_bytes())
}
