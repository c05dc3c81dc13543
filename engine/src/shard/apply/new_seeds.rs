//! Replaces the seeds of a shard's pending draws.
//!
//! Invariant: waiting orders stay sorted by the current seed of their draw.

use std::sync::Arc;

use crate::model::order::OrderState;
use crate::model::promotion::Terms;
use crate::shard::Shard;

impl Shard {
    /// Calls `reseed` with all terms that the shard stores for a promotion with a pending draw. It
    /// must change nothing but the seed.
    pub(crate) fn reseed_pending_draws(&mut self, reseed: impl Fn(&mut Arc<Terms>)) {
        let numbers: Vec<_> = self
            .promotions
            .iter()
            .filter(|(_, promotion)| promotion.terms.pending_draw().is_some())
            .map(|(number, _)| number)
            .collect();

        for number in numbers {
            let slots: Vec<_> = self.waiting.slots_with(number).collect();
            let index = |shard: &mut Self, add| {
                for slot in &slots {
                    if let OrderState::Waiting { ticket } = shard.orders.get(*slot).state() {
                        shard.index_waiting(*slot, ticket, add);
                    }
                }
            };

            index(self, false);
            reseed(&mut self.promotions[number].terms);
            reseed(&mut self.promotions[number].created_terms);
            index(self, true);

            let id = &self.promotions[number].id;
            if let Some(mut statement) = self.plans.get(id).cloned() {
                reseed(&mut statement.terms);
                self.plans.set(id, Some(statement));
            }
        }
    }
}
