//! Applies and reverts a change of an order: fewer units, another payment deadline or another pin.
//!
//! Invariant: if an order's pin or quantities have changed, the shard keeps its original grant. So
//! a retry of the grab is still recognised.

use smallvec::SmallVec;

use super::moves::Units;
use crate::ids::Pin;
use crate::order::{AsGranted, CartRole, Item};
use crate::record::OrderChanged;
use crate::shard::state::holders::UsageKind;
use crate::shard::state::orders::Line;
use crate::shard::{ApplyError, Shard};

impl Shard {
    /// Applies the change to this shard's sub-order, or reverts it if `forward` is false.
    pub(crate) fn change_order(
        &mut self,
        changed: &OrderChanged,
        forward: bool,
    ) -> Result<(), ApplyError> {
        let change = |shard: &mut Self| shard.change_sub_order(changed, forward);
        self.noting_refunds(&changed.order_id, forward, change)
    }

    fn change_sub_order(
        &mut self,
        changed: &OrderChanged,
        forward: bool,
    ) -> Result<(), ApplyError> {
        let order_id = &changed.order_id;
        let state = changed.state;
        let slot = self.slot_in(order_id, state)?;
        let as_granted = self.as_granted.remove(slot);
        let as_granted = as_granted.unwrap_or_else(|| self.current_grant(slot));
        self.note_change_for_revenue(slot);
        self.count_for_limits(slot, false);
        for item in changed.lines.iter().filter(|item| item.quantity > 0) {
            self.return_units(slot, item, Units::of(state), forward)?;
        }
        let cart = self.carts.get_mut(slot);
        if let Some(CartRole::First { items }) = cart.map(|cart| &mut cart.role) {
            for back in &changed.order_lines {
                let item = items.iter_mut();
                let mut item = item.filter(|item| item.promotion_id == back.promotion_id);
                let quantity = item.next().map(|item| &mut item.quantity);
                adjust_quantity(quantity, back.quantity, forward)
                    .ok_or_else(|| ApplyError::WrongState(order_id.clone()))?;
            }
        }
        if let Some((before, after)) = &changed.pin {
            self.transfer_order(slot, if forward { after } else { before });
        }
        self.count_for_limits(slot, true);
        if let Some((before, after)) = changed.pay_by {
            let pay_by = if forward { after } else { before };
            self.leave_state(slot, state);
            let order = self.orders.get_mut(slot);
            order.pay_within_ms =
                u32::try_from(pay_by.ms_since(order.granted_at())).unwrap_or(u32::MAX);
            self.set_order_state(slot, state);
        }
        let is_other_shard = matches!(
            self.cart(slot).map(|cart| &cart.role),
            Some(CartRole::Other { .. })
        );
        if !is_other_shard && as_granted != self.current_grant(slot) {
            self.as_granted.insert(slot, as_granted);
        }
        Ok(())
    }

    /// Returns units of an order to stock, or reverts that if `forward` is false.
    fn return_units(
        &mut self,
        slot: u32,
        item: &Item,
        held: Units,
        forward: bool,
    ) -> Result<(), ApplyError> {
        let number = self.number(&item.promotion_id)?;
        let (from, to) = if forward {
            (held, Units::Returned)
        } else {
            (Units::Returned, held)
        };
        self.move_units(number, item.quantity, from, to)?;
        let quantity = self.line_mut(slot, number).map(|line| &mut line.quantity);
        adjust_quantity(quantity, item.quantity, forward)
            .ok_or_else(|| ApplyError::WrongState(self.order_id_at(slot)))?;
        let line = self.line_mut(slot, number).copied();
        let line = line.expect("the order has this line");
        self.count_units(line, item.quantity, !forward);
        Ok(())
    }

    fn transfer_order(&mut self, slot: u32, pin: &Pin) {
        let lines: SmallVec<[Line; 1]> = self.lines(slot).collect();
        for line in lines {
            self.register_buyer(line.promotion, pin, self.ip_of(slot));
            let (hasher, texts) = (&self.hasher, &mut self.texts);
            let new = self
                .pins
                .refer(hasher, texts, line.promotion, pin.as_bytes());
            self.pins.add(new, line.quantity);
            self.pins.subtract(line.pin, line.quantity);
            self.unchain(slot, line.promotion, UsageKind::Pin);
            self.pins.release(&self.hasher, &mut self.texts, line.pin);
            let changed = self.line_mut(slot, line.promotion);
            changed.expect("the order has this line").pin = new;
            self.chain_to_pin(slot, line.promotion);
        }
    }

    pub(crate) fn line_mut(&mut self, slot: u32, promotion: u32) -> Option<&mut Line> {
        let first = &mut self.orders.get_mut(slot).line;
        if first.promotion == promotion {
            return Some(first);
        }
        let more = self.more_lines.get_mut(slot)?;
        more.iter_mut().find(|line| line.promotion == promotion)
    }

    /// The order's current pin and items, for comparison with its original grant.
    fn current_grant(&self, slot: u32) -> AsGranted {
        AsGranted {
            pin: self.pin_of(slot),
            items: self.granted_items(slot),
        }
    }
}

/// Subtracts `units` from an item's quantity if `take` is true, and adds them otherwise. `None` if
/// the item is missing or the result is out of range.
fn adjust_quantity(quantity: Option<&mut u32>, units: u32, take: bool) -> Option<()> {
    let quantity = quantity?;
    *quantity = if take {
        quantity.checked_sub(units)?
    } else {
        quantity.checked_add(units)?
    };
    Some(())
}
