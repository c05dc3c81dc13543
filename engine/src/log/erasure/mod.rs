//! Erasing a buyer: the records, and the placeholders that replace the buyer's data.
//!
//! An erasure has two phases. First, [`OrdersErased`] records remove the account from its orders,
//! in bounded steps. Once no order refers to the account, a [`PinErased`] record adds its hash to
//! the [`ErasedPins`]. Log entries never change, so readers use that list to redact older flows and
//! events. This also covers orders that were purged before the erasure.
//!
//! Invariant: no client can send a placeholder, so an erased order never matches a request.

// Redacting by order id would miss purged orders, and redacting by time fails after a clock
// correction. Erased orders count towards no limit, because that needs a hash in each order, which
// would still link it to the account.

mod erased_pins;

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

pub use self::erased_pins::{ErasedPins, PinHash};
use crate::ids::{OrderId, Pin, PromotionId, ShardIndex, UnixMs};
pub use crate::model::order::ERASED_IP;
use crate::model::order::{OrderExtras, SubOrder};

/// The shard that stores the [`ErasedPins`] of the whole cluster.
pub const ERASED_PINS_SHARD: ShardIndex = ShardIndex(0);

/// The address, or `None` if it was erased.
pub fn known_ip(ip: IpAddr) -> Option<IpAddr> {
    (ip != ERASED_IP).then_some(ip)
}

/// One step of an erasure, on one shard. Each shard that the step changes has such a record in the
/// same log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrdersErased {
    pub pin: Pin,
    /// The sub-orders on this shard.
    pub orders: Vec<ErasedOrder>,
    /// The step's first order, on any shard. It identifies the step within its log entry.
    pub first_order: OrderId,
    /// The number of orders in the step, on all shards.
    pub order_count: u32,
    pub at: UnixMs,
}

/// A sub-order in an [`OrdersErased`] record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasedOrder {
    /// The sub-order before the erasure.
    pub before: SubOrder,
    /// Whether the erased account was the original buyer. Only the first shard stores that buyer.
    pub was_granted_to_pin: bool,
}

/// The end of an erasure: no order refers to the account any more.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinErased {
    pub hash: PinHash,
    /// Readers redact the account in the log entries up to this index.
    pub through: u64,
    /// The value of `through` from an earlier erasure of the account.
    pub before: Option<u64>,
    pub at: UnixMs,
}

/// What consumers learn about one step of an erasure. It contains nothing about the account.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct ErasedOrderIds {
    /// The orders from which the account was removed, sorted.
    pub order_ids: Vec<OrderId>,
    /// The orders that the erased account transferred to another. They keep their current owner.
    pub handed_over_ids: Vec<OrderId>,
    /// The orders that the erased account received from another. They keep their original owner.
    /// An order that it received and then transferred is in both lists.
    pub received_ids: Vec<OrderId>,
}

impl ErasedOrderIds {
    /// Collects the order ids from records of the same step.
    pub fn of<'a>(records: impl IntoIterator<Item = &'a OrdersErased>) -> Self {
        let mut ids = Self::default();
        for record in records {
            for erased in &record.orders {
                let order_id = || erased.before.order_id.clone();
                ids.order_ids.push(order_id());
                if !erased.before.is_owned_by(&record.pin) {
                    ids.handed_over_ids.push(order_id());
                }
                if !erased.was_granted_to_pin {
                    ids.received_ids.push(order_id());
                }
            }
        }

        for list in [&mut ids.order_ids, &mut ids.handed_over_ids, &mut ids.received_ids] {
            list.sort_unstable();
            list.dedup();
        }
        ids
    }
}

impl OrdersErased {
    /// The promotion of each item in the record.
    pub(crate) fn promotion_ids(&self) -> impl Iterator<Item = &PromotionId> {
        self.orders.iter().flat_map(|order| &order.before.items).map(|item| &item.promotion_id)
    }

    pub(crate) fn has_order(&self, order_id: &OrderId) -> bool {
        self.orders.iter().any(|order| order.before.order_id == *order_id)
    }

    /// The record's size, as a number of items.
    pub(crate) fn item_count(&self) -> usize {
        self.orders.iter().map(ErasedOrder::item_count).sum()
    }
}

impl ErasedOrder {
    /// The sub-order's size, as a number of items. Its id and its buyer count as one item.
    pub(crate) fn item_count(&self) -> usize {
        let order = &self.before;
        1 + order.items.len() + order.extras().item_count() + order.refund_item_count()
    }
}

impl SubOrder {
    pub(crate) fn is_owned_by(&self, pin: &Pin) -> bool {
        self.buyer.as_ref().is_some_and(|buyer| buyer.pin == *pin)
    }

    /// A copy of this sub-order, with the account `pin`, the IP address and the keys erased.
    pub(crate) fn without(&self, pin: &Pin) -> SubOrder {
        let mut order = self.clone();
        remove_keys(&mut order.extras);
        let Some(buyer) = &mut order.buyer else {
            return order;
        };

        buyer.ip = ERASED_IP;
        let granted_to = order.as_granted.as_mut().map(|granted| &mut granted.pin);
        for stored in granted_to.into_iter().chain([&mut buyer.pin]) {
            if stored == pin {
                *stored = Pin::erased();
            }
        }

        // The original grant is stored only while it differs from the current order.
        order
            .as_granted
            .take_if(|granted| granted.pin == buyer.pin && granted.items == *self.all_items());
        order
    }
}

pub(crate) fn remove_keys(extras: &mut Option<Box<OrderExtras>>) {
    *extras = extras.take().and_then(|mut extras| {
        extras.keys.clear();
        extras.boxed()
    });
}
