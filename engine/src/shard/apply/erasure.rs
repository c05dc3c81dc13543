//! Applies and reverts the records that erase a buyer's account. Each order is removed and then
//! inserted again without the account. This updates every index that refers to the account.

use super::direction::Direction;
use crate::log::erasure::{ERASED_IP, ErasedPins, OrdersErased, PinErased, PinHash};
use crate::model::order::SubOrder;
use crate::shard::read::digest;
use crate::shard::state::numbers::OrderSlot;
use crate::shard::{ApplyError, Shard};

impl Shard {
    /// The erased accounts. Only [`ERASED_PINS_SHARD`](crate::erasure::ERASED_PINS_SHARD) has any.
    pub fn erased_pins(&self) -> &ErasedPins {
        &self.erased_pins
    }

    pub(crate) fn erase_orders(&mut self, erased: &OrdersErased) -> Result<(), ApplyError> {
        erased
            .orders
            .iter()
            .try_for_each(|order| self.reinsert_order(&order.before.without(&erased.pin)))
    }

    pub(crate) fn unerase_orders(&mut self, erased: &OrdersErased) -> Result<(), ApplyError> {
        erased.orders.iter().rev().try_for_each(|order| self.reinsert_order(&order.before))
    }

    fn reinsert_order(&mut self, order: &SubOrder) -> Result<(), ApplyError> {
        self.take_order(self.slot_in(&order.order_id, order.state)?);
        self.restore_order(order)
    }

    /// Adds an account to the erased accounts, or reverts that.
    pub(crate) fn erase_pin(
        &mut self,
        erased: &PinErased,
        direction: Direction,
    ) -> Result<(), ApplyError> {
        let (from, to) = direction.orient(erased.before, Some(erased.through));
        if self.set_erased_pin(erased.hash, to) == from {
            Ok(())
        } else {
            Err(ApplyError::WrongErasure)
        }
    }

    /// Changes an entry of the erased accounts and updates the digest. Returns the previous entry.
    pub(crate) fn set_erased_pin(&mut self, hash: PinHash, through: Option<u64>) -> Option<u64> {
        let before = self.erased_pins.set(hash, through);
        let term = |through: Option<u64>| through.map_or(0, |through| hash.digest_term(through));
        self.digest = self.digest.wrapping_sub(term(before)).wrapping_add(term(through));
        before
    }

    /// What the erasure of an order adds to the digest, or 0 if the order is not erased.
    pub(crate) fn erasure_term(&self, slot: OrderSlot) -> u64 {
        let order = self.orders.get(slot);
        if order.tombstone() || self.order_at(slot).ip() != ERASED_IP {
            return 0;
        }
        digest::erased_order_term(self.orders.id_bytes(slot))
    }
}
