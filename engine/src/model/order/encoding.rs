//! The encodings of a stored sub-order, of its extras, and of an order in a response to another
//! node.
//!
//! Invariant: an order is written with the oldest variant that can hold it.

use serde::{Deserialize, Serialize};

use super::legacy::EncodedLink;
use super::pool::PoolLink;
use super::{
    Addition, AsGranted, Buyer, Checkout, EarlierUnpaid, GrantedItems, Order, OrderExtras,
    OrderState, Prices, SubOrder,
};
use crate::ids::{OrderId, Pin, PromotionId, UnixMs};
use crate::keys::OrderKey;
use crate::money::Refund;
use crate::waiting_list::Listing;

#[derive(Serialize, Deserialize)]
pub(super) struct EncodedOrder {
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
                (cart, as_granted, extras, Some(refund)) => MoreFields::Refunded {
                    cart,
                    as_granted,
                    prices: order.prices,
                    extras,
                    refund,
                },
                (cart, as_granted, Some(extras), None) => MoreFields::WithExtras {
                    cart,
                    as_granted,
                    prices: order.prices,
                    extras,
                },
                (cart, as_granted, None, None) if !order.prices.is_empty() => MoreFields::Priced {
                    cart,
                    as_granted,
                    prices: order.prices,
                },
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
            MoreFields::Priced {
                cart,
                as_granted,
                prices,
            } => (cart, as_granted, prices, None),
            MoreFields::WithExtras {
                cart,
                as_granted,
                prices,
                extras,
            } => (cart, as_granted, prices, Some(extras)),
            MoreFields::Refunded {
                cart,
                as_granted,
                prices,
                extras,
                refund: stored,
            } => {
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
pub(super) struct EncodedExtras {
    listing: Option<Listing>,
    more: MoreExtras,
    pools: Vec<PoolLink>,
    keys: Vec<OrderKey>,
    additions: Vec<Addition>,
    abandoned: Vec<PromotionId>,
}

/// The first two variants are encoded like an optional position, so old data still decodes.
#[derive(Serialize, Deserialize)]
enum MoreExtras {
    Nothing,
    Position(u32),
    /// Since protocol 16.
    All {
        position: Option<u32>,
        missing: Vec<PromotionId>,
        /// The field `added_by` of each key.
        key_owners: Vec<Option<Box<Pin>>>,
    },
    /// Since protocol 17. Such an order never waits, so it has no position.
    WithCheckout {
        missing: Vec<PromotionId>,
        key_owners: Vec<Option<Box<Pin>>>,
        checkout: Checkout,
        earlier_unpaid: Vec<EarlierUnpaid>,
    },
}

impl From<OrderExtras> for EncodedExtras {
    fn from(mut extras: OrderExtras) -> Self {
        let more = if let Some(checkout) = extras.checkout {
            let key_owners = extras.keys.iter_mut().map(|key| key.added_by.take());
            MoreExtras::WithCheckout {
                missing: extras.missing,
                key_owners: key_owners.collect(),
                checkout,
                earlier_unpaid: extras.earlier_unpaid,
            }
        } else if extras.missing.is_empty() && extras.key_owners().next().is_none() {
            (extras.position).map_or(MoreExtras::Nothing, MoreExtras::Position)
        } else {
            let key_owners = extras.keys.iter_mut().map(|key| key.added_by.take());
            MoreExtras::All {
                position: extras.position,
                missing: extras.missing,
                key_owners: key_owners.collect(),
            }
        };
        EncodedExtras {
            listing: extras.listing,
            more,
            pools: extras.pools,
            keys: extras.keys,
            additions: extras.additions,
            abandoned: extras.abandoned,
        }
    }
}

impl From<EncodedExtras> for OrderExtras {
    fn from(stored: EncodedExtras) -> Self {
        let mut extras = OrderExtras {
            listing: stored.listing,
            pools: stored.pools,
            keys: stored.keys,
            additions: stored.additions,
            abandoned: stored.abandoned,
            ..OrderExtras::default()
        };
        let mut owners = Vec::new();
        match stored.more {
            MoreExtras::Nothing => {}
            MoreExtras::Position(position) => extras.position = Some(position),
            MoreExtras::All {
                position,
                missing,
                key_owners,
            } => (extras.position, extras.missing, owners) = (position, missing, key_owners),
            MoreExtras::WithCheckout {
                missing,
                key_owners,
                checkout,
                earlier_unpaid,
            } => {
                (extras.missing, owners) = (missing, key_owners);
                (extras.checkout, extras.earlier_unpaid) = (Some(checkout), earlier_unpaid);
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
