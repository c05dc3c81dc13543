//! The limit keys of a shard's orders. An order stores only the hashes. It shares their promotions
//! and names with the other orders.
//!
//! Invariant: the index by pin lists exactly the owners of the stored keys.

use std::collections::BTreeSet;
use std::sync::Arc;

use compact_str::CompactString;
use smallvec::SmallVec;

use crate::ids::{Pin, PromotionId};
use crate::model::keys::{KeyHash, OrderKey};
use crate::shard::state::interner::Interner;
use crate::shard::state::numbers::OrderSlot;
use crate::shard::state::size::entries_bytes;
use crate::shard::state::slot_map::SlotMap;

#[derive(Debug, Clone)]
pub(crate) struct StoredKeys {
    by_slot: SlotMap<OrderSlot, Row>,
    labels: Interner<Label>,
    /// The memory of the hashes that do not fit into their rows.
    spilled_bytes: usize,
    /// Each account in [`OrderKey::added_by`], with the slot of its order, for erasures.
    by_owner: BTreeSet<(Pin, OrderSlot)>,
}

/// The keys of one order. Both lists have the same length.
#[derive(Debug, Clone)]
struct Row {
    labels: Arc<[Label]>,
    hashes: SmallVec<KeyHash, 1>,
}

/// An [`OrderKey`] without its hash.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Label {
    promotion_id: PromotionId,
    name: CompactString,
    added_by: Option<Box<Pin>>,
}

impl Row {
    fn owners(&self) -> impl Iterator<Item = Pin> {
        self.labels.iter().filter_map(|label| label.added_by.as_deref().cloned())
    }

    fn spilled_bytes(&self) -> usize {
        usize::from(self.hashes.spilled()) * size_of_val(self.hashes.as_slice())
    }
}

impl StoredKeys {
    pub(super) fn new() -> Self {
        StoredKeys {
            by_slot: SlotMap::new(),
            labels: Interner::new(),
            spilled_bytes: 0,
            by_owner: BTreeSet::new(),
        }
    }

    fn labelled(&self, slot: OrderSlot) -> impl Iterator<Item = (&Label, &KeyHash)> {
        self.by_slot.get(slot).into_iter().flat_map(|row| row.labels.iter().zip(&row.hashes))
    }

    /// The hashes of an order's keys, each with its promotion.
    pub(crate) fn hashes(&self, slot: OrderSlot) -> impl Iterator<Item = (&PromotionId, &KeyHash)> {
        self.labelled(slot).map(|(label, hash)| (&label.promotion_id, hash))
    }

    /// A copy of an order's keys.
    pub(crate) fn get(&self, slot: OrderSlot) -> Vec<OrderKey> {
        self.labelled(slot)
            .map(|(label, hash)| OrderKey {
                promotion_id: label.promotion_id.clone(),
                name: label.name.as_str().to_owned(),
                hash: *hash,
                added_by: label.added_by.clone(),
            })
            .collect()
    }

    /// The slots of the orders to which this account added a key after it had received them.
    pub(super) fn slots_of(&self, pin: &Pin) -> impl Iterator<Item = OrderSlot> {
        let keys_of_pin = (pin.clone(), OrderSlot::MIN)..=(pin.clone(), OrderSlot::MAX);
        self.by_owner.range(keys_of_pin).map(|(_, slot)| *slot)
    }

    /// Adds the keys of an order that has none here.
    pub(super) fn insert(&mut self, slot: OrderSlot, keys: &[OrderKey]) {
        let labels = keys.iter().map(|key| Label {
            promotion_id: key.promotion_id.clone(),
            name: CompactString::new(&key.name),
            added_by: key.added_by.clone(),
        });
        let row = Row {
            labels: self.labels.acquire(&labels.collect::<SmallVec<_, 2>>()),
            hashes: keys.iter().map(|key| key.hash).collect(),
        };

        self.by_owner.extend(row.owners().map(|pin| (pin, slot)));
        self.spilled_bytes += row.spilled_bytes();
        self.by_slot.insert(slot, row);
    }

    pub(super) fn remove(&mut self, slot: OrderSlot) {
        let Some(row) = self.by_slot.remove(slot) else {
            return;
        };

        self.labels.release(&row.labels);
        self.spilled_bytes -= row.spilled_bytes();
        for pin in row.owners() {
            self.by_owner.remove(&(pin, slot));
        }
    }

    /// The approximate memory.
    pub(super) fn bytes(&self) -> usize {
        self.by_slot.bytes()
            + self.labels.bytes()
            + self.spilled_bytes
            + entries_bytes::<(Pin, OrderSlot)>(self.by_owner.len())
    }
}
