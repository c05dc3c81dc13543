//! The parameters of a grab: its items, its options and the caller's limits.
//!
//! Invariant: the order of the fields is part of the peer protocol.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::Replace;
use crate::codec::Since;
use crate::ids::{OrderId, Pin, PromotionId, SkuId};
use crate::model::keys::RequestKey;
use crate::model::order::Items;
use crate::model::promotion::Channel;
use crate::protocol;

/// A request to reserve stock. Either all items are granted or none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grab {
    /// The idempotency key: a grab with the same id and content is a retry.
    pub order_id: OrderId,
    pub pin: Pin,
    pub ip: IpAddr,
    pub channel: Channel,
    /// 1 to 32 items, each promotion once (see [`sum_items`]). With `replace`, 0 to 32.
    pub items: Items,
    /// Stricter limits that the caller sets for this grab.
    pub caller_limits: CallerLimits,
    /// Set only if the grab uses one of these options.
    pub options: Since<{ protocol::FAIR_SALES }, Box<GrabOptions>>,
    /// Set only if one of the flags is.
    pub flags: Since<{ protocol::ORDER_OPTIONS }, GrabFlags>,
}

/// The options of a [`Grab`] that need [`crate::protocol::ORDER_OPTIONS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GrabFlags {
    /// Whether the grab's only item may join a held order with the same id and buyer.
    pub is_cart_item: bool,
    /// Whether the channel is not declared. Such a grab succeeds only as a retry.
    pub has_unknown_channel: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GrabOptions {
    /// Whether to join the waiting list if no units are free. The grab must have exactly one item.
    pub wait: bool,
    /// The buyer's keys, each name once.
    pub keys: Vec<RequestKey>,
    /// Set if the grab states the whole order. It then does not wait, and may have no items.
    pub replace: Since<{ protocol::CHECKOUT }, Replace>,
    /// Set if any item names its SKUs.
    pub skus: Since<{ protocol::ITEM_SKUS }, Vec<ItemSku>>,
}

/// A SKU that the shop sells in an item. It is checked, and never stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ItemSku {
    /// The item's promotion.
    pub promotion_id: PromotionId,
    pub sku_id: SkuId,
}

impl Grab {
    /// The flags, which are all off unless the grab sets them.
    pub fn flags(&self) -> GrabFlags {
        self.flags.0.unwrap_or_default()
    }

    /// Whether the buyer wants to join a waiting list.
    pub fn waits(&self) -> bool {
        self.options.0.as_deref().is_some_and(|options| options.wait && self.items.len() == 1)
    }

    #[inline]
    pub fn replace(&self) -> Option<&Replace> {
        self.options.0.as_deref()?.replace.0.as_ref()
    }

    pub fn keys(&self) -> &[RequestKey] {
        self.options.0.as_deref().map_or(&[], |options| &options.keys)
    }

    #[inline]
    pub fn skus(&self) -> Option<&[ItemSku]> {
        self.options.0.as_deref()?.skus.0.as_deref()
    }
}

/// Limits that are sent with a grab, by clients that manage their own limits. The promotion's
/// limits still apply, so a caller can lower a limit but never raise it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CallerLimits {
    /// Attempts in the promotion's current rate window.
    pub attempts: Option<u32>,
    /// Units over all live orders of the pin.
    pub per_pin: Option<u32>,
    /// Units over all live orders from the ip.
    pub per_ip: Option<u32>,
}

/// The effective limit: the lower of the promotion's and the caller's.
pub(crate) fn lower_of(promotion_limit: Option<u32>, caller_limit: Option<u32>) -> Option<u32> {
    promotion_limit.into_iter().chain(caller_limit).min()
}

/// Merges items that name the same promotion, at the position of the first one.
///
/// Fails with the promotion whose sum exceeds the maximum quantity.
pub fn sum_items(
    items: impl IntoIterator<Item = (PromotionId, u32)>,
) -> Result<Items, PromotionId> {
    let mut summed = Items::new();
    for (promotion_id, quantity) in items {
        match summed.iter_mut().find(|item| item.promotion_id == promotion_id) {
            None => summed.push(crate::model::order::Item { promotion_id, quantity }),
            Some(item) => match item.quantity.checked_add(quantity) {
                Some(sum) if u64::from(sum) <= crate::limits::QUANTITY_MAX => item.quantity = sum,
                _ => return Err(promotion_id),
            },
        }
    }
    Ok(summed)
}
