//! The reasons for which a settle leaves a paid line unsold. They are never stored.
//!
//! Invariant: the order of the variants is part of the peer protocol, and their codes are public.

// The reasons come from the refusals that the deciding settle has met, and a shop already stores
// that first result. A retry has no reasons if the first attempt has changed the order, so a lost
// response costs the buyer her explanation, but never money.
// - Storing the reasons needs a new record, memory in every refused order, and a place in the
//   archive and the SQL tables.
// - A retry cannot compute them again, because stock and limits have changed. It would find only
//   its own cancel.
// - The reasons are beside `unsold` and not in its lines, so that those lines stay equal in every
//   retry.

use serde::{Deserialize, Serialize};

/// Why a paid line, or a part of it, is unsold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UnsoldReason {
    /// The line's total is less than its units cost.
    PaymentTooLow,
    /// All units are sold, and cost less than the line's total.
    PaymentTooHigh,
    /// The order has expired, and accepts no late payment.
    PaymentTooLate,
    /// Some unit has its price in another currency than the line's total.
    CurrencyMismatch,
    /// The line has a total, but some unit has no price.
    NoPrice,
    /// The line has more units than the order.
    NotHeld,
    /// The order was cancelled, emptied, refunded or dropped from a waiting list.
    OrderCancelled,
    OrderWaiting,
    KeyLimit,
    // Only a late payment has the following reasons. Each may be that of the line's pool.
    SoldOut,
    OrderLimit,
    PinLimit,
    IpLimit,
    Stopped,
    /// The promotion was called off.
    Ended,
    Deleted,
}

impl UnsoldReason {
    /// All variants, in their order.
    pub const ALL: [Self; 16] = [
        Self::PaymentTooLow,
        Self::PaymentTooHigh,
        Self::PaymentTooLate,
        Self::CurrencyMismatch,
        Self::NoPrice,
        Self::NotHeld,
        Self::OrderCancelled,
        Self::OrderWaiting,
        Self::KeyLimit,
        Self::SoldOut,
        Self::OrderLimit,
        Self::PinLimit,
        Self::IpLimit,
        Self::Stopped,
        Self::Ended,
        Self::Deleted,
    ];

    /// The code in responses and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::PaymentTooLow => "payment_too_low",
            Self::PaymentTooHigh => "payment_too_high",
            Self::PaymentTooLate => "payment_too_late",
            Self::CurrencyMismatch => "currency_mismatch",
            Self::NoPrice => "no_price",
            Self::NotHeld => "not_held",
            Self::OrderCancelled => "order_cancelled",
            Self::OrderWaiting => "order_waiting",
            Self::KeyLimit => "key_limit",
            Self::SoldOut => "sold_out",
            Self::OrderLimit => "order_limit",
            Self::PinLimit => "pin_limit",
            Self::IpLimit => "ip_limit",
            Self::Stopped => "stopped",
            Self::Ended => "ended",
            Self::Deleted => "deleted",
        }
    }
}
