//! Time-driven changes of promotions: their draws and their ends.

use std::sync::Arc;

use crate::ids::{PromotionId, UnixMs};
use crate::limits::CLOCK_TOLERANCE_MS;
use crate::log::record::{FlowRecord, PromotionChanged};
use crate::model::promotion::{CloseReason, Terms};
use crate::shard::Shard;
use crate::shard::state::promotions::Promotions;

/// The records that become due for a shard's promotions as time passes.
pub struct ScheduleRules<'a> {
    promotions: &'a Promotions,
}

impl<'a> ScheduleRules<'a> {
    #[inline]
    pub fn of(shard: &'a Shard) -> Self {
        ScheduleRules { promotions: &shard.promotions }
    }

    /// At most `limit` records that close promotions whose end time has passed.
    pub fn ended(&self, now: UnixMs, limit: usize) -> Vec<FlowRecord> {
        let close = |promotion_id: &PromotionId| FlowRecord::PromotionClosed {
            promotion_id: promotion_id.clone(),
            reason: CloseReason::Ended,
            before: None,
            at: now,
        };
        self.promotions.ending_by(now).take(limit).map(|promotion| close(&promotion.id)).collect()
    }

    /// The record that performs one draw whose time has come. After the record is applied, the next
    /// call finds the next such draw.
    pub fn due_draw(&self, now: UnixMs) -> Option<FlowRecord> {
        let promotion = self.promotions.due_draw(now)?;
        let mut terms = Terms::clone(&promotion.terms);
        terms.draw.as_mut()?.drawn = true;

        Some(FlowRecord::PromotionChanged(Box::new(PromotionChanged {
            promotion_id: promotion.id.clone(),
            terms_before: Some(promotion.terms.clone()),
            terms_after: Some(Arc::new(terms)),
            add_quantity: 0,
            stopped_before: promotion.stopped,
            stopped_after: promotion.stopped,
            at: now,
        })))
    }

    /// The record that reopens a promotion that a fast clock ended too early. Such a promotion's
    /// end time is after `latest`, the latest possible current time. A margin for clock skew is
    /// added, so that a leader never reopens a promotion that another leader ended correctly. After
    /// the record is applied, the next call returns the next such promotion's record.
    pub fn ended_early(&self, now: UnixMs, latest: UnixMs) -> Option<FlowRecord> {
        let by_any_clock = latest.plus_ms(2 * CLOCK_TOLERANCE_MS);
        let promotion = self.promotions.timed_out_after(by_any_clock).next()?;

        let changed = PromotionChanged {
            promotion_id: promotion.id.clone(),
            // Flow consumers recognise a reopening by the terms in the record.
            terms_before: Some(promotion.terms.clone()),
            terms_after: Some(promotion.terms.clone()),
            add_quantity: 0,
            stopped_before: promotion.stopped,
            stopped_after: promotion.stopped,
            at: now,
        };
        Some(FlowRecord::PromotionReopened {
            changed: Box::new(changed),
            ended_at: promotion.closed?.1,
        })
    }
}
