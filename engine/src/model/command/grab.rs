//! The parameters of a grab: its buyer, its items and the caller's limits.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::Replace;
use crate::ids::{OrderId, Pin, PromotionId, SkuId};
use crate::model::keys::RequestKey;
use crate::model::order::Items;
use crate::model::promotion::Channel;

/// A request to reserve stock. Either all items are granted or none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grab {
    /// The idempotency key: a grab with the same id and content is a retry.
    pub order_id: OrderId,

    pub pin: Pin,
    pub ip: IpAddr,
    /// The buyer's keys, each name once.
    pub keys: Vec<RequestKey>,
    pub channel: Channel,
    /// Whether the channel is not declared. Such a grab succeeds only as a retry.
    pub has_unknown_channel: bool,

    /// 1 to 32 items, each promotion once (see [`sum_items`]). With `replace`, 0 to 32.
    pub items: Items,
    /// The SKUs that the items name.
    pub skus: Vec<ItemSku>,
    /// Stricter limits that the caller sets for this grab.
    pub caller_limits: CallerLimits,

    /// Set if the grab states the whole order. It then does not wait, and may have no items.
    pub replace: Option<Box<Replace>>,
    /// Whether to join the waiting list if no units are free. The grab must have exactly one item.
    pub wait: bool,
    /// Whether the grab's only item may join a held order with the same id and buyer.
    pub is_cart_item: bool,
}

/// A SKU that the shop sells in an item. It is checked, and never stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ItemSku {
    /// The item's promotion.
    pub promotion_id: PromotionId,
    pub sku_id: SkuId,
}

impl Grab {
    /// A grab that only asks for these items.
    #[inline]
    pub fn new(order_id: OrderId, pin: Pin, ip: IpAddr, channel: Channel, items: Items) -> Self {
        Grab {
            order_id,
            pin,
            ip,
            keys: Vec::new(),
            channel,
            has_unknown_channel: false,
            items,
            skus: Vec::new(),
            caller_limits: CallerLimits::default(),
            replace: None,
            wait: false,
            is_cart_item: false,
        }
    }

    /// Whether the buyer wants to join a waiting list.
    pub fn waits(&self) -> bool {
        self.wait && self.items.len() == 1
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
