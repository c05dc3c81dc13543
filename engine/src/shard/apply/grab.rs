//! Applies and reverts the record of a grab: takes its units from the stock, and stores its order.

use super::units::Units;
use crate::log::record::GrantRecord;
use crate::model::order::{GrantedItem, OrderExtras, OrderState};
use crate::shard::state::numbers::OrderSlot;
use crate::shard::state::orders::{Line, NewOrder, stored_remaining};
use crate::shard::{ApplyError, Shard};

impl Shard {
    /// Stores the order. Unless it is waiting, moves the units of each item from remaining to held.
    pub(super) fn place(
        &mut self,
        granted: &GrantRecord,
        state: OrderState,
        extras: Option<&OrderExtras>,
    ) -> Result<(), ApplyError> {
        let vacancy = self.vacancy(&granted.order_id)?;

        let mut lines = smallvec::SmallVec::<Line, 1>::new();
        for item in &granted.items {
            let number = self.number(&item.promotion_id)?;
            let mut line = Line { promotion: number, quantity: item.quantity, ..Line::default() };

            // A waiting order gets its price when it is served.
            if state.holds_units() {
                self.move_units(number, item.quantity, Units::Remaining, Units::Held)?;
                let remaining = self.promotions[number].counters.remaining;
                line.remaining = stored_remaining(remaining);
                line.price = self.promotions.derived(number).price;
            }
            lines.push(line);
        }

        let order = NewOrder {
            order_id: &granted.order_id,
            vacancy,
            buyer: Some((&granted.pin, granted.ip, &granted.channel)),
            granted_at: granted.at,
            pay_within_ms: granted.pay_within_ms,
            state,
            cart: granted.cart.as_deref(),
            extras,
            checkout: granted.checkout(),
        };
        self.put_order(order, &mut lines)?;
        Ok(())
    }

    /// The inverse of [`Shard::place`].
    pub(super) fn unplace(
        &mut self,
        granted: &GrantRecord,
        state: OrderState,
    ) -> Result<(), ApplyError> {
        let slot = self.slot_in(&granted.order_id, state)?;
        if state.holds_units() {
            self.revert_granted_units(slot)?;
        }

        self.take_order(slot);
        Ok(())
    }

    /// Moves the units of an item from remaining to held.
    pub(crate) fn reserve_units(&mut self, item: &GrantedItem) -> Result<(), ApplyError> {
        let number = self.number(&item.promotion_id)?;
        self.move_units(number, item.quantity, Units::Remaining, Units::Held)
    }

    /// Undoes a grant: puts its units back in stock and lowers `granted`. `returned` is unchanged.
    pub(crate) fn revert_granted_units(&mut self, slot: OrderSlot) -> Result<(), ApplyError> {
        let lines: smallvec::SmallVec<Line, 1> = self.orders.lines(slot).collect();
        lines.iter().try_for_each(|line| {
            self.move_units(line.promotion, line.quantity, Units::Held, Units::Remaining)
        })
    }
}

/// The state in which a [`FlowRecord::Granted`] leaves its order. Only the former two-phase commit
/// wrote that record for an order over several shards.
pub(super) fn state_of(granted: &GrantRecord) -> OrderState {
    match granted.cart {
        Some(_) => OrderState::Tentative,
        None => OrderState::Held,
    }
}
