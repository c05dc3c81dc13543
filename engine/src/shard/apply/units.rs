//! Moves units between the counters of a promotion: remaining, held and confirmed.
//!
//! Invariant: a unit that leaves one counter enters another.

use crate::model::order::{OrderState, list_of};
use crate::shard::state::numbers::{OrderSlot, PromotionNumber};
use crate::shard::{ApplyError, Shard};

/// Where the units of an order are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Units {
    /// In stock, never granted.
    Remaining,
    /// In a tentative or held order.
    Held,
    /// In a paid order.
    Confirmed,
    /// Back in stock from a returned order.
    Returned,
}

impl Units {
    pub(crate) fn of(state: OrderState) -> Self {
        match state {
            OrderState::Tentative | OrderState::Held => Units::Held,
            OrderState::Confirmed { .. } => Units::Confirmed,
            OrderState::Returned { .. } => Units::Returned,
            OrderState::Waiting { .. } => Units::Remaining,
        }
    }
}

impl Shard {
    /// Moves an order, its units and its usage to another state.
    pub(crate) fn move_order(&mut self, slot: OrderSlot, to: OrderState) -> Result<(), ApplyError> {
        let from = self.orders.get(slot).state();
        let lines = list_of(self.orders.lines(slot));

        // No units move when a waiting order is closed, because it never held any.
        if from.holds_units() || to.holds_units() {
            let (from, to) = (Units::of(from), Units::of(to));
            for line in &lines {
                self.move_units(line.promotion, line.quantity, from, to)?;
            }
        }

        if from.live() != to.live() {
            self.buyers.count_usage(
                slot,
                if to.live() { to } else { from },
                to.live(),
                &self.orders,
                &self.promotions,
            );
        }

        self.change_state(slot, from, to);
        Ok(())
    }

    pub(crate) fn move_units(
        &mut self,
        number: PromotionNumber,
        quantity: u32,
        from: Units,
        to: Units,
    ) -> Result<(), ApplyError> {
        let quantity = u64::from(quantity);
        self.change_promotion_at(number, |promotion| {
            let counters = &mut promotion.counters;

            // Units count as granted when they leave the stock, and as returned when an order
            // releases them. Reverting a grant lowers `granted`, and reverting a return lowers
            // `returned`.
            match (from, to) {
                (Units::Remaining, Units::Held) => counters.granted += quantity,
                (Units::Held, Units::Remaining) => {
                    counters.granted = counters.granted.wrapping_sub(quantity);
                }
                (_, Units::Returned) => counters.returned += quantity,
                (Units::Returned, _) => {
                    counters.returned = counters.returned.wrapping_sub(quantity);
                }
                _ => {}
            }

            // Take the units from one counter, and add them to the other.
            for (units, add) in [(from, false), (to, true)] {
                let counter = match units {
                    Units::Remaining | Units::Returned => &mut counters.remaining,
                    Units::Held => &mut counters.held,
                    Units::Confirmed => &mut counters.confirmed,
                };

                let moved =
                    if add { counter.checked_add(quantity) } else { counter.checked_sub(quantity) };
                let Some(moved) = moved else { return false };
                *counter = moved;
            }
            true
        })
    }
}
