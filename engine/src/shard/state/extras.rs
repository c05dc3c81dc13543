//! The extras of a shard's orders, and the marks that a return adds to them.
//!
//! Invariant: the index by pin lists exactly the key owners of the stored extras.

use std::collections::{BTreeMap, BTreeSet};

use super::size::{entries_bytes, map_bytes};
use crate::ids::{Pin, PromotionId};
use crate::keys::OrderKey;
use crate::order::OrderExtras;
use crate::shard::Shard;

/// The extras of the orders that have any. An order's `Listing` is stored in its `OrderSlot`.
#[derive(Debug, Clone, Default)]
pub(crate) struct StoredExtras {
    by_slot: BTreeMap<u32, OrderExtras>,
    /// Each account in [`OrderKey::added_by`], with the slot of its order, for erasures.
    by_key_owner: BTreeSet<(Pin, u32)>,
}

/// Selects one of the lists of promotions that an order gets when it is returned.
type Marks = fn(&mut OrderExtras) -> &mut Vec<PromotionId>;

impl StoredExtras {
    pub(crate) fn get(&self, slot: u32) -> Option<&OrderExtras> {
        self.by_slot.get(&slot)
    }

    /// Adds the extras of an order that has none here.
    pub(crate) fn insert(&mut self, slot: u32, extras: OrderExtras) {
        let owners = extras.key_owners().map(|pin| (pin.clone(), slot));
        self.by_key_owner.extend(owners);
        self.by_slot.insert(slot, extras);
    }

    pub(crate) fn remove(&mut self, slot: u32) {
        let extras = self.by_slot.remove(&slot);
        for pin in extras.iter().flat_map(OrderExtras::key_owners) {
            self.by_key_owner.remove(&(pin.clone(), slot));
        }
    }

    /// The slots of the orders to which this account added a key after it had received them.
    pub(crate) fn slots_with_keys_of(&self, pin: &Pin) -> impl Iterator<Item = u32> {
        let own = (pin.clone(), 0)..=(pin.clone(), u32::MAX);
        self.by_key_owner.range(own).map(|(_, slot)| *slot)
    }

    /// The approximate memory. Each order is assumed to have one key or something of that size.
    pub(crate) fn bytes(&self) -> usize {
        map_bytes::<(OrderExtras, OrderKey)>(self.by_slot.len())
            + entries_bytes::<(Pin, u32)>(self.by_key_owner.len())
    }
}

impl Shard {
    /// Marks these promotions of an order that is about to be returned.
    pub(crate) fn mark(&mut self, slot: u32, marks: Marks, promotions: &[PromotionId]) {
        if !promotions.is_empty() {
            *marks(self.extras.by_slot.entry(slot).or_default()) = promotions.to_vec();
            self.orders.get_mut(slot).set_has_extras(true);
        }
    }

    /// Removes the marks of an order whose return is reverted.
    pub(crate) fn unmark(&mut self, slot: u32, marks: Marks) {
        let Some(extras) = self.extras.by_slot.get_mut(&slot) else {
            return;
        };
        marks(extras).clear();
        if extras.item_count() == 0 {
            self.extras.remove(slot);
            self.orders.get_mut(slot).set_has_extras(false);
        }
    }
}
