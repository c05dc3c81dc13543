//! Usage per promotion and pin or IP address: the units in live orders, and the number of orders
//! that expired unpaid.
//!
//! An erasure must find a pin's entries in all promotions, without an extra insertion for each
//! grab. So the promotions form a fixed number of *groups*, and the hash index has one entry for
//! each pin and group: the *head*. If a pin buys from several promotions of one group, its further
//! entries are *overflow entries*. They are found through their head.
//!
//! Invariant: an entry's `units` is the sum over its orders that count towards limits. `unpaid` is
//! the number of its expired orders that are not purged yet. An entry exists while any order refers
//! to it, even a returned order, because the entry stores that order's pin or address. A head also
//! exists while it has overflow entries.

use std::collections::BTreeMap;

use crate::ids::are_equal;
use crate::shard::state::index::{INDEX_BYTES_PER_ENTRY, Index, KeyHasher, Search, Vacancy};
use crate::shard::state::numbers::{PromotionNumber, UsageSlot};
use crate::shard::state::orders::Link;
use crate::shard::state::size::entries_bytes;
use crate::shard::state::slab::Slab;
use crate::shard::state::slot_map::SlotMap;
use crate::shard::state::texts::{TextAddress, Texts};

/// The distance between the tags of one key in consecutive groups. It is 2³² divided by the golden
/// ratio, which spreads them evenly.
const TAG_STEP: u32 = 0x9e37_79b9;

/// The number of promotion groups for pins, a power of two. With more groups, overflow entries are
/// rarer. But an erasure's first step reads one chain (see `chains`) for each group and shard.
pub(crate) const PIN_GROUPS: u32 = 64;

#[cfg(test)]
thread_local! {
    /// Counts the lookups of pins and addresses, for the tests of how work grows.
    pub(crate) static KEY_HASHES: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

#[derive(Debug, Clone, Copy, Default)]
struct Usage {
    key: TextAddress,
    promotion: PromotionNumber,
    units: u32,
    orders: u32,
    unpaid: u32,
    /// The front of the newest chain of orders that refer to this entry. See `chains`.
    latest: Link,
}

impl Usage {
    /// An entry without orders.
    fn new(key: TextAddress, promotion: PromotionNumber) -> Self {
        Usage { key, promotion, latest: Link::END, ..Usage::default() }
    }
}

/// The usage of all pins, or of all ips, of a shard.
#[derive(Debug, Clone)]
pub(super) struct Usages {
    hasher: KeyHasher,
    /// The pins or addresses.
    texts: Texts,
    slots: Slab<UsageSlot, Usage>,
    /// The heads, by key and group.
    index: Index,
    /// The overflow entries, by their head and their promotion.
    overflow: BTreeMap<(UsageSlot, PromotionNumber), UsageSlot>,
    /// The head of each overflow entry.
    heads: SlotMap<UsageSlot, UsageSlot>,
    /// The bits of a promotion's number that select its group.
    group_mask: u32,
}

impl Usages {
    /// The usage of pins, in this many groups of promotions.
    pub(super) fn of_pins(hasher: KeyHasher, groups: u32) -> Self {
        assert!(groups.is_power_of_two(), "a mask selects the group");
        Self::with_mask(hasher, groups - 1)
    }

    /// The usage of addresses. Nothing lists the entries of an address, so each promotion is its
    /// own group.
    pub(super) fn of_ips(hasher: KeyHasher) -> Self {
        Self::with_mask(hasher, u32::MAX)
    }

    fn with_mask(hasher: KeyHasher, group_mask: u32) -> Self {
        Usages {
            hasher,
            texts: Texts::new(),
            slots: Slab::new(),
            index: Index::new(),
            overflow: BTreeMap::new(),
            heads: SlotMap::new(),
            group_mask,
        }
    }

    /// The hash of a key within a promotion's group.
    fn hash(&self, promotion: PromotionNumber, key: &[u8]) -> u64 {
        #[cfg(test)]
        KEY_HASHES.set(KEY_HASHES.get() + 1);
        let offset = u64::from((promotion.0 & self.group_mask).wrapping_mul(TAG_STEP)) << 32;
        self.hasher.hash(key).wrapping_add(offset)
    }

    /// The head of `key` in a promotion's group.
    fn find_head(&self, promotion: PromotionNumber, key: &[u8]) -> Result<UsageSlot, Vacancy> {
        let hash = self.hash(promotion, key);
        let is_head = |slot| {
            let usage = self.slots.get(UsageSlot(slot));
            (usage.promotion.0 ^ promotion.0) & self.group_mask == 0
                && are_equal(self.texts.get(usage.key), key)
        };
        self.index.find_or_vacancy(hash, is_head).map(UsageSlot)
    }

    /// The entry for a promotion, among a head and its overflow entries.
    fn entry_under(&self, head: UsageSlot, promotion: PromotionNumber) -> Option<UsageSlot> {
        if self.promotion(head) == promotion {
            return Some(head);
        }
        self.overflow.get(&(head, promotion)).copied()
    }

    /// The entry of `key` in a promotion. It exists if any order refers to it.
    pub(super) fn entry(&self, promotion: PromotionNumber, key: &[u8]) -> Option<UsageSlot> {
        let head = self.find_head(promotion, key).ok()?;
        self.entry_under(head, promotion)
    }

    /// The heads of a pin in all groups. Their order does not depend on the hash seed.
    pub(super) fn heads_of_pin(&self, key: &[u8]) -> impl Iterator<Item = UsageSlot> {
        (0..=self.group_mask)
            .filter_map(move |group| self.find_head(PromotionNumber(group), key).ok())
    }

    /// The overflow entries of a head.
    pub(super) fn overflow_of(&self, head: UsageSlot) -> impl Iterator<Item = UsageSlot> {
        self.overflow
            .range((head, PromotionNumber::MIN)..=(head, PromotionNumber::MAX))
            .map(|(_, slot)| *slot)
    }

    pub(super) fn has_overflow(&self) -> bool {
        !self.overflow.is_empty()
    }

    /// The head of an overflow entry. For a head, this is the entry itself.
    pub(super) fn head_of(&self, slot: UsageSlot) -> UsageSlot {
        self.heads.get(slot).copied().unwrap_or(slot)
    }

    pub(super) fn promotion(&self, slot: UsageSlot) -> PromotionNumber {
        self.slots.get(slot).promotion
    }

    /// An entry's units in the orders that count towards limits.
    pub(super) fn units(&self, slot: UsageSlot) -> u32 {
        self.slots.get(slot).units
    }

    /// An entry's number of orders that expired unpaid.
    pub(super) fn unpaid(&self, slot: UsageSlot) -> u32 {
        self.slots.get(slot).unpaid
    }

    pub(super) fn texts(&self) -> &Texts {
        &self.texts
    }

    /// The number of orders that refer to an entry.
    pub(super) fn order_count(&self, slot: UsageSlot) -> usize {
        self.slots.get(slot).orders as usize
    }

    pub(super) fn latest(&self, slot: UsageSlot) -> Link {
        self.slots.get(slot).latest
    }

    /// Sets the newest order of an entry and returns the previous one.
    pub(super) fn set_latest(&mut self, slot: UsageSlot, order: Link) -> Link {
        std::mem::replace(&mut self.slots.get_mut(slot).latest, order)
    }

    /// A search for `key`: see [`Index::search`].
    pub(super) fn search(&self, promotion: PromotionNumber, key: &[u8]) -> Search<'_> {
        self.index.search(self.hash(promotion, key))
    }

    /// Increments the reference count of `key`, creating its entry if needed. Returns the entry's
    /// slot.
    pub(super) fn refer(&mut self, promotion: PromotionNumber, key: &[u8]) -> UsageSlot {
        let slot = match self.find_head(promotion, key) {
            Ok(head) => self
                .entry_under(head, promotion)
                .unwrap_or_else(|| self.add_overflow_entry(head, promotion)),
            Err(vacancy) => {
                let head = self.slots.insert(Usage::new(self.texts.insert(key), promotion));
                self.index.fill(vacancy, head.0);
                head
            }
        };

        self.slots.get_mut(slot).orders += 1;
        slot
    }

    /// Adds an entry that shares the stored key of its head.
    #[cold]
    fn add_overflow_entry(&mut self, head: UsageSlot, promotion: PromotionNumber) -> UsageSlot {
        let key = self.slots.get(head).key;
        let slot = self.slots.insert(Usage::new(key, promotion));
        self.overflow.insert((head, promotion), slot);
        self.heads.insert(slot, head);
        slot
    }

    /// Decrements the entry's reference count, and removes the entry once nothing needs it.
    pub(super) fn release(&mut self, slot: UsageSlot) {
        self.slots.get_mut(slot).orders -= 1;
        self.remove_if_unused(slot);
    }

    fn remove_if_unused(&mut self, slot: UsageSlot) {
        if self.order_count(slot) > 0 || self.overflow_of(slot).next().is_some() {
            return;
        }

        let usage = self.slots.remove(slot);
        assert!(usage.units == 0, "an entry without orders has no units");
        if let Some(head) = self.heads.remove(slot) {
            self.overflow.remove(&(head, usage.promotion));
            self.remove_if_unused(head);
        } else {
            let hash = self.hash(usage.promotion, self.texts.get(usage.key));
            self.index.remove(hash, slot.0);
            self.texts.remove(usage.key);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// The approximate memory of the entries and their keys.
    pub(super) fn bytes(&self) -> usize {
        self.len() * (size_of::<Usage>() + INDEX_BYTES_PER_ENTRY)
            + entries_bytes::<([u32; 3], [u32; 2])>(self.overflow.len())
            + self.texts.bytes()
    }

    /// Adds units to an entry. Waiting orders are not bounded by the stock, so the sum may wrap
    /// around. That cannot happen while a purchase limit is in effect.
    pub(super) fn add(&mut self, slot: UsageSlot, units: u32) {
        let usage = self.slots.get_mut(slot);
        usage.units = usage.units.wrapping_add(units);
    }

    /// Takes units from an entry.
    pub(super) fn subtract(&mut self, slot: UsageSlot, units: u32) {
        let usage = self.slots.get_mut(slot);
        usage.units = usage.units.wrapping_sub(units);
    }

    /// Increments or decrements the entry's count of expired orders.
    pub(super) fn count_unpaid(&mut self, slot: UsageSlot, add: bool) {
        let unpaid = &mut self.slots.get_mut(slot).unpaid;
        *unpaid = if add { *unpaid + 1 } else { *unpaid - 1 };
    }

    pub(super) fn key(&self, slot: UsageSlot) -> &[u8] {
        self.texts.get(self.slots.get(slot).key)
    }

    /// Slot, promotion, key and units of every entry with units, in no particular order. The cost
    /// does not depend on the entries that were removed.
    pub(super) fn iter(&self) -> impl Iterator<Item = (UsageSlot, PromotionNumber, &[u8], u32)> {
        self.index
            .slots()
            .map(UsageSlot)
            .chain(self.overflow.values().copied())
            .map(|slot| (slot, self.slots.get(slot)))
            .filter(|(_, usage)| usage.units > 0)
            .map(|(slot, usage)| (slot, usage.promotion, self.texts.get(usage.key), usage.units))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_in_many_promotions_fills_no_partition() {
        for mut usages in
            [Usages::of_ips(KeyHasher::new(1)), Usages::of_pins(KeyHasher::new(1), PIN_GROUPS)]
        {
            for promotion in 0..30_000 {
                usages.refer(PromotionNumber(promotion), b"same");
            }
            let entries = usages.index.largest_partition();
            let mask = usages.group_mask;
            assert!(entries < 2_500, "{entries} with mask {mask}");
        }
    }
}
