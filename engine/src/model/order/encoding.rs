//! The encodings of a stored sub-order, of its extras, and of an order in a response to another
//! node.
//!
//! Invariant: an order is written with the oldest variant that can hold it.

use std::borrow::Cow;

use serde::{Deserialize, Serialize, Serializer};

use super::legacy::EncodedLink;
use super::pool::PoolLink;
use super::{
    Addition, AsGranted, Buyer, Checkout, EarlierUnpaid, GrantedItems, Order, OrderExtras,
    OrderState, Prices, SubOrder,
};
use crate::ids::{OrderId, Pin, PromotionId, UnixMs};
use crate::model::keys::OrderKey;
use crate::model::money::Refund;
use crate::model::waiting_list::Listing;

#[derive(Serialize, Deserialize)]
pub(crate) struct EncodedOrder {
    order_id: OrderId,
    buyer: Option<Buyer>,
    items: GrantedItems,
    granted_at: UnixMs,
    pay_by: UnixMs,
    state: OrderState,
    more: MoreFields,
}

/// Fields that few orders have. This enum replaced an optional link in the stored format.
/// Its first two variants are encoded like `None` and `Some`, so old data still decodes.
#[derive(Serialize, Deserialize)]
enum MoreFields {
    Nothing,
    Cart(EncodedLink),
    Changed(Option<EncodedLink>, Box<AsGranted>),
    Priced {
        cart: Option<EncodedLink>,
        as_granted: Option<Box<AsGranted>>,
        prices: Prices,
    },
    WithExtras {
        cart: Option<EncodedLink>,
        as_granted: Option<Box<AsGranted>>,
        prices: Prices,
        extras: Box<OrderExtras>,
    },
    Refunded {
        cart: Option<EncodedLink>,
        as_granted: Option<Box<AsGranted>>,
        prices: Prices,
        extras: Option<Box<OrderExtras>>,
        refund: Box<Refund>,
    },
}

impl From<SubOrder> for EncodedOrder {
    fn from(order: SubOrder) -> Self {
        let cart = order.cart.map(|link| link.into_encoded(order.granted_at));
        EncodedOrder {
            order_id: order.order_id,
            buyer: order.buyer,
            items: order.items,
            granted_at: order.granted_at,
            pay_by: order.pay_by,
            state: order.state,
            more: match (cart, order.as_granted, order.extras, order.refund) {
                (cart, as_granted, extras, Some(refund)) => {
                    MoreFields::Refunded { cart, as_granted, prices: order.prices, extras, refund }
                }
                (cart, as_granted, Some(extras), None) => {
                    MoreFields::WithExtras { cart, as_granted, prices: order.prices, extras }
                }
                (cart, as_granted, None, None) if !order.prices.is_empty() => {
                    MoreFields::Priced { cart, as_granted, prices: order.prices }
                }
                (None, None, None, None) => MoreFields::Nothing,
                (Some(cart), None, None, None) => MoreFields::Cart(cart),
                (cart, Some(as_granted), None, None) => MoreFields::Changed(cart, as_granted),
            },
        }
    }
}

impl From<EncodedOrder> for SubOrder {
    fn from(stored: EncodedOrder) -> Self {
        let mut refund = None;
        let (cart, as_granted, prices, extras) = match stored.more {
            MoreFields::Nothing => (None, None, Prices::new(), None),
            MoreFields::Cart(cart) => (Some(cart), None, Prices::new(), None),
            MoreFields::Changed(cart, as_granted) => (cart, Some(as_granted), Prices::new(), None),
            MoreFields::Priced { cart, as_granted, prices } => (cart, as_granted, prices, None),
            MoreFields::WithExtras { cart, as_granted, prices, extras } => {
                (cart, as_granted, prices, Some(extras))
            }
            MoreFields::Refunded { cart, as_granted, prices, extras, refund: stored } => {
                refund = Some(stored);
                (cart, as_granted, prices, extras)
            }
        };

        SubOrder {
            order_id: stored.order_id,
            buyer: stored.buyer,
            items: stored.items,
            granted_at: stored.granted_at,
            pay_by: stored.pay_by,
            state: stored.state,
            cart: cart.map(|link| Box::new(link.decoded(stored.granted_at))),
            as_granted,
            prices,
            extras,
            refund,
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct EncodedExtras<'a> {
    listing: Option<Listing>,
    more: MoreExtras<'a>,
    pools: Cow<'a, [PoolLink]>,
    keys: Cow<'a, [OrderKey]>,
    additions: Cow<'a, [Addition]>,
    abandoned: Cow<'a, [PromotionId]>,
}

/// The first two variants are encoded like an optional position, so old data still decodes.
#[derive(Serialize, Deserialize)]
enum MoreExtras<'a> {
    Nothing,
    Position(u32),
    All {
        position: Option<u32>,
        missing: Cow<'a, [PromotionId]>,
        /// The field `added_by` of each key.
        key_owners: Vec<Option<Box<Pin>>>,
    },
    /// Such an order never waits, so it has no position.
    WithCheckout {
        missing: Cow<'a, [PromotionId]>,
        key_owners: Vec<Option<Box<Pin>>>,
        checkout: Checkout,
        earlier_unpaid: Cow<'a, [EarlierUnpaid]>,
    },
}

impl Serialize for OrderExtras {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let key_owners = || self.keys.iter().map(|key| key.added_by.clone()).collect();
        let more = if let Some(checkout) = self.checkout {
            MoreExtras::WithCheckout {
                missing: Cow::Borrowed(&self.missing),
                key_owners: key_owners(),
                checkout,
                earlier_unpaid: Cow::Borrowed(&self.earlier_unpaid),
            }
        } else if self.missing.is_empty() && self.key_owners().next().is_none() {
            self.position.map_or(MoreExtras::Nothing, MoreExtras::Position)
        } else {
            MoreExtras::All {
                position: self.position,
                missing: Cow::Borrowed(&self.missing),
                key_owners: key_owners(),
            }
        };

        let encoded = EncodedExtras {
            listing: self.listing,
            more,
            pools: Cow::Borrowed(&self.pools),
            keys: Cow::Borrowed(&self.keys),
            additions: Cow::Borrowed(&self.additions),
            abandoned: Cow::Borrowed(&self.abandoned),
        };
        encoded.serialize(serializer)
    }
}

impl From<EncodedExtras<'_>> for OrderExtras {
    fn from(stored: EncodedExtras<'_>) -> Self {
        let mut extras = OrderExtras {
            listing: stored.listing,
            pools: stored.pools.into_owned(),
            keys: stored.keys.into_owned(),
            additions: stored.additions.into_owned(),
            abandoned: stored.abandoned.into_owned(),
            ..OrderExtras::default()
        };

        let mut owners = Vec::new();
        match stored.more {
            MoreExtras::Nothing => {}
            MoreExtras::Position(position) => extras.position = Some(position),
            MoreExtras::All { position, missing, key_owners } => {
                extras.missing = missing.into_owned();
                owners = key_owners;
                extras.position = position;
            }

            MoreExtras::WithCheckout { missing, key_owners, checkout, earlier_unpaid } => {
                extras.missing = missing.into_owned();
                owners = key_owners;
                extras.checkout = Some(checkout);
                extras.earlier_unpaid = earlier_unpaid.into_owned();
            }
        }

        for (key, owner) in extras.keys.iter_mut().zip(owners) {
            key.added_by = owner;
        }
        extras
    }
}

/// An order in a response. It is encoded like a first sub-order, but has no pool lines.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct OrderResponse(SubOrder);

impl From<Order> for OrderResponse {
    fn from(order: Order) -> Self {
        let position = order.extras().position;
        OrderResponse(order.into_response(|| position).on_one_shard())
    }
}

impl From<OrderResponse> for Order {
    fn from(OrderResponse(mut first): OrderResponse) -> Self {
        // The units that members take from pools are already subtracted from these lines. Hide the
        // pool links from `join`, or it would subtract those units again.
        let extras = first.extras.take();
        let mut order = Order::join(first, []);
        order.extras = extras;
        order
    }
}
