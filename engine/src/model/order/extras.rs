//! What an order keeps for waiting lists, pools, keys, exchanges, missing stock and `replace`. Most
//! orders use none of them.

use serde::{Deserialize, Serialize};

use super::encoding::EncodedExtras;
use super::pool::PoolLink;
use super::{Checkout, EarlierUnpaid, SubOrder, UnitPrice};
use crate::ids::{Pin, PromotionId, UnixMs};
use crate::limits::ITEMS_MAX;
use crate::model::keys::OrderKey;
use crate::model::waiting_list::Listing;

/// The optional parts of an order. If all are empty, the order stores `None` instead.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "EncodedExtras<'static>")]
pub struct OrderExtras {
    /// Set if the order has joined a waiting list.
    pub listing: Option<Listing>,
    /// The position of a waiting order, from 1. It is set only in responses, and not before a draw.
    pub position: Option<u32>,
    /// The pools of the order's items. Only the first shard keeps them.
    pub pools: Vec<PoolLink>,
    /// The keys of the lines on this shard. Empty in responses.
    pub keys: Vec<OrderKey>,
    /// The units that exchanges have added, oldest first. The first shard stores all additions of
    /// the order. Any other shard stores only the additions to its own lines.
    pub additions: Vec<Addition>,
    /// This shard's promotions for which the order counts as unpaid, because they set
    /// `unpaid_counts_cancels`. Ordinary expiry is counted separately. Empty in responses.
    pub abandoned: Vec<PromotionId>,
    /// The items on this shard whose units the order's cancel took off sale.
    pub missing: Vec<PromotionId>,
    /// Set once a grab with `replace` was granted.
    pub checkout: Option<Checkout>,
    /// For the lines on this shard, until the order is paid. Empty in responses.
    pub earlier_unpaid: Vec<EarlierUnpaid>,
}

/// Units that an exchange added to an item. The item's quantity includes them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addition {
    pub promotion_id: PromotionId,
    /// How many of the added units the order still has.
    pub quantity: u32,
    /// The unit price at the time of the exchange.
    pub price: Option<UnitPrice>,
    pub at: UnixMs,
}

pub(super) static NO_EXTRAS: OrderExtras = OrderExtras {
    listing: None,
    position: None,
    pools: Vec::new(),
    keys: Vec::new(),
    additions: Vec::new(),
    abandoned: Vec::new(),
    missing: Vec::new(),
    checkout: None,
    earlier_unpaid: Vec::new(),
};

impl OrderExtras {
    /// The value for [`SubOrder::extras`]: `None` if nothing is set.
    pub fn boxed(self) -> Option<Box<Self>> {
        (!self.is_empty()).then(|| Box::new(self))
    }

    /// Whether nothing is set.
    pub(super) fn is_empty(&self) -> bool {
        self.checkout.is_none() && self.has_only_checkout()
    }

    /// Whether nothing is set, except perhaps the checkout.
    pub(crate) fn has_only_checkout(&self) -> bool {
        let OrderExtras {
            listing,
            position,
            pools,
            keys,
            additions,
            abandoned,
            missing,
            checkout: _,
            earlier_unpaid,
        } = self;

        listing.is_none()
            && position.is_none()
            && pools.is_empty()
            && keys.is_empty()
            && additions.is_empty()
            && abandoned.is_empty()
            && missing.is_empty()
            && earlier_unpaid.is_empty()
    }

    /// Whether the order was served as an [offer](Listing::is_offer).
    pub fn is_offer(&self) -> bool {
        self.listing.is_some_and(|listing| listing.is_offer)
    }

    /// See [`Listing::served_units`].
    pub fn served_units(&self) -> Option<u32> {
        self.listing?.served_units
    }

    /// Whether an item of the order takes units from this promotion.
    pub fn is_pool(&self, id: &PromotionId) -> bool {
        self.pools.iter().any(|link| link.pool == *id)
    }

    /// The accounts in [`OrderKey::added_by`], once for each key.
    pub(crate) fn key_owners(&self) -> impl Iterator<Item = &Pin> {
        self.keys.iter().filter_map(|key| key.added_by.as_deref())
    }

    /// The size of these parts, counted in order items, for estimating the size of a record.
    pub(crate) fn item_count(&self) -> usize {
        self.pools.len()
            + self.keys.len().div_ceil(2)
            + self.key_owners().count().div_ceil(3)
            + self.rare_item_count()
    }

    /// The same without the keys and the pools.
    pub(crate) fn rare_item_count(&self) -> usize {
        self.additions.len()
            + self.abandoned.len()
            + self.missing.len()
            + self.earlier_unpaid.len()
            + usize::from(self.served_units().is_some())
    }
}

impl SubOrder {
    /// The optional parts, which are empty if the order has none.
    pub fn extras(&self) -> &OrderExtras {
        self.extras.as_deref().unwrap_or(&NO_EXTRAS)
    }

    /// Whether the order was ever granted units. False for a tombstone or an unserved order.
    pub fn was_granted(&self) -> bool {
        self.buyer.is_some() && self.extras().listing.is_none_or(|listing| listing.served)
    }

    /// The sub-order's size, counted in order items, for estimating the size of a record.
    pub(crate) fn item_count(&self) -> usize {
        2 + self.all_items().len() + self.extras().item_count() + self.refund_item_count()
    }

    /// The sub-order's cost in the purge budget. A typical sub-order costs 1.
    pub(crate) fn purge_weight(&self) -> usize {
        let lines = self.all_items().len().div_ceil(ITEMS_MAX);
        lines + (self.extras().item_count() + self.refund_item_count()) / (ITEMS_MAX / 2)
    }

    /// The size of its refund, counted in order items.
    pub(crate) fn refund_item_count(&self) -> usize {
        self.refund.as_ref().map_or(0, |refund| refund.amounts.len())
    }
}
