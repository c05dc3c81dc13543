//! Applies and reverts a change of an order: fewer units, another payment deadline or another pin.
//!
//! Invariant: if an order's pin or quantities have changed, the shard keeps its original grant. So
//! a retry of the grab is still recognised.

use super::direction::Direction::{self, Apply, Revert};
use super::units::Units;
use crate::log::record::OrderChanged;
use crate::model::order::{CartRole, Item};
use crate::shard::state::numbers::OrderSlot;
use crate::shard::{ApplyError, Shard};

impl Shard {
    /// Applies the change to this shard's sub-order, or reverts it.
    pub(crate) fn change_order(
        &mut self,
        changed: &OrderChanged,
        direction: Direction,
    ) -> Result<(), ApplyError> {
        let change = |shard: &mut Self| shard.change_sub_order(changed, direction);
        self.noting_refunds(&changed.order_id, direction, change)
    }

    fn change_sub_order(
        &mut self,
        changed: &OrderChanged,
        direction: Direction,
    ) -> Result<(), ApplyError> {
        let order_id = &changed.order_id;
        let state = changed.state;
        let slot = self.slot_in(order_id, state)?;

        let as_granted = self
            .orders
            .take_original_grant(slot)
            .unwrap_or_else(|| self.order_at(slot).current_grant());

        // The usage for limits is subtracted before the order changes, and added again afterwards.
        self.note_change_for_revenue(slot);
        self.buyers.count_for_limits(slot, false, &self.orders, &self.promotions);

        for item in changed.lines.iter().filter(|item| item.quantity > 0) {
            self.return_units(slot, item, Units::of(state), direction)?;
        }

        if let Some(items) = self.orders.cart_items_mut(slot) {
            for released in &changed.order_lines {
                let quantity = items
                    .iter_mut()
                    .find(|item| item.promotion_id == released.promotion_id)
                    .map(|item| &mut item.quantity);
                adjust_quantity(quantity, released.quantity, direction)
                    .ok_or_else(|| ApplyError::WrongState(order_id.clone()))?;
            }
        }

        if let Some((before, after)) = &changed.pin {
            let pin = direction.target(before, after);
            self.buyers.transfer(slot, pin, &mut self.orders, &self.promotions);
        }
        self.buyers.count_for_limits(slot, true, &self.orders, &self.promotions);

        if let Some((before, after)) = changed.pay_by {
            let pay_by = direction.target(before, after);
            self.orders.set_pay_by(slot, pay_by);
        }

        // Only the first sub-order keeps the original grant, and only while the order differs from
        // it.
        let is_other_shard =
            matches!(self.orders.cart(slot).map(|cart| &cart.role), Some(CartRole::Other { .. }));
        if !is_other_shard && as_granted != self.order_at(slot).current_grant() {
            self.orders.keep_original_grant(slot, as_granted);
        }

        Ok(())
    }

    /// Returns units of an order to stock, or reverts that.
    fn return_units(
        &mut self,
        slot: OrderSlot,
        item: &Item,
        held: Units,
        direction: Direction,
    ) -> Result<(), ApplyError> {
        let number = self.number(&item.promotion_id)?;
        let (from, to) = direction.orient(held, Units::Returned);
        self.move_units(number, item.quantity, from, to)?;

        let quantity = self.orders.line_mut(slot, number).map(|line| &mut line.quantity);
        adjust_quantity(quantity, item.quantity, direction)
            .ok_or_else(|| ApplyError::WrongState(self.orders.id(slot)))?;

        let line = self.orders.line(slot, number);
        self.buyers.count_units(line, item.quantity, direction == Revert, &self.promotions);
        Ok(())
    }
}

/// Subtracts `units` from an item's quantity, or reverts that. `None` if the item is missing or the
/// result is out of range.
fn adjust_quantity(quantity: Option<&mut u32>, units: u32, direction: Direction) -> Option<()> {
    let quantity = quantity?;
    *quantity = match direction {
        Apply => quantity.checked_sub(units)?,
        Revert => quantity.checked_add(units)?,
    };
    Some(())
}
