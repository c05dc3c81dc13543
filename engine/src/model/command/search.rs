//! The filters of searches, and the position of an order search. Each command runs one step.

use serde::{Deserialize, Serialize};

use crate::ids::{OrderId, Pin, PromotionId, ShardIndex, UnixMs};
use crate::limits::DEADLINE_BUCKET_MS_LOG2;
use crate::model::promotion::Promotion;

/// Selects promotions by the period of their sale, and by text.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromotionSearch {
    pub from: Option<UnixMs>,
    pub to: Option<UnixMs>,
    /// A part of the id, the title or a SKU, in lower case.
    pub text: String,
}

impl PromotionSearch {
    pub fn matches(&self, promotion: &Promotion) -> bool {
        let terms = &promotion.terms;
        let start = promotion.created_at.max(terms.starts_at.unwrap_or_default());
        let end = terms.ends_at.into_iter().chain(promotion.closed.map(|(_, at)| at)).min();

        let lasts_until = |from| start >= from || end.is_none_or(|end| end > from);
        let skus = terms.sku_ids.iter().map(String::as_str);
        let mut texts = [promotion.id.as_str(), &terms.title].into_iter().chain(skus);

        self.from.is_none_or(lasts_until)
            && self.to.is_none_or(|to| start < to)
            && texts.any(|text| text.to_lowercase().contains(&self.text))
    }
}

/// The state of an order, as the API names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OrderStage {
    /// Granted and awaiting payment.
    Held,
    Confirmed,
    Returned,
    /// On a waiting list.
    Waiting,
}

impl OrderStage {
    /// All states.
    pub const ALL: [OrderStage; 4] =
        [OrderStage::Held, OrderStage::Confirmed, OrderStage::Returned, OrderStage::Waiting];

    /// The state's name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            OrderStage::Held => "held",
            OrderStage::Confirmed => "confirmed",
            OrderStage::Returned => "returned",
            OrderStage::Waiting => "waiting",
        }
    }
}

/// Selects orders. A field that is `None` matches every order.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct OrderFilter {
    /// Only orders with units of this promotion, or with a refund for it.
    pub promotion_id: Option<PromotionId>,
    /// Only orders of this account.
    pub pin: Option<Pin>,
    /// Only orders in this state.
    pub state: Option<OrderStage>,
    /// Only held orders whose payment deadline is before this time.
    pub pay_before: Option<UnixMs>,
}

impl OrderFilter {
    pub fn is_held_only(&self) -> bool {
        self.state == Some(OrderStage::Held) || self.pay_before.is_some()
    }
}

/// The position at which a search continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Position {
    /// In a deadline bucket: the held orders whose deadlines are within the same 64 ms.
    Due {
        /// The bucket's number, which grows with the deadline.
        bucket: u64,
        shard_index: ShardIndex,
        /// The next order's slot, or `None` at the start of the shard's bucket.
        slot: Option<u32>,
    },
    /// In the scan of all slots, which finds the closed and the waiting orders.
    Slot {
        shard_index: ShardIndex,
        /// The next slot.
        slot: u32,
    },
    /// In the waiting list of the filter's promotion.
    Waiting {
        /// Continue at the first waiting order with at least this sort key. All replicas use the
        /// same keys.
        rank: [u64; 2],
    },
    /// In the search by the time of the grant, newest first.
    Newest(NewestPosition),
}

/// The next run of orders to read. A shard indexes its orders in runs, which it sorts by the time
/// of their latest grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewestPosition {
    /// The search has seen all orders that were granted after this time, and before it began.
    pub last: UnixMs,
    pub shard_index: ShardIndex,
    pub group: u32,
    /// The time of the previous step.
    pub scanned_at: Option<UnixMs>,
}

impl NewestPosition {
    pub const START: Self = NewestPosition {
        last: UnixMs(u64::MAX),
        shard_index: ShardIndex(u8::MAX),
        group: u32::MAX,
        scanned_at: None,
    };
}

impl Position {
    /// Returns a time. At this position, the search has already found all held orders with an
    /// earlier deadline.
    pub fn held_are_found_before(self) -> UnixMs {
        match self {
            Position::Due { bucket, .. } => {
                let buckets_before = bucket.saturating_sub(1);
                UnixMs(buckets_before.saturating_mul(1 << DEADLINE_BUCKET_MS_LOG2))
            }
            Position::Slot { .. } | Position::Waiting { .. } => UnixMs(u64::MAX),
            Position::Newest(_) => UnixMs(0),
        }
    }
}

/// One step of an order search.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderSearch {
    /// Selects the orders.
    pub filter: OrderFilter,
    /// Skips the held orders up to this deadline and order id. From [`Position::Newest`], it skips
    /// all orders down to this grant time and order id.
    pub after: Option<(UnixMs, Option<OrderId>)>,
    /// Where to continue. `None` starts the search.
    pub from: Option<Position>,
    /// The maximum number of closed orders to return. From [`Position::Newest`], it limits all
    /// orders, and the step returns the newest that it has seen.
    pub wanted: usize,
}
