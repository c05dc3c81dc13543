//! The extras of a shard's orders, and the marks that a return adds to them.
//!
//! Invariant: the index by pin lists exactly the key owners of the stored extras.

use std::collections::{BTreeMap, BTreeSet};

use crate::ids::{Pin, PromotionId};
use crate::keys::OrderKey;
use crate::order::OrderExtras;
use crate::shard::state::numbers::OrderSlot;
use crate::shard::state::size::{entries_bytes, map_bytes};

/// The extras of the orders that have any. An order's `Listing` is stored in its `StoredOrder`.
#[derive(Debug, Clone, Default)]
pub(crate) struct StoredExtras {
    by_slot: BTreeMap<OrderSlot, OrderExtras>,
    /// Each account in [`OrderKey::added_by`], with the slot of its order, for erasures.
    by_key_owner: BTreeSet<(Pin, OrderSlot)>,
}

/// Selects one of the lists of promotions that an order gets when it is returned.
pub(super) type Marks = fn(&mut OrderExtras) -> &mut Vec<PromotionId>;

impl StoredExtras {
    pub(crate) fn get(&self, slot: OrderSlot) -> Option<&OrderExtras> {
        self.by_slot.get(&slot)
    }

    /// Adds the extras of an order that has none here.
    pub(crate) fn insert(&mut self, slot: OrderSlot, extras: OrderExtras) {
        let owners = extras.key_owners().map(|pin| (pin.clone(), slot));
        self.by_key_owner.extend(owners);
        self.by_slot.insert(slot, extras);
    }

    pub(crate) fn remove(&mut self, slot: OrderSlot) {
        let extras = self.by_slot.remove(&slot);
        for pin in extras.iter().flat_map(OrderExtras::key_owners) {
            self.by_key_owner.remove(&(pin.clone(), slot));
        }
    }

    pub(crate) fn mark(&mut self, slot: OrderSlot, marks: Marks, promotions: &[PromotionId]) {
        *marks(self.by_slot.entry(slot).or_default()) = promotions.to_vec();
    }

    /// Clears the marks, and removes the extras if nothing else is in them.
    pub(crate) fn unmark(&mut self, slot: OrderSlot, marks: Marks) {
        if let Some(extras) = self.by_slot.get_mut(&slot) {
            marks(extras).clear();
            if extras.item_count() == 0 {
                self.remove(slot);
            }
        }
    }

    /// The slots of the orders to which this account added a key after it had received them.
    pub(crate) fn slots_with_keys_of(&self, pin: &Pin) -> impl Iterator<Item = OrderSlot> {
        let own = (pin.clone(), OrderSlot::MIN)..=(pin.clone(), OrderSlot::MAX);
        self.by_key_owner.range(own).map(|(_, slot)| *slot)
    }

    /// The approximate memory. Each order is assumed to have one key or something of that size.
    pub(crate) fn bytes(&self) -> usize {
        map_bytes::<(OrderExtras, OrderKey)>(self.by_slot.len())
            + entries_bytes::<(Pin, OrderSlot)>(self.by_key_owner.len())
    }
}
