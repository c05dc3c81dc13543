//! The extras of a shard's orders, and the marks that a return adds to them.
//!
//! In some shops every order has a key or a pool, so both have compact tables. All other extras are
//! *rare*, and are stored as they are.
//!
//! Invariant: the rare extras are not empty, and have neither keys nor pools.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::keys::StoredKeys;
use crate::ids::PromotionId;
use crate::model::order::pool::PoolLink;
use crate::model::order::{Addition, OrderExtras};
use crate::shard::state::interner::Interner;
use crate::shard::state::numbers::OrderSlot;
use crate::shard::state::size::map_bytes;
use crate::shard::state::slot_map::SlotMap;

/// The extras of the orders that have any. An order's `Listing` is stored in its `StoredOrder`.
#[derive(Debug, Clone)]
pub(super) struct StoredExtras {
    keys: StoredKeys,
    pools: SlotMap<OrderSlot, Arc<[PoolLink]>>,
    pool_lists: Interner<PoolLink>,
    rare: BTreeMap<OrderSlot, Box<OrderExtras>>,
}

/// Selects one of the lists of promotions that an order gets when it is returned.
pub(super) type Marks = fn(&mut OrderExtras) -> &mut Vec<PromotionId>;

impl StoredExtras {
    pub(super) fn new() -> Self {
        StoredExtras {
            keys: StoredKeys::new(),
            pools: SlotMap::new(),
            pool_lists: Interner::new(),
            rare: BTreeMap::new(),
        }
    }

    pub(super) fn keys(&self) -> &StoredKeys {
        &self.keys
    }

    pub(super) fn pools(&self, slot: OrderSlot) -> &[PoolLink] {
        self.pools.get(slot).map_or(&[], |pools| pools)
    }

    pub(super) fn rare(&self, slot: OrderSlot) -> Option<&OrderExtras> {
        self.rare.get(&slot).map(Box::as_ref)
    }

    /// A copy of all extras of an order.
    pub(super) fn get(&self, slot: OrderSlot) -> OrderExtras {
        OrderExtras {
            keys: self.keys.get(slot),
            pools: self.pools(slot).to_vec(),
            ..self.rare(slot).cloned().unwrap_or_default()
        }
    }

    /// Adds the extras of an order that has none here.
    pub(super) fn insert(&mut self, slot: OrderSlot, extras: &OrderExtras) {
        if !extras.keys.is_empty() {
            self.keys.insert(slot, &extras.keys);
        }
        if !extras.pools.is_empty() {
            let pools = self.pool_lists.acquire(&extras.pools);
            self.pools.insert(slot, pools);
        }
        if extras.rare_item_count() > 0 {
            let rare = OrderExtras { keys: Vec::new(), pools: Vec::new(), ..extras.clone() };
            self.rare.insert(slot, Box::new(rare));
        }
    }

    pub(super) fn remove(&mut self, slot: OrderSlot) {
        self.keys.remove(slot);
        if let Some(pools) = self.pools.remove(slot) {
            self.pool_lists.release(&pools);
        }
        self.rare.remove(&slot);
    }

    pub(super) fn mark(&mut self, slot: OrderSlot, marks: Marks, promotions: &[PromotionId]) {
        *marks(self.rare.entry(slot).or_default()) = promotions.to_vec();
    }

    /// Clears the marks, and removes the rare extras if nothing else is in them.
    pub(super) fn unmark(&mut self, slot: OrderSlot, marks: Marks) {
        if let Some(extras) = self.rare.get_mut(&slot) {
            marks(extras).clear();
            if extras.rare_item_count() == 0 {
                self.rare.remove(&slot);
            }
        }
    }

    /// The approximate memory. Rare extras are assumed to be one addition, or of that size.
    pub(super) fn bytes(&self) -> usize {
        self.keys.bytes()
            + self.pools.bytes()
            + self.pool_lists.bytes()
            + map_bytes::<Box<OrderExtras>>(self.rare.len())
            + self.rare.len() * size_of::<(OrderExtras, Addition)>()
    }
}
