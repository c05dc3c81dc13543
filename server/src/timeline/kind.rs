//! What a timeline counts.
//!
//! Invariant: the order of the variants is the stored format and that between nodes: append, never
//! reorder.

use qiang_engine::Refusal;
use qiang_engine::command::Code;
use serde::{Deserialize, Serialize};

/// What a count is of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Kind {
    /// Grabs that were granted.
    Orders,
    /// Their units.
    Granted,
    /// Units that were paid.
    Confirmed,
    /// Units that were not paid in time.
    Expired,
    /// Units given back before they were paid.
    Cancelled,
    /// Units given back after they were paid.
    Refunded,
    /// Units put on sale, at the creation or later.
    Offered,
    /// Units taken off sale.
    Withdrawn,
    /// Grabs that were refused.
    Refused(Reason),
}

impl Kind {
    /// What one of them does to the units that remain.
    pub(super) fn sign(self) -> i64 {
        match self {
            Kind::Offered | Kind::Expired | Kind::Cancelled | Kind::Refunded => 1,
            Kind::Granted | Kind::Withdrawn => -1,
            Kind::Orders | Kind::Confirmed | Kind::Refused(_) => 0,
        }
    }

    /// Whether it comes from buyers, and not from the shop.
    pub(super) fn is_of_buyers(self) -> bool {
        !matches!(self, Kind::Offered | Kind::Withdrawn)
    }
}

/// Why a grab was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Reason {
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
}

impl Reason {
    /// That of a refusal. A grab whose outcome is unknown has none: it may have been granted.
    pub(super) fn of(refusal: &Refusal) -> Option<Self> {
        match refusal {
            Refusal::Rejected(rejection) => Some(Self::of_code(rejection.code)),
            Refusal::Overloaded => Some(Reason::Overloaded),
            Refusal::Unavailable => Some(Reason::Unavailable),
            Refusal::OutcomeUnknown => None,
        }
    }

    fn of_code(code: Code) -> Self {
        match code {
            Code::SoldOut { .. } => Reason::SoldOut,
            Code::NotStarted => Reason::NotStarted,
            Code::Ended => Reason::Ended,
            Code::Stopped => Reason::Stopped,
            Code::Deleted => Reason::Deleted,
            Code::ChannelClosed => Reason::ChannelClosed,
            Code::RateLimited { .. } => Reason::RateLimited,
            Code::OrderLimit => Reason::OrderLimit,
            Code::PinLimit => Reason::PinLimit,
            Code::IpLimit => Reason::IpLimit,
            Code::UnpaidLimit => Reason::UnpaidLimit,
            Code::PromotionNotFound => Reason::PromotionNotFound,
            Code::OrderMismatch => Reason::OrderMismatch,
            Code::OrderReturned => Reason::OrderReturned,
            Code::ShardFull => Reason::Overloaded,
            _ => Reason::Other,
        }
    }

    /// The code that the caller was told.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Reason::SoldOut => "sold_out",
            Reason::NotStarted => "not_started",
            Reason::Ended => "ended",
            Reason::Stopped => "stopped",
            Reason::Deleted => "deleted",
            Reason::ChannelClosed => "channel_closed",
            Reason::RateLimited => "rate_limited",
            Reason::OrderLimit => "order_limit",
            Reason::PinLimit => "pin_limit",
            Reason::IpLimit => "ip_limit",
            Reason::UnpaidLimit => "unpaid_limit",
            Reason::PromotionNotFound => "promotion_not_found",
            Reason::OrderMismatch => "order_mismatch",
            Reason::OrderReturned => "order_returned",
            Reason::Overloaded => "overloaded",
            Reason::Unavailable => "unavailable",
            Reason::Other => "other",
        }
    }
}
