//! A hash index from keys to slot numbers. An entry takes eight bytes, and the keys are stored
//! elsewhere.
//!
//! An entry has a *tag*, the upper half of its key's hash. The tag's low bits select a partition.
//! As the index grows, its partitions are split one after the other (linear hashing). So their size
//! is bounded if the tags are spread evenly. A request waits at most for a copy of one or two
//! partitions.
//!
//! Each partition uses ordered linear probing: it is an array with gaps, sorted by tag. An entry's
//! *home* is its tag, scaled to the size of the partition. The entry is at its home or to the right
//! of it. So a search scans right from the home until it meets a gap or a greater tag. Copying a
//! partition keeps that order, and reads no key.
//!
//! Invariant: a partition is sorted by tag, and there is no gap between an entry and its home.

// Batched purchases mostly wait for the memory of these indexes, so tuning does not speed them up.
// Their profile is flat, and smaller batches, `runtime.threads = 2` and smaller memtables gained
// nothing in builds without PGO.
//
// An index of unordered cache lines was larger and no faster.

use std::hash::{BuildHasher, Hash, Hasher};

use foldhash::SharedSeed;
use foldhash::quality::SeedableRandomState;

/// When the average partition exceeds this many entries, the next partition is split. It has up to
/// twice as many. Partitions are merged below a quarter of this average.
const PARTITION_ENTRIES: usize = 1_024;

/// The maximum number of tag bits that select a partition. That is enough partitions for
/// `ORDERS_MAX` entries.
const PARTITION_BITS: u32 = 16;

/// The typical memory per entry. A partition is between 58 % and 88 % full while it grows.
pub(crate) const INDEX_BYTES_PER_ENTRY: usize = 12;

/// Extra positions at the end of a partition, for entries that collisions pushed past its nominal
/// size.
const SPILL: usize = 16;

/// The minimum nominal size of an allocated partition, in entries. A partition grows when it is
/// seven eighths full, and shrinks when it is less than one eighth full.
const HOMES_MIN: usize = 16;

/// How many cache lines a typical search or insertion reads, starting at the key's home position.
// Prefetching two lines gave an 8 % speedup. Three lines were 1 to 28 % slower.
const LINES_AHEAD: usize = 2;

/// Marks an empty position. This value sorts after every entry. No entry can equal it, because
/// slots are below `u32::MAX`.
const GAP: u64 = u64::MAX;

/// Hashes client-chosen keys with a secret seed, to prevent hash flooding. It does not stop an
/// attacker who can time single lookups. These hashes must never enter a record or a digest.
#[derive(Debug, Clone)]
pub(crate) struct KeyHasher(SeedableRandomState);

impl KeyHasher {
    pub(crate) fn new(seed: u64) -> Self {
        KeyHasher(SeedableRandomState::with_seed(seed, SharedSeed::global_fixed()))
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

/// An index of slots by the hash of their keys.
#[derive(Debug, Clone)]
pub(crate) struct Index {
    /// Never empty.
    partitions: Vec<Partition>,
    /// The tag bits that select a partition. Partitions that are not split yet ignore the top one.
    mask: usize,
    len: usize,
}

/// The position at which a missing key would be inserted.
#[derive(Debug)]
pub(crate) struct Vacancy {
    hash: u64,
    position: usize,
}

#[derive(Debug, Clone, Default)]
struct Partition {
    entries: Box<[u64]>,
    /// The number of positions that can be the home of a tag. `entries` is at least [`SPILL`]
    /// positions longer, for the entries that collisions have pushed past the last home.
    homes: usize,
    used: usize,
}

fn tag_of_hash(hash: u64) -> u32 {
    u32::try_from(hash >> 32).expect("the upper half of 64 bits")
}

fn tag_of(entry: u64) -> u32 {
    tag_of_hash(entry)
}

fn slot_of(entry: u64) -> u32 {
    u32::try_from(entry & u64::from(u32::MAX)).expect("the lower half of 64 bits")
}

/// The entry of a slot below `u32::MAX`.
fn entry_of(hash: u64, slot: u32) -> u64 {
    hash >> 32 << 32 | u64::from(slot)
}

fn home(tag: u32, homes: usize) -> usize {
    usize::try_from((u64::from(tag) * homes as u64) >> 32)
        .expect("the position is below the table size")
}

/// A prepared search: the key's partition and tag.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Search<'a> {
    partition: &'a Partition,
    tag: u32,
}

impl Search<'_> {
    /// Prefetches the partition's header, which points to its entries.
    pub(crate) fn prefetch_partition(self) -> u64 {
        self.partition.homes as u64
    }

    /// Prefetches the entries that a typical search or insertion reads.
    pub(crate) fn prefetch_entries(self) -> u64 {
        const LINE_ENTRIES: usize = 64 / size_of::<u64>();
        let home = self.partition.home(self.tag);
        let word = |line| self.partition.entries.get(home + line * LINE_ENTRIES);
        (0..LINES_AHEAD).filter_map(word).fold(0, |all, word| all ^ word)
    }
}

impl Index {
    pub(crate) fn new() -> Self {
        Index { partitions: vec![Partition::default()], mask: 0, len: 0 }
    }

    /// Finds the slot that has this hash and satisfies the predicate `is`.
    pub(crate) fn find(&self, hash: u64, is: impl FnMut(u32) -> bool) -> Option<u32> {
        self.find_or_vacancy(hash, is).ok()
    }

    /// Finds the slot that has this hash and satisfies the predicate `is`. If there is none,
    /// returns the position at which to insert one.
    pub(crate) fn find_or_vacancy(
        &self,
        hash: u64,
        is: impl FnMut(u32) -> bool,
    ) -> Result<u32, Vacancy> {
        let Search { partition, tag } = self.search(hash);
        match partition.find(tag, is) {
            Ok(position) => Ok(slot_of(partition.entries[position])),
            Err(position) => Err(Vacancy { hash, position }),
        }
    }

    #[cfg(test)]
    pub(crate) fn largest_partition(&self) -> usize {
        self.partitions.iter().map(|partition| partition.used).max().unwrap_or(0)
    }

    /// All slots, in no particular order.
    pub(crate) fn slots(&self) -> impl Iterator<Item = u32> {
        self.partitions.iter().flat_map(Partition::entries).map(slot_of)
    }

    /// Prepares a search for this hash without reading the partition.
    pub(crate) fn search(&self, hash: u64) -> Search<'_> {
        Search { partition: &self.partitions[self.partition_of(hash)], tag: tag_of_hash(hash) }
    }

    /// Adds a slot whose key is not in the index.
    pub(crate) fn insert(&mut self, hash: u64, slot: u32) {
        let Search { partition, tag } = self.search(hash);
        let position = partition.position(tag);
        self.fill(Vacancy { hash, position }, slot);
    }

    /// Inserts a slot at the position where the search for its key ended.
    ///
    /// # Panics
    /// If the index has changed since the search, and the position is no longer right for the key.
    pub(crate) fn fill(&mut self, Vacancy { hash, mut position }: Vacancy, slot: u32) {
        let partition = self.partition_mut(hash);
        let entry = entry_of(hash, slot);
        let is_insert_position = partition.is_insert_position(position, tag_of_hash(hash));
        assert!(is_insert_position, "the index must not change between a search and the insertion");

        if partition.used * 8 >= partition.homes * 7 {
            partition.resize();
            position = partition.position(tag_of_hash(hash));
        }
        partition.insert(position, entry);
        self.len += 1;

        let partitions = self.partitions.len();
        if self.len > partitions * PARTITION_ENTRIES && partitions < 1 << PARTITION_BITS {
            self.split();
        }
    }

    pub(crate) fn remove(&mut self, hash: u64, slot: u32) {
        let partition = self.partition_mut(hash);
        let position = partition.find(tag_of_hash(hash), |other| other == slot);
        partition.remove(position.expect("every taken slot is in its index"));

        self.len -= 1;
        if self.len < (self.partitions.len() - 1) * (PARTITION_ENTRIES / 4) {
            self.merge();
        }
    }

    fn partition_mut(&mut self, hash: u64) -> &mut Partition {
        let number = self.partition_of(hash);
        &mut self.partitions[number]
    }

    fn partition_of(&self, hash: u64) -> usize {
        let number = tag_of_hash(hash) as usize & self.mask;
        let exists = number < self.partitions.len();
        std::hint::select_unpredictable(exists, number, number & (self.mask >> 1))
    }

    /// Adds a partition, and moves half of its source's entries there. The source has the same
    /// number with the top bit cleared.
    #[cold]
    fn split(&mut self) {
        let bit = 1 << self.partitions.len().ilog2();
        let source = self.partitions.len() - bit;
        let half = |bits: usize| {
            let is_in_half = |tag| tag as usize & bit == bits;
            Partition::of_sorted(&self.partitions[source].entries_with(is_in_half))
        };

        let (kept, moved) = (half(0), half(bit));
        self.partitions[source] = kept;
        self.partitions.push(moved);
        self.mask |= bit;
    }

    /// Undoes the last split.
    #[cold]
    fn merge(&mut self) {
        let last = self.partitions.pop().expect("there are several partitions");
        let count = self.partitions.len();
        let target = &mut self.partitions[count - (1 << count.ilog2())];

        let mut entries: Vec<u64> = target.entries().chain(last.entries()).collect();
        entries.sort_by_key(|entry| tag_of(*entry));
        *target = Partition::of_sorted(&entries);
        self.mask = count.next_power_of_two() - 1;
    }
}

impl Partition {
    /// A partition of these entries, with room for half as many more. Each entry is as close to
    /// its home as the sort order allows.
    fn of_sorted(sorted: &[u64]) -> Self {
        let used = sorted.len();
        // Growing by a quarter instead of a half was 17 % slower.
        let homes = HOMES_MIN.max(used * 12 / 7);

        let mut entries = vec![GAP; homes + SPILL];
        let mut free = 0;
        for &entry in sorted {
            let position = home(tag_of(entry), homes).max(free);
            if position >= entries.len() {
                entries.resize(position + SPILL, GAP);
            }
            entries[position] = entry;
            free = position + 1;
        }

        Partition { entries: entries.into_boxed_slice(), homes, used }
    }

    fn entries(&self) -> impl Iterator<Item = u64> {
        self.entries.iter().copied().filter(|entry| *entry != GAP)
    }

    /// The entries whose tags are wanted. Gaps and tags are random, so this avoids branches.
    fn entries_with(&self, is_wanted: impl Fn(u32) -> bool) -> Vec<u64> {
        let mut wanted = vec![GAP; self.used + 1];
        let mut count = 0;
        for &entry in &self.entries {
            wanted[count] = entry;
            count += usize::from(entry != GAP) & usize::from(is_wanted(tag_of(entry)));
        }
        wanted.truncate(count);
        wanted
    }

    fn home(&self, tag: u32) -> usize {
        home(tag, self.homes)
    }

    /// Finds the position of the entry that has this tag (the upper half of the hash) and whose
    /// slot satisfies `is`. If there is none, returns the position at which to insert one.
    fn find(&self, tag: u32, mut is: impl FnMut(u32) -> bool) -> Result<usize, usize> {
        // Every entry with a smaller tag is less than `least`. A gap is never less than it.
        let least = u64::from(tag) << 32;
        let mut position = self.home(tag);
        while self.entries.get(position).is_some_and(|entry| *entry < least) {
            position += 1;
        }

        while let Some(&entry) = self.entries.get(position)
            && tag_of(entry) == tag
            && entry != GAP
        {
            if is(slot_of(entry)) {
                return Ok(position);
            }
            position += 1;
        }
        Err(position)
    }

    /// The position for a new entry with this tag: after all entries with a smaller or equal tag.
    fn position(&self, tag: u32) -> usize {
        self.find(tag, |_| false).unwrap_or_else(|position| position)
    }

    /// Whether an unsuccessful search for this tag ends at this position.
    fn is_insert_position(&self, position: usize, tag: u32) -> bool {
        let is_before = |entry: &u64| tag_of(*entry) <= tag && *entry != GAP;
        let home = self.home(tag);
        let follows = position == home || position > home && is_before(&self.entries[position - 1]);
        follows && !self.entries.get(position).is_some_and(is_before)
    }

    /// Inserts an entry and shifts the following entries right, up to the next gap. If there is no
    /// gap, the array is extended.
    fn insert(&mut self, position: usize, mut entry: u64) {
        self.used += 1;
        for other in &mut self.entries[position..] {
            entry = std::mem::replace(other, entry);
            if entry == GAP {
                return;
            }
        }
        self.entries = [&*self.entries, &[entry], &[GAP; SPILL]].concat().into();
    }

    /// Removes an entry and shifts the following entries left. Shifting stops at the next gap, or
    /// at the next entry that is already at its home position.
    fn remove(&mut self, position: usize) {
        let at_home = |(position, entry): (usize, &u64)| {
            *entry == GAP || self.home(tag_of(*entry)) == position
        };
        let length = (position + 1..)
            .zip(&self.entries[position + 1..])
            .take_while(|entry| !at_home(*entry))
            .count();

        self.entries.copy_within(position + 1..=position + length, position);
        self.entries[position + length] = GAP;
        self.used -= 1;

        if self.homes > HOMES_MIN && self.used * 8 < self.homes {
            self.resize();
        }
    }

    fn resize(&mut self) {
        *self = Partition::of_sorted(&self.entries_with(|_| true));
    }
}

#[cfg(test)]
mod tests;
