//! What an order keeps for waiting lists, pools, keys and exchanges. Most orders use none of them.

use serde::{Deserialize, Serialize};

use super::{CartRole, Order, UnitPrice};
use crate::ids::{PromotionId, UnixMs};
use crate::keys::OrderKey;
use crate::limits::ITEMS_MAX;
use crate::pool::{PoolLink, prices_without_pools, without_pools};
use crate::waiting_list::Listing;

/// The optional parts of an order. An order without any has no such value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderExtras {
    /// Set if the order has joined a waiting list.
    pub listing: Option<Listing>,
    /// The position of a waiting order, from 1. It is set only in responses, and not before a draw.
    pub position: Option<u32>,
    /// The pools of the order's items. Only the first shard keeps them.
    pub pools: Vec<PoolLink>,
    /// The keys of the lines on this shard. Responses have none.
    pub keys: Vec<OrderKey>,
    /// The units that exchanges have added, oldest first. The first shard keeps those of the whole
    /// order, and every other shard those of its own lines.
    pub additions: Vec<Addition>,
    /// The promotions on this shard for which the order counts as unpaid, although it did not
    /// expire with their units (`unpaid_counts_cancels`). Responses have none.
    pub abandoned: Vec<PromotionId>,
}

/// Units that an exchange added to an item. The item's quantity includes them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addition {
    /// The promotion.
    pub promotion_id: PromotionId,
    /// How many of the added units the order still has.
    pub quantity: u32,
    /// The unit price at the time of the exchange.
    pub price: Option<UnitPrice>,
    /// The time of the exchange.
    pub at: UnixMs,
}

static NO_EXTRAS: OrderExtras = OrderExtras {
    listing: None,
    position: None,
    pools: Vec::new(),
    keys: Vec::new(),
    additions: Vec::new(),
    abandoned: Vec::new(),
};

impl OrderExtras {
    /// The value for [`Order::extras`]: `None` if nothing is set.
    pub fn boxed(self) -> Option<Box<Self>> {
        (self != NO_EXTRAS).then(|| Box::new(self))
    }

    /// The number of order items that take as many bytes, for estimating the size of a record.
    pub(crate) fn item_count(&self) -> usize {
        self.pools.len() + self.keys.len().div_ceil(2) + self.additions.len() + self.abandoned.len()
    }
}

impl Order {
    /// The optional parts, which are empty if the order has none.
    pub fn extras(&self) -> &OrderExtras {
        self.extras.as_deref().unwrap_or(&NO_EXTRAS)
    }

    /// Whether the order was ever granted units. A tombstone and an unserved entry were not.
    pub fn was_granted(&self) -> bool {
        self.buyer.is_some() && self.extras().listing.is_none_or(|listing| listing.served)
    }

    /// The order as its buyer sees it: without keys, and without the units that its items take from
    /// pools. `self` must be a first sub-order.
    #[must_use]
    pub fn as_requested(mut self) -> Order {
        let Some(mut extras) = self.extras.take() else {
            return self;
        };
        let (all, links) = (self.all_items().clone(), &extras.pools);
        let requested = without_pools(&all, &all, links);
        self.items = without_pools(&self.items, &all, links);
        self.prices = prices_without_pools(&self.prices, &all, links);
        if let Some(granted) = &mut self.as_granted {
            granted.items = without_pools(&granted.items, &granted.items, links);
        }
        let is_member = |id: &PromotionId| links.iter().all(|link| link.pool != *id);
        extras
            .additions
            .retain(|added| is_member(&added.promotion_id));
        if let Some(CartRole::First { items, .. }) = self.cart.as_mut().map(|cart| &mut cart.role) {
            *items = requested;
        }
        extras.keys.clear();
        extras.abandoned.clear();
        self.extras = extras.boxed();
        self
    }

    /// The number of order items that take as many bytes, for estimating the size of a record.
    pub(crate) fn item_count(&self) -> usize {
        2 + self.all_items().len() + self.extras().item_count()
    }

    /// How many sub-orders this one counts as in the budget of a purge.
    pub(crate) fn purge_weight(&self) -> usize {
        1 + self.extras().item_count() / (ITEMS_MAX / 2)
    }
}
