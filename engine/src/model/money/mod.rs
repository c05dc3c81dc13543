//! Money: the payments and refunds of an order, and the revenue of a promotion.
//!
//! A shard cannot derive these amounts from its own records. A pool's shard cannot tell direct
//! purchases from the units that members took, and a snapshot may lack old prices. So the leader
//! computes the amounts from the whole order. It stores them in a [`Posting`], right after the
//! record that changed the order.
//!
//! A *refund* is only what the buyer gets back. In an exchange, the payment for the released units
//! *moves* to the promotions of the new units, and only the difference is paid or refunded.
//!
//! Invariant: only records introduced by [`crate::protocol::EXACT_MONEY`] change an amount. Every
//! replica therefore has the same amounts. The entries of earlier protocols have no amounts.
//!
//! The order of the fields is the stored format (see [`crate::codec`]).

mod paid_lines;
mod posting;
mod revenue;

use serde::{Deserialize, Serialize};

pub use self::paid_lines::{Mismatch, PaidLines, PaidUnits};
pub(crate) use self::posting::offset_refunds;
pub use self::posting::{Amount, Posting, Refund, RefundedAmount};
pub use self::revenue::{Coverage, Revenue, RevenueCounted, Total};

/// The largest amount that is shown, in minor units. Databases and clients store 64-bit integers.
pub const SHOWN_CENTS_MAX: u64 = i64::MAX as u64;

/// An amount in minor units. The largest price times the largest quantity needs 84 bits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Cents(pub u128);

impl Cents {
    /// The amount, but at most [`SHOWN_CENTS_MAX`].
    pub fn shown(self) -> u64 {
        u64::try_from(self.0).map_or(SHOWN_CENTS_MAX, |cents| cents.min(SHOWN_CENTS_MAX))
    }

    pub fn is_zero(self) -> bool {
        self.0 == 0
    }

    /// Adds `other`, or subtracts it again if `forward` is false.
    fn add(&mut self, other: Cents, forward: bool) {
        self.0 = if forward { self.0.wrapping_add(other.0) } else { self.0.wrapping_sub(other.0) };
    }
}

impl From<u64> for Cents {
    fn from(cents: u64) -> Self {
        Cents(cents.into())
    }
}

/// What all units of an item cost together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LineTotal {
    /// It saturates far above any total that a request can state.
    pub cents: u64,
    pub currency: Currency,
}

impl LineTotal {
    /// The sum, or `None` if the currencies differ.
    pub fn plus(self, other: LineTotal) -> Option<LineTotal> {
        let cents = self.cents.saturating_add(other.cents);
        (self.currency == other.currency).then_some(LineTotal { cents, ..self })
    }
}

/// An ISO 4217 code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Currency(pub(crate) [u8; 3]);

impl Currency {
    /// `None` if the code does not have three bytes.
    pub fn new(code: &str) -> Option<Self> {
        code.as_bytes().try_into().ok().map(Currency)
    }

    pub fn as_str(&self) -> &str {
        str::from_utf8(&self.0).unwrap_or_default()
    }
}
