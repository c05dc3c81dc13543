//! Usage per promotion and pin or IP address: the units in live orders, and the number of orders
//! that expired unpaid.
//!
//! Invariant: an entry's `units` is the sum over its orders that count towards limits. `unpaid` is
//! the number of its expired orders that are not purged yet. An entry exists while any order refers
//! to it, even a returned order, because the entry stores that order's pin or address.

use std::hash::{BuildHasher, Hash, Hasher};

use foldhash::SharedSeed;
use foldhash::quality::SeedableRandomState;

use super::holders::UsageKind;
use super::index::{Index, PARTITION_BITS, Search, Vacancy, tag_of_hash};
use super::orders::NONE;
use super::slab::Slab;
use super::texts::{TextAddress, Texts};
use crate::ids::ERASED_PIN;

/// The distance between the tags of one key in consecutive promotions. It is 2³² divided by the
/// golden ratio, which spreads them evenly.
const SPREAD_TAG_STEP: u32 = 0x9e37_79b9;

/// The same distance for a pin. It leaves the bits that select a partition unchanged, so all
/// entries of a pin are in one partition. See [`Usages::entries_of_pin`].
const PIN_TAG_STEP: u32 = SPREAD_TAG_STEP >> PARTITION_BITS << PARTITION_BITS;

/// The inverse of that step's upper half, modulo 2¹⁶. It converts a tag offset to a promotion.
const PIN_TAG_STEP_INVERSE: u32 = 0x7787;

const _: () = assert!(PIN_TAG_STEP.wrapping_mul(PIN_TAG_STEP_INVERSE) == 1 << PARTITION_BITS);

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

/// The usage of all pins, or of all ips, of a shard.
#[derive(Debug, Clone)]
pub(crate) struct Usages {
    slots: Slab<Usage>,
    index: Index,
    tag_step: u32,
}

impl Usages {
    pub(crate) fn new(kind: UsageKind) -> Self {
        Usages {
            slots: Slab::new(),
            index: Index::new(),
            tag_step: match kind {
                UsageKind::Pin => PIN_TAG_STEP,
                UsageKind::Ip => SPREAD_TAG_STEP,
            },
        }
    }

    /// The hash of a key within a promotion.
    fn hash(&self, hasher: &KeyHasher, promotion: u32, key: &[u8]) -> u64 {
        #[cfg(test)]
        KEY_HASHES.set(KEY_HASHES.get() + 1);
        // The placeholder may be in every promotion, and no erasure searches for it.
        let is_erased = key == ERASED_PIN.as_bytes();
        let step = if is_erased {
            SPREAD_TAG_STEP
        } else {
            self.tag_step
        };
        let offset = u64::from(promotion.wrapping_mul(step)) << 32;
        hasher.hash(key).wrapping_add(offset)
    }

    fn find(&self, texts: &Texts, hash: u64, promotion: u32, key: &[u8]) -> Result<u32, Vacancy> {
        self.index.find_or_vacancy(hash, |slot| {
            let usage = self.slots.get(slot);
            usage.promotion == promotion && texts.get(usage.key) == key
        })
    }

    /// The entry of `key` in a promotion, if any order refers to it.
    pub(crate) fn entry(
        &self,
        hasher: &KeyHasher,
        texts: &Texts,
        promotion: u32,
        key: &[u8],
    ) -> Option<u32> {
        let hash = self.hash(hasher, promotion, key);
        self.find(texts, hash, promotion, key).ok()
    }

    /// The entries of a pin in all promotions, each with its promotion. The promotion numbers must
    /// be below `promotions_end`. The order of the entries does not depend on the hash seed.
    ///
    /// This scans the tags of one partition. If an entry belongs to the pin, its tag encodes the
    /// low bits of its promotion number. Entries with other tags are skipped without being read.
    pub(crate) fn entries_of_pin(
        &self,
        hasher: &KeyHasher,
        texts: &Texts,
        key: &[u8],
        promotions_end: usize,
    ) -> impl Iterator<Item = (u32, u32)> {
        let hash = self.hash(hasher, 0, key);
        let may_match = move |tag: u32| {
            let offset = tag.wrapping_sub(tag_of_hash(hash));
            let promotion = offset.wrapping_mul(PIN_TAG_STEP_INVERSE) >> PARTITION_BITS;
            offset.trailing_zeros() >= PARTITION_BITS && (promotion as usize) < promotions_end
        };
        let entries = self.index.partition(hash);
        entries
            .filter(move |&(tag, slot)| may_match(tag) && self.key(texts, slot) == key)
            .map(|(_, slot)| (slot, self.slots.get(slot).promotion))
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
        let hash = self.hash(hasher, promotion, key);
        let vacancy = match self.find(texts, hash, promotion, key) {
            Ok(slot) => {
                self.slots.get_mut(slot).orders += 1;
                return slot;
            }
            Err(vacancy) => vacancy,
        };
        let key = texts.insert(key);
        let slot = self.slots.insert(Usage {
            key,
            promotion,
            units: 0,
            orders: 1,
            unpaid: 0,
            latest: NONE,
        });
        self.index.fill(vacancy, slot);
        slot
    }

    /// Decrements the entry's reference count, and removes the entry at zero.
    pub(crate) fn release(&mut self, hasher: &KeyHasher, texts: &mut Texts, slot: u32) {
        let usage = self.slots.get_mut(slot);
        usage.orders -= 1;
        if usage.orders == 0 {
            assert!(usage.units == 0, "an entry without orders has no units");
            let usage = self.slots.remove(slot);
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
        self.len() * (size_of::<Usage>() + super::index::INDEX_BYTES_PER_ENTRY)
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
            .map(|slot| (slot, self.slots.get(slot)))
            .filter(|(_, usage)| usage.units > 0)
            .map(|(slot, usage)| (slot, usage.promotion, texts.get(usage.key), usage.units))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_or_the_placeholder_in_many_promotions_fills_no_partition() {
        for (kind, key) in [(UsageKind::Ip, "10.1"), (UsageKind::Pin, ERASED_PIN)] {
            let (hasher, mut texts) = (KeyHasher::new(1), Texts::new());
            let (mut usages, key) = (Usages::new(kind), key.as_bytes());
            for promotion in 0..30_000 {
                usages.refer(&hasher, &mut texts, promotion, key);
            }
            let entries = usages.index.partition(usages.hash(&hasher, 0, key)).count();
            assert!(entries < 2_500, "{entries} for {kind:?}");
        }
    }
}
