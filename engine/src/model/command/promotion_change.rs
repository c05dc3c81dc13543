//! The parameters of a change of a promotion, and the protocol version that each needs.

use crate::ids::{PromotionId, UnixMs};
use crate::model::promotion::{CallerRate, Channels, Limits, Price, Rate};
use crate::model::waiting_list::WaitingList;
use crate::protocol;

/// A change of a promotion. Fields that are `None` stay unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PromotionChange {
    /// For compare-and-set: nothing is changed if the promotion has another version.
    pub expected_version: Option<u64>,

    /// Units to add. A negative number removes units, at most all that remain. An ended promotion
    /// accepts that too, if nothing else changes. It accepts added units only until a take-over.
    pub add_quantity: Option<i64>,
    /// New imported quantity. The difference from the previous imported quantity is added to the
    /// stock. So other stock changes are kept, and a retry adds nothing.
    pub imported_quantity: Option<u64>,
    /// Whether `imported_quantity` is the shop's current stock. A changed quantity then caps the
    /// remaining units, and a rise adds only what exceeds the remaining and held units.
    pub caps_remaining: bool,
    /// New pools. They can be set only before the promotion's first order.
    pub pools: Option<Vec<PromotionId>>,

    pub title: Option<String>,
    pub kind: Option<u32>,
    pub sku_ids: Option<Vec<String>>,
    /// New price; `Some(None)` removes it.
    pub price: Option<Option<Price>>,

    /// New start, allowed before the sale starts or before its first order. `Some(None)` starts the
    /// sale at once.
    pub starts_at: Option<Option<UnixMs>>,
    /// New end; `Some(None)` removes it. Removing the end or moving it into the future reopens an
    /// ended promotion.
    pub ends_at: Option<Option<UnixMs>>,
    /// New payment timeout in milliseconds, for orders granted from now on.
    pub payment_timeout_ms: Option<u64>,

    pub channels: Option<Channels>,
    /// New limits, replacing all of them.
    pub limits: Option<Limits>,
    /// New rate; `Some(None)` falls back to the default.
    pub rate: Option<Option<Rate>>,
    /// New rate limit for each caller. `Some(None)` removes it.
    pub caller_rate: Option<Option<CallerRate>>,

    /// New waiting list. `Some(None)` removes the list and cancels its waiting orders.
    pub waiting_list: Option<Option<WaitingList>>,
    /// New time of the draw. Only a pending draw can be rescheduled.
    pub draw_at: Option<UnixMs>,
}

impl PromotionChange {
    /// The protocol version that a cluster must use before this change may be sent.
    pub(super) fn min_protocol_version(&self) -> u16 {
        let needed = [
            self.limits.as_ref().map(Limits::min_protocol_version),
            self.waiting_list.flatten().as_ref().map(WaitingList::min_protocol_version),
        ];
        needed.into_iter().flatten().fold(protocol::OLDEST, u16::max)
    }
}
