//! Counts abandoned orders for the option `unpaid_counts_cancels`. An order is abandoned if its
//! buyer cancelled it before paying. A line with no units also counts if its order expires.
//!
//! A returned order does not show whether it had been paid. So an abandoned order is marked when it
//! is returned. It gets one mark for each of its promotions that has the option set at that time.
//!
//! Invariant: a line counts as expired or as abandoned, never as both.

use smallvec::SmallVec;

use crate::ids::PromotionId;
use crate::order::ReturnReason;
use crate::promotion::Promotion;
use crate::shard::Shard;
use crate::shard::state::orders::Line;

impl Promotion {
    /// Whether returning a held order with `units` of this promotion marks the order as abandoned.
    pub(crate) fn is_abandoned_by(&self, reason: ReturnReason, units: u32) -> bool {
        self.terms.limits.unpaid_counts_cancels && reason.abandons_line(units > 0)
    }
}

impl Shard {
    /// Marks a held order that is about to be returned.
    pub(crate) fn mark_abandoned(&mut self, slot: u32, reason: ReturnReason) {
        let abandoned = |line: Line| {
            let promotion = self.promotion_at(line.promotion);
            let is_abandoned = promotion.is_abandoned_by(reason, line.quantity);
            is_abandoned.then(|| promotion.id.clone())
        };
        let abandoned: Vec<PromotionId> = self.lines(slot).filter_map(abandoned).collect();
        if !self.orders.get(slot).is_offer() {
            self.mark(slot, |extras| &mut extras.abandoned, &abandoned);
        }
    }

    /// Adds a returned order to its pin's counts of abandoned orders, or subtracts it.
    pub(super) fn count_abandoned(&mut self, slot: u32, add: bool) {
        let Some(extras) = self.extras_at(slot) else {
            return;
        };
        let is_marked = |line: &Line| {
            let id = &self.promotion_at(line.promotion).id;
            extras.abandoned.contains(id)
        };
        let lines: SmallVec<[Line; 1]> = self.lines(slot).filter(is_marked).collect();
        for line in lines {
            let orders = self.limit_usage.abandoned.entry(line.pin).or_default();
            *orders = if add { *orders + 1 } else { *orders - 1 };
            if *orders == 0 {
                self.limit_usage.abandoned.remove(&line.pin);
            }
        }
    }

    /// The abandoned orders of a pin, given the slot of its usage.
    pub(crate) fn abandoned_orders(&self, pin: Option<u32>) -> u32 {
        let orders = pin.and_then(|pin| self.limit_usage.abandoned.get(&pin));
        orders.copied().unwrap_or_default()
    }
}
