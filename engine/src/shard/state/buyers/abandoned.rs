//! Counts abandoned orders for the option `unpaid_counts_cancels`. An order is abandoned if its
//! buyer cancelled it before paying. A line with no units also counts if its order expires.
//!
//! A returned order does not show whether it had been paid. So an abandoned order is marked when it
//! is returned. It gets one mark for each of its promotions that has the option set at that time.
//!
//! An order that is held again loses its state and its marks, and stores a count instead.
//!
//! Invariant: a line counts as expired or as abandoned, never as both.

use super::Buyers;
use crate::model::order::ReturnReason;
use crate::model::promotion::Promotion;
use crate::shard::state::numbers::{OrderSlot, UsageSlot};
use crate::shard::state::orders::{Line, Orders};
use crate::shard::state::promotions::Promotions;

impl Promotion {
    /// Whether returning a held order with `units` of this promotion marks the order as abandoned.
    pub(crate) fn is_abandoned_by(&self, reason: ReturnReason, units: u32) -> bool {
        self.terms.limits.unpaid_counts_cancels && reason.abandons_line(units > 0)
    }
}

impl Buyers {
    /// Adds a returned order to its pin's counts of abandoned orders, or subtracts it.
    pub(super) fn count_abandoned(
        &mut self,
        slot: OrderSlot,
        add: bool,
        orders: &Orders,
        promotions: &Promotions,
    ) {
        let Some(extras) = orders.rare_extras(slot) else {
            return;
        };

        let is_marked = |line: &Line| {
            let id = &promotions[line.promotion].id;
            extras.abandoned.contains(id)
        };
        for line in orders.lines(slot).filter(is_marked) {
            let count = self.limit_usage.abandoned.entry(line.pin).or_default();
            *count = if add { *count + 1 } else { *count - 1 };
            if *count == 0 {
                self.limit_usage.abandoned.remove(&line.pin);
            }
        }
    }

    /// Adds the unpaid earlier holds of an order to its pin's counts, or subtracts them.
    pub(super) fn count_earlier_unpaid(
        &mut self,
        slot: OrderSlot,
        add: bool,
        orders: &Orders,
        promotions: &Promotions,
    ) {
        let Some(extras) =
            orders.rare_extras(slot).filter(|extras| !extras.earlier_unpaid.is_empty())
        else {
            return;
        };

        let counts = &mut self.limit_usage.earlier_unpaid;
        for line in orders.lines(slot) {
            let holds =
                extras.earlier_unpaid_of(&promotions[line.promotion].id).map_or(0, u64::from);
            let count = counts.entry(line.pin).or_default();
            *count = if add { *count + holds } else { *count - holds };
            if *count == 0 {
                counts.remove(&line.pin);
            }
        }
    }

    /// How often a pin's orders were left unpaid and then held again.
    pub(crate) fn earlier_unpaid(&self, pin: UsageSlot) -> u64 {
        self.limit_usage.earlier_unpaid.get(&pin).copied().unwrap_or_default()
    }

    /// The abandoned orders of a pin, given the slot of its usage.
    pub(crate) fn abandoned_orders(&self, pin: UsageSlot) -> u32 {
        self.limit_usage.abandoned.get(&pin).copied().unwrap_or_default()
    }
}
