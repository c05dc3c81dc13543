//! What time alone brings about on one shard: payment deadlines and ends of promotions.

use super::Shard;
use super::promotions::Stage;
use crate::ids::{PromotionId, UnixMs};
use crate::promotion::CloseReason;
use crate::record::Record;

impl Shard {
    /// The slot of an order whose payment deadline has passed. Once the order is closed the next
    /// one comes.
    pub fn first_due(&self, now: UnixMs) -> Option<u32> {
        self.deadlines.first_due(now)
    }

    /// Records that close promotions whose end has come, at most `limit`.
    pub fn ended(&self, now: UnixMs, limit: usize) -> Vec<Record> {
        let over = self.promotions.due(Stage::Open, now);
        let close = |promotion_id: &PromotionId| Record::PromotionClosed {
            promotion_id: promotion_id.clone(),
            reason: CloseReason::Ended,
            before: None,
            at: now,
        };
        over.take(limit)
            .map(|promotion| close(&promotion.id))
            .collect()
    }
}
