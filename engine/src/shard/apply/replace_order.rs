//! Applies and reverts the replacement of a sub-order. That happens in an exchange, and when an
//! order of a waiting list is served or changed.

use super::direction::Direction::{self, Apply, Revert};
use super::units::Units;
use crate::log::record::OrderReplaced;
use crate::shard::{ApplyError, Shard};

impl Shard {
    /// Replaces the sub-order and moves the difference in units, or reverts that.
    pub(crate) fn replace_order(
        &mut self,
        replaced: &OrderReplaced,
        direction: Direction,
    ) -> Result<(), ApplyError> {
        let replace = |shard: &mut Self| shard.replace_sub_order(replaced, direction);
        self.noting_refunds(&replaced.after.order_id, direction, replace)
    }

    fn replace_sub_order(
        &mut self,
        replaced: &OrderReplaced,
        direction: Direction,
    ) -> Result<(), ApplyError> {
        let (before, after) = (replaced.before.as_ref(), Some(&replaced.after));
        let (old, new) = direction.orient(before, after);
        if let Some(old) = old {
            let slot = self.slot_in(&old.order_id, old.state)?;
            self.take_order(slot);
        }

        // If neither version of the order holds units, no units move and the default is unused.
        let held = after
            .into_iter()
            .chain(before)
            .map(|order| order.state)
            .find(|state| state.holds_units())
            .map_or(Units::Held, Units::of);

        for (promotion_id, before, after) in replaced.units() {
            let number = self.number(promotion_id)?;
            let units = before.abs_diff(after);
            // New units always pass through `Held`, even in a paid order, so they count as granted.
            let steps = match (after > before, direction) {
                (true, Apply) => [(Units::Remaining, Units::Held), (Units::Held, held)],
                (true, Revert) => [(held, Units::Held), (Units::Held, Units::Remaining)],
                (false, Apply) => [(held, held), (held, Units::Returned)],
                (false, Revert) => [(Units::Returned, held), (held, held)],
            };

            for (from, to) in steps.into_iter().filter(|(from, to)| from != to) {
                self.move_units(number, units, from, to)?;
            }
        }

        new.map_or(Ok(()), |new| self.restore_order(new))
    }
}
