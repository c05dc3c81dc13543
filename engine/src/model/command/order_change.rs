//! The parameters of a change or a cancel of an order.
//!
//! Invariant: the order of the variants, and of an exchange's fields, is part of the peer protocol.

use serde::{Deserialize, Serialize};

use crate::ids::{OrderId, Pin, PromotionId, UnixMs};
use crate::model::keys::RequestKey;
use crate::model::order::{Items, ReturnReason};

/// The desired state of an order. Fields that are `None` stay unchanged.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
pub struct OrderChange {
    pub order_id: OrderId,
    /// One of the order's promotions, to tell apart orders with the same id.
    pub promotion_hint: Option<PromotionId>,

    /// How many units to keep of each listed item, at most its quantity. The rest is returned.
    pub items: Items,
    /// The return reason, used if the order keeps no units.
    pub reason: ReturnReason,
    /// Whether units may be returned even if the order is paid.
    pub refund: bool,
    /// Whether returned units go back on sale. If not, the promotion's quantity is reduced.
    pub restock: bool,

    /// Set only if the order may get more units.
    pub exchange: Option<Exchange>,
    /// Whether the exchange swaps paid units one for one, at the prices that were paid.
    pub keep_price: bool,

    /// The new payment deadline. It is ignored once the order is paid.
    pub pay_by: Option<UnixMs>,
    /// The new owner.
    pub pin: Option<Pin>,
    /// Whether to move the order to the front of its waiting list, if it still waits.
    pub to_front: bool,
}

impl OrderChange {
    /// A change of this order that changes nothing.
    pub fn of(order_id: &OrderId) -> Self {
        OrderChange {
            order_id: order_id.clone(),
            promotion_hint: None,
            items: Items::new(),
            reason: ReturnReason::User,
            refund: false,
            restock: true,
            exchange: None,
            keep_price: false,
            pay_by: None,
            pin: None,
            to_front: false,
        }
    }
}

/// The part of an [`OrderChange`] that may add units.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Exchange {
    /// Target quantities. They may exceed the current ones, or name new promotions. These
    /// promotions must not also be in [`OrderChange::items`].
    pub take: Items,
    /// The buyer's keys. A key is added to an order line only if the line's promotion limits that
    /// kind of key, and the line has no such key yet.
    pub keys: Vec<RequestKey>,
}

/// A cancel that does not put all units of the order back on sale.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CancelScope {
    /// The units of these items are taken off sale, or all units if the list is empty.
    Missing(Vec<PromotionId>),
    /// Only the item of the one named promotion is released. See
    /// [`Grab::is_cart_item`](super::Grab::is_cart_item).
    CartItem,
}
