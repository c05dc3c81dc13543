//! What time alone brings about on one shard: payment deadlines and ends of promotions.

use crate::ids::{PromotionId, UnixMs};
use crate::limits::CLOCK_TOLERANCE_MS;
use crate::promotion::CloseReason;
use crate::record::{PromotionChanged, Record};
use crate::shard::Shard;
use crate::shard::state::promotions::Stage;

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

    /// The record that opens a promotion again which a wrong clock has closed: its end is still to
    /// come, even if it is `latest` by now. Leaders whose clocks are both right undo nothing of
    /// each other's. Once the record is applied the next one comes.
    pub fn ended_early(&self, now: UnixMs, latest: UnixMs) -> Option<Record> {
        let by_any_clock = latest.plus_ms(2 * CLOCK_TOLERANCE_MS);
        let promotion = self.promotions.run_out_after(by_any_clock).next()?;
        let changed = PromotionChanged {
            promotion_id: promotion.id.clone(),
            // Readers of flows know by its terms that it goes on.
            terms_before: Some(promotion.terms.clone()),
            terms_after: Some(promotion.terms.clone()),
            add_quantity: 0,
            stopped_before: promotion.stopped,
            stopped_after: promotion.stopped,
            at: now,
        };
        Some(Record::PromotionReopened {
            changed: Box::new(changed),
            ended_at: promotion.closed?.1,
        })
    }
}
