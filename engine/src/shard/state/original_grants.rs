//! The original grants of changed orders. See `change_order`.
//!
//! Invariant: the index by pin lists exactly the stored grants.

use std::collections::BTreeSet;

use super::size::entries_bytes;
use super::slot_map::SlotMap;
use crate::ids::Pin;
use crate::order::AsGranted;

#[derive(Debug, Clone)]
pub(crate) struct OriginalGrants {
    by_slot: SlotMap<AsGranted>,
    /// The original buyer and the slot of each order, for erasures.
    by_pin: BTreeSet<(Pin, u32)>,
}

impl OriginalGrants {
    pub(crate) fn new() -> Self {
        OriginalGrants {
            by_slot: SlotMap::new(),
            by_pin: BTreeSet::new(),
        }
    }

    pub(crate) fn get(&self, slot: u32) -> Option<&AsGranted> {
        self.by_slot.get(slot)
    }

    /// Adds the grant of an order that has none here.
    pub(crate) fn insert(&mut self, slot: u32, granted: AsGranted) {
        self.by_pin.insert((granted.pin.clone(), slot));
        self.by_slot.insert(slot, granted);
    }

    pub(crate) fn remove(&mut self, slot: u32) -> Option<AsGranted> {
        let granted = self.by_slot.remove(slot)?;
        self.by_pin.remove(&(granted.pin.clone(), slot));
        Some(granted)
    }

    /// The slots of the changed orders that were granted to this account.
    pub(crate) fn slots_of(&self, pin: &Pin) -> impl Iterator<Item = u32> {
        let grants = self
            .by_pin
            .range((pin.clone(), 0)..=(pin.clone(), u32::MAX));
        grants.map(|(_, slot)| *slot)
    }

    /// The approximate memory. The lists of items are assumed to be short.
    pub(crate) fn bytes(&self) -> usize {
        entries_bytes::<(u32, AsGranted)>(self.by_slot.len())
            + entries_bytes::<(Pin, u32)>(self.by_pin.len())
    }
}
