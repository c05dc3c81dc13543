//! The kinds of counts in a timeline.
//!
//! Invariant: the order of the variants is part of the file format and the peer protocol. Append
//! new variants, and never reorder them.

use qiang_engine::Refusal;
use qiang_engine::command::Code;
use serde::{Deserialize, Serialize};

/// The kind of a count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum CountKind {
    /// Grabs that were granted.
    Orders,
    /// Units that were granted.
    Granted,
    /// Units that were paid.
    Confirmed,
    /// Units that were not paid in time.
    Expired,
    /// Units returned before payment.
    Cancelled,
    /// Units returned after payment.
    Refunded,
    /// Units put on sale, at the creation or later.
    Offered,
    /// Units taken off sale.
    Withdrawn,
    /// Grabs that were refused.
    Refused(RefusalReason),
    /// Grabs that joined a waiting list.
    Waiting,
    /// Paid units that were exchanged for others.
    Exchanged,
}

impl CountKind {
    /// The kind of released units.
    pub(super) fn of_release(was_paid: bool, has_expired: bool) -> Self {
        match (was_paid, has_expired) {
            (true, _) => CountKind::Refunded,
            (false, true) => CountKind::Expired,
            (false, false) => CountKind::Cancelled,
        }
    }

    /// How one counted unit of this kind changes the remaining stock: 1, -1 or 0.
    pub(super) fn sign(self) -> i64 {
        match self {
            CountKind::Offered
            | CountKind::Expired
            | CountKind::Cancelled
            | CountKind::Refunded
            | CountKind::Exchanged => 1,
            CountKind::Granted | CountKind::Withdrawn => -1,
            CountKind::Orders
            | CountKind::Confirmed
            | CountKind::Refused(_)
            | CountKind::Waiting => 0,
        }
    }

    /// Whether this kind counts something that buyers do, as opposed to stock changes by the shop.
    pub(super) fn is_buyer_activity(self) -> bool {
        !matches!(self, CountKind::Offered | CountKind::Withdrawn)
    }
}

/// Why a grab was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum RefusalReason {
    SoldOut,
    NotStarted,
    Ended,
    Stopped,
    Deleted,
    ChannelClosed,
    RateLimited,
    OrderLimit,
    PinLimit,
    IpLimit,
    UnpaidLimit,
    PromotionNotFound,
    OrderMismatch,
    OrderReturned,
    Overloaded,
    Unavailable,
    Other,
    WaitingListFull,
    DrawPending,
    KeyLimit,
    MemoryFull,
    DiskFull,
    PriceChanged,
    SkuMismatch,
}

impl RefusalReason {
    /// The reason for a refusal. An unknown outcome has none, because the grab may have been
    /// granted.
    pub(super) fn of(refusal: &Refusal) -> Option<Self> {
        match refusal {
            Refusal::Rejected(rejection) => Some(Self::of_code(rejection.code)),
            Refusal::Overloaded => Some(RefusalReason::Overloaded),
            Refusal::Unavailable => Some(RefusalReason::Unavailable),
            Refusal::OutcomeUnknown => None,
        }
    }

    fn of_code(code: Code) -> Self {
        match code {
            Code::SoldOut { .. } => RefusalReason::SoldOut,
            Code::NotStarted => RefusalReason::NotStarted,
            Code::Ended => RefusalReason::Ended,
            Code::Stopped => RefusalReason::Stopped,
            Code::Deleted => RefusalReason::Deleted,
            Code::ChannelClosed => RefusalReason::ChannelClosed,
            Code::RateLimited { .. } => RefusalReason::RateLimited,
            Code::OrderLimit => RefusalReason::OrderLimit,
            Code::PinLimit => RefusalReason::PinLimit,
            Code::IpLimit => RefusalReason::IpLimit,
            Code::UnpaidLimit => RefusalReason::UnpaidLimit,
            Code::PromotionNotFound => RefusalReason::PromotionNotFound,
            Code::OrderMismatch => RefusalReason::OrderMismatch,
            Code::OrderReturned => RefusalReason::OrderReturned,
            Code::WaitingListFull => RefusalReason::WaitingListFull,
            Code::DrawPending => RefusalReason::DrawPending,
            Code::KeyLimit => RefusalReason::KeyLimit,
            Code::ShardFull => RefusalReason::Overloaded,
            Code::MemoryFull => RefusalReason::MemoryFull,
            Code::DiskFull => RefusalReason::DiskFull,
            Code::PriceChanged => RefusalReason::PriceChanged,
            Code::SkuMismatch => RefusalReason::SkuMismatch,
            _ => RefusalReason::Other,
        }
    }

    /// The error code that the client received.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            RefusalReason::SoldOut => "sold_out",
            RefusalReason::NotStarted => "not_started",
            RefusalReason::Ended => "ended",
            RefusalReason::Stopped => "stopped",
            RefusalReason::Deleted => "deleted",
            RefusalReason::ChannelClosed => "channel_closed",
            RefusalReason::RateLimited => "rate_limited",
            RefusalReason::OrderLimit => "order_limit",
            RefusalReason::PinLimit => "pin_limit",
            RefusalReason::IpLimit => "ip_limit",
            RefusalReason::UnpaidLimit => "unpaid_limit",
            RefusalReason::PromotionNotFound => "promotion_not_found",
            RefusalReason::OrderMismatch => "order_mismatch",
            RefusalReason::OrderReturned => "order_returned",
            RefusalReason::Overloaded => "overloaded",
            RefusalReason::Unavailable => "unavailable",
            RefusalReason::Other => "other",
            RefusalReason::WaitingListFull => "waiting_list_full",
            RefusalReason::DrawPending => "draw_pending",
            RefusalReason::KeyLimit => "key_limit",
            RefusalReason::MemoryFull => "memory_full",
            RefusalReason::DiskFull => "disk_full",
            RefusalReason::PriceChanged => "price_changed",
            RefusalReason::SkuMismatch => "sku_mismatch",
        }
    }
}
