//! What the clients saw of one promotion. It is the only input of the judge and of the outside
//! checker.
//!
//! Invariant: a call's times enclose all its attempts, and its outcome is a definite response.

use std::time::Duration;

use serde::Serialize;

/// All calls on one promotion.
#[derive(Debug, Clone, Serialize)]
pub struct History {
    pub promotion: String,
    pub stock: u64,
    /// The calls on one order are in the order in which they were made.
    pub calls: Vec<Call>,
    /// The promotion's counter, which is read after the sale.
    pub remaining: Option<i64>,
}

/// An order of one promotion. Its id is the idempotency key of all its requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Order {
    pub id: String,
    pub quantity: u64,
}

/// A request with its retries.
#[derive(Debug, Clone, Serialize)]
pub struct Call {
    pub order: Order,
    pub action: Action,
    /// When the first attempt was sent, in microseconds since the start of the sale.
    pub sent_us: u64,
    /// When the response to the last attempt arrived.
    pub answered_us: u64,
    /// All attempts but the last had an unknown outcome. They may take effect at any later time.
    pub attempts: u32,
    pub outcome: Outcome,
    /// The units that remained after a new reservation or a refusal, if the response says so.
    pub remaining: Option<u64>,
}

impl Call {
    pub fn answered(&self) -> Duration {
        Duration::from_micros(self.answered_us)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Reserve,
    Settle,
    Cancel,
    /// The last read, after the faults.
    Read,
}

/// The state of the order, according to a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Held,
    Paid,
    Cancelled,
    /// The reservation was refused.
    SoldOut,
    /// There is no such order.
    Missing,
}
