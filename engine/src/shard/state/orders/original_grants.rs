//! The original grants of changed orders. See `change_order`.
//!
//! Invariant: the index by pin lists exactly the stored grants.

use std::collections::BTreeSet;

use crate::ids::Pin;
use crate::model::order::AsGranted;
use crate::shard::state::numbers::OrderSlot;
use crate::shard::state::size::entries_bytes;
use crate::shard::state::slot_map::SlotMap;

#[derive(Debug, Clone)]
pub(crate) struct OriginalGrants {
    by_slot: SlotMap<OrderSlot, AsGranted>,
    /// The original buyer and the slot of each order, for erasures.
    by_pin: BTreeSet<(Pin, OrderSlot)>,
}

impl OriginalGrants {
    pub(crate) fn new() -> Self {
        OriginalGrants { by_slot: SlotMap::new(), by_pin: BTreeSet::new() }
    }

    pub(crate) fn get(&self, slot: OrderSlot) -> Option<&AsGranted> {
        self.by_slot.get(slot)
    }

    /// Adds the grant of an order that has none here.
    pub(crate) fn insert(&mut self, slot: OrderSlot, granted: AsGranted) {
        self.by_pin.insert((granted.pin.clone(), slot));
        self.by_slot.insert(slot, granted);
    }

    pub(crate) fn remove(&mut self, slot: OrderSlot) -> Option<AsGranted> {
        let granted = self.by_slot.remove(slot)?;
        self.by_pin.remove(&(granted.pin.clone(), slot));
        Some(granted)
    }

    /// The slots of the changed orders that were granted to this account.
    pub(crate) fn slots_of(&self, pin: &Pin) -> impl Iterator<Item = OrderSlot> {
        self.by_pin
            .range((pin.clone(), OrderSlot::MIN)..=(pin.clone(), OrderSlot::MAX))
            .map(|(_, slot)| *slot)
    }

    /// The approximate memory. The lists of items are assumed to be short.
    pub(crate) fn bytes(&self) -> usize {
        entries_bytes::<(u32, AsGranted)>(self.by_slot.len())
            + entries_bytes::<(Pin, OrderSlot)>(self.by_pin.len())
    }
}
