//! A search for orders: which are looked for, and where it goes on. One command does a part of it.

use serde::{Deserialize, Serialize};

use crate::ids::{OrderId, Pin, PromotionId, ShardIndex, UnixMs};
use crate::limits::DEADLINE_BUCKET_MS_LOG2;

/// What becomes of an order, as callers name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OrderStage {
    /// Granted, waits for payment.
    Held,
    /// Paid.
    Confirmed,
    /// Given back.
    Returned,
}

impl OrderStage {
    /// All of them.
    pub const ALL: [OrderStage; 3] = [
        OrderStage::Held,
        OrderStage::Confirmed,
        OrderStage::Returned,
    ];

    /// Its name in the public contract.
    pub fn as_str(self) -> &'static str {
        match self {
            OrderStage::Held => "held",
            OrderStage::Confirmed => "confirmed",
            OrderStage::Returned => "returned",
        }
    }
}

/// Which orders are looked for; what is absent does not matter.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct OrderFilter {
    /// They have units of this promotion.
    pub promotion_id: Option<PromotionId>,
    /// This account has them.
    pub pin: Option<Pin>,
    /// What has become of them.
    pub state: Option<OrderStage>,
    /// They are held, and their time to pay ends before this.
    pub pay_before: Option<UnixMs>,
}

impl OrderFilter {
    /// Whether only orders fit that wait for payment.
    pub fn is_held_only(&self) -> bool {
        self.state == Some(OrderStage::Held) || self.pay_before.is_some()
    }
}

/// Where a search goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Position {
    /// Among the orders whose time to pay ends at about the same time.
    Due {
        /// Numbers grow with the time.
        bucket: u64,
        /// The shard.
        shard_index: ShardIndex,
        /// The order; absent at the beginning of a shard's.
        slot: Option<u32>,
    },
    /// Among all orders.
    Slot {
        /// The shard.
        shard_index: ShardIndex,
        /// The order.
        slot: u32,
    },
}

impl Position {
    /// All held orders whose time to pay ends before this were found on the way here.
    pub fn held_are_found_before(self) -> UnixMs {
        match self {
            Position::Due { bucket, .. } => {
                let buckets_before = bucket.saturating_sub(1);
                UnixMs(buckets_before.saturating_mul(1 << DEADLINE_BUCKET_MS_LOG2))
            }
            Position::Slot { .. } => UnixMs(u64::MAX),
        }
    }
}

/// A part of a search for orders.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderSearch {
    /// Which orders.
    pub filter: OrderFilter,
    /// Of those that are held, only the ones later than this, by the end of their time to pay and
    /// their id.
    pub after: Option<(UnixMs, Option<OrderId>)>,
    /// Where to go on; absent at the beginning.
    pub from: Option<Position>,
    /// Of those that are not held, at most so many.
    pub wanted: usize,
}
