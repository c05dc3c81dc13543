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
use std::hash::{BuildHasher, Hash, Hasher};

use foldhash::SharedSeed;
use foldhash::quality::SeedableRandomState;

use super::index::{INDEX_BYTES_PER_ENTRY, Index, Search, Vacancy};
use super::orders::NONE;
use super::size::entries_bytes;
use super::slab::Slab;
use super::slot_map::SlotMap;
use super::texts::{TextAddress, Texts};

/// The distance between the tags of one key in consecutive groups. It is 2³² divided by the golden
/// ratio, which spreads them evenly.
const TAG_STEP: u32 = 0x9e37_79b9;

/// The number of promotion groups for pins, a power of two. With more groups, overflow entries are
/// rarer. But an erasure's first step reads one chain (see `holders`) for each group and shard.
pub(crate) const PIN_GROUPS: u32 = 64;

#[cfg(test)]
thread_local! {
    /// Counts the lookups of pins and addresses, for the tests of how work grows.
    pub(crate) static KEY_HASHES: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Hashes client-chosen keys with a secret seed, to prevent hash flooding.
#[derive(Debug, Clone)]
pub(crate) struct KeyHasher(SeedableRandomState);

impl KeyHasher {
    pub(crate) fn new(seed: u64) -> Self {
        KeyHasher(SeedableRandomState::with_seed(
            seed,
            SharedSeed::global_fixed(),
        ))
    }

    pub(crate) fn hash(&self, bytes: &[u8]) -> u64 {
        let mut hasher = self.0.build_hasher();
        hasher.write(bytes);
        hasher.finish()
    }

    /// The hash of a key with several parts.
    pub(crate) fn hash_value(&self, key: impl Hash) -> u64 {
        self.0.hash_one(key)
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Usage {
    key: TextAddress,
    promotion: u32,
    units: u32,
    orders: u32,
    unpaid: u32,
    /// The front of the newest chain of orders that refer to this entry. See `holders`.
    latest: u32,
}

impl Usage {
    /// An entry without orders.
    fn new(key: TextAddress, promotion: u32) -> Self {
        Usage {
            key,
            promotion,
            latest: NONE,
            ..Usage::default()
        }
    }
}

/// The usage of all pins, or of all ips, of a shard.
#[derive(Debug, Clone)]
pub(crate) struct Usages {
    slots: Slab<Usage>,
    /// The heads, by key and group.
    index: Index,
    /// The overflow entries, by their head and their promotion.
    overflow: BTreeMap<(u32, u32), u32>,
    /// The head of each overflow entry.
    heads: SlotMap<u32>,
    /// The bits of a promotion's number that select its group.
    group_mask: u32,
}

impl Usages {
    /// The usage of pins, in this many groups of promotions.
    pub(crate) fn of_pins(groups: u32) -> Self {
        assert!(groups.is_power_of_two(), "a mask selects the group");
        Self::with_mask(groups - 1)
    }

    /// The usage of addresses. Nothing lists the entries of an address, so each promotion is its
    /// own group.
    pub(crate) fn of_ips() -> Self {
        Self::with_mask(u32::MAX)
    }

    fn with_mask(group_mask: u32) -> Self {
        Usages {
            slots: Slab::new(),
            index: Index::new(),
            overflow: BTreeMap::new(),
            heads: SlotMap::new(),
            group_mask,
        }
    }

    /// The hash of a key within a promotion's group.
    fn hash(&self, hasher: &KeyHasher, promotion: u32, key: &[u8]) -> u64 {
        #[cfg(test)]
        KEY_HASHES.set(KEY_HASHES.get() + 1);
        let offset = u64::from((promotion & self.group_mask).wrapping_mul(TAG_STEP)) << 32;
        hasher.hash(key).wrapping_add(offset)
    }

    /// The head of `key` in a promotion's group.
    fn find_head(
        &self,
        hasher: &KeyHasher,
        texts: &Texts,
        promotion: u32,
        key: &[u8],
    ) -> Result<u32, Vacancy> {
        let hash = self.hash(hasher, promotion, key);
        self.index.find_or_vacancy(hash, |slot| {
            let usage = self.slots.get(slot);
            (usage.promotion ^ promotion) & self.group_mask == 0 && texts.get(usage.key) == key
        })
    }

    /// The entry for a promotion, among a head and its overflow entries.
    fn entry_under(&self, head: u32, promotion: u32) -> Option<u32> {
        if self.promotion(head) == promotion {
            return Some(head);
        }
        self.overflow.get(&(head, promotion)).copied()
    }

    /// The entry of `key` in a promotion. It exists if any order refers to it.
    pub(crate) fn entry(
        &self,
        hasher: &KeyHasher,
        texts: &Texts,
        promotion: u32,
        key: &[u8],
    ) -> Option<u32> {
        let head = self.find_head(hasher, texts, promotion, key).ok()?;
        self.entry_under(head, promotion)
    }

    /// The heads of a pin in all groups. Their order does not depend on the hash seed.
    pub(crate) fn heads_of_pin(
        &self,
        hasher: &KeyHasher,
        texts: &Texts,
        key: &[u8],
    ) -> impl Iterator<Item = u32> {
        (0..=self.group_mask)
            .filter_map(move |group| self.find_head(hasher, texts, group, key).ok())
    }

    /// The overflow entries of a head.
    pub(crate) fn overflow_of(&self, head: u32) -> impl Iterator<Item = u32> {
        let entries = self.overflow.range((head, 0)..=(head, u32::MAX));
        entries.map(|(_, slot)| *slot)
    }

    pub(crate) fn has_overflow(&self) -> bool {
        !self.overflow.is_empty()
    }

    /// The head of an overflow entry. For a head, this is the entry itself.
    pub(crate) fn head_of(&self, slot: u32) -> u32 {
        self.heads.get(slot).copied().unwrap_or(slot)
    }

    pub(crate) fn promotion(&self, slot: u32) -> u32 {
        self.slots.get(slot).promotion
    }

    /// An entry's units in live orders, and its number of orders that expired unpaid.
    pub(crate) fn used(&self, entry: Option<u32>) -> (u32, u32) {
        entry.map_or((0, 0), |slot| {
            let usage = self.slots.get(slot);
            (usage.units, usage.unpaid)
        })
    }

    /// The number of orders that refer to an entry.
    pub(crate) fn order_count(&self, slot: u32) -> usize {
        self.slots.get(slot).orders as usize
    }

    pub(crate) fn latest(&self, slot: u32) -> u32 {
        self.slots.get(slot).latest
    }

    /// Sets the newest order of an entry and returns the previous one.
    pub(crate) fn set_latest(&mut self, slot: u32, order: u32) -> u32 {
        std::mem::replace(&mut self.slots.get_mut(slot).latest, order)
    }

    /// A search for `key`: see [`Index::search`].
    pub(crate) fn search(&self, hasher: &KeyHasher, promotion: u32, key: &[u8]) -> Search<'_> {
        self.index.search(self.hash(hasher, promotion, key))
    }

    /// Increments the reference count of `key`, creating its entry if needed. Returns the entry's
    /// slot.
    pub(crate) fn refer(
        &mut self,
        hasher: &KeyHasher,
        texts: &mut Texts,
        promotion: u32,
        key: &[u8],
    ) -> u32 {
        let slot = match self.find_head(hasher, texts, promotion, key) {
            Ok(head) => self
                .entry_under(head, promotion)
                .unwrap_or_else(|| self.add_overflow_entry(head, promotion)),
            Err(vacancy) => {
                let head = self.slots.insert(Usage::new(texts.insert(key), promotion));
                self.index.fill(vacancy, head);
                head
            }
        };
        self.slots.get_mut(slot).orders += 1;
        slot
    }

    /// Adds an entry that shares the stored key of its head.
    #[cold]
    fn add_overflow_entry(&mut self, head: u32, promotion: u32) -> u32 {
        let key = self.slots.get(head).key;
        let slot = self.slots.insert(Usage::new(key, promotion));
        self.overflow.insert((head, promotion), slot);
        self.heads.insert(slot, head);
        slot
    }

    /// Decrements the entry's reference count, and removes the entry once nothing needs it.
    pub(crate) fn release(&mut self, hasher: &KeyHasher, texts: &mut Texts, slot: u32) {
        self.slots.get_mut(slot).orders -= 1;
        self.remove_if_unused(hasher, texts, slot);
    }

    fn remove_if_unused(&mut self, hasher: &KeyHasher, texts: &mut Texts, slot: u32) {
        if self.order_count(slot) > 0 || self.overflow_of(slot).next().is_some() {
            return;
        }
        let usage = self.slots.remove(slot);
        assert!(usage.units == 0, "an entry without orders has no units");
        if let Some(head) = self.heads.remove(slot) {
            self.overflow.remove(&(head, usage.promotion));
            self.remove_if_unused(hasher, texts, head);
        } else {
            let hash = self.hash(hasher, usage.promotion, texts.get(usage.key));
            self.index.remove(hash, slot);
            texts.remove(usage.key);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    /// The approximate memory of the entries, without their keys.
    pub(crate) fn bytes(&self) -> usize {
        self.len() * (size_of::<Usage>() + INDEX_BYTES_PER_ENTRY)
            + entries_bytes::<([u32; 3], [u32; 2])>(self.overflow.len())
    }

    /// Adds units to an entry. Waiting orders are not bounded by the stock, so the sum may wrap
    /// around. That cannot happen while a purchase limit is in effect.
    pub(crate) fn add(&mut self, slot: u32, units: u32) {
        let usage = self.slots.get_mut(slot);
        usage.units = usage.units.wrapping_add(units);
    }

    /// Takes units from an entry.
    pub(crate) fn subtract(&mut self, slot: u32, units: u32) {
        let usage = self.slots.get_mut(slot);
        usage.units = usage.units.wrapping_sub(units);
    }

    /// Increments or decrements the entry's count of expired orders.
    pub(crate) fn count_unpaid(&mut self, slot: u32, add: bool) {
        let unpaid = &mut self.slots.get_mut(slot).unpaid;
        *unpaid = if add { *unpaid + 1 } else { *unpaid - 1 };
    }

    pub(crate) fn key<'t>(&self, texts: &'t Texts, slot: u32) -> &'t [u8] {
        texts.get(self.slots.get(slot).key)
    }

    /// Slot, promotion, key and units of every entry with units, in no particular order. The cost
    /// does not depend on the entries that were removed.
    pub(crate) fn iter<'a>(
        &'a self,
        texts: &'a Texts,
    ) -> impl Iterator<Item = (u32, u32, &'a [u8], u32)> {
        self.index
            .slots()
            .chain(self.overflow.values().copied())
            .map(|slot| (slot, self.slots.get(slot)))
            .filter(|(_, usage)| usage.units > 0)
            .map(|(slot, usage)| (slot, usage.promotion, texts.get(usage.key), usage.units))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_in_many_promotions_fills_no_partition() {
        for mut usages in [Usages::of_ips(), Usages::of_pins(PIN_GROUPS)] {
            let (hasher, mut texts) = (KeyHasher::new(1), Texts::new());
            for promotion in 0..30_000 {
                usages.refer(&hasher, &mut texts, promotion, b"same");
            }
            let entries = usages.index.largest_partition();
            let mask = usages.group_mask;
            assert!(entries < 2_500, "{entries} with mask {mask}");
        }
    }
}
