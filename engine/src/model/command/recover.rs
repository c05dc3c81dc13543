//! The commands that recover paid orders after a loss of data.
//!
//! Invariant: the order of the variants and of their fields is part of the peer protocol.

use serde::{Deserialize, Serialize};

use super::checkout::Payment;
use crate::ids::{OrderId, PromotionId, UnixMs};
use crate::model::keys::RequestKey;
use crate::model::order::Buyer;

/// One step of a recovery. Each is idempotent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Recover {
    /// Changes nothing, and responds with [`Bookable`], or with the order if it is paid already. It
    /// is rejected like [`Recover::Book`], except for a lack of stock or of room.
    Check(PaidOrder),
    /// Takes the order one step towards being paid. The caller repeats it until the order in the
    /// response is confirmed, which takes at most [`Recover::BOOKING_STEPS_MAX`] steps.
    Book(PaidOrder),
    /// Expires an order now, if it is held and the cluster waits for its take-over. Unlike a
    /// cancel, it lets a reusable order be paid late.
    Expire(OrderId),
}

/// An order that the shop has sold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PaidOrder {
    pub order_id: OrderId,
    /// An order that qiang knows keeps its own buyer.
    pub buyer: Buyer,
    pub payment: Payment,
    /// The keys that paid, each name once.
    pub keys: Vec<RequestKey>,
    /// The time of the payment. `None` stands for the time of the booking.
    pub paid_at: Option<UnixMs>,
    /// How long the cluster keeps the orders of a closed promotion, in milliseconds.
    pub retention_ms: u64,
}

/// What it takes to book a paid order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bookable {
    /// Whether qiang has the order, in any state.
    pub is_known: bool,
    /// The promotions and pools whose stock would change.
    pub stock: Vec<StockChange>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StockChange {
    pub promotion_id: PromotionId,
    /// The units that the order would take. Negative if it would release units.
    pub taken: i64,
    /// The units that remain now.
    pub remaining: u64,
}

impl Recover {
    /// A waiting order is shrunk, served and paid.
    pub const BOOKING_STEPS_MAX: usize = 3;

    pub(super) fn order_id(&self) -> &OrderId {
        match self {
            Recover::Check(paid) | Recover::Book(paid) => &paid.order_id,
            Recover::Expire(order_id) => order_id,
        }
    }
}
