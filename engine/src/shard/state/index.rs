//! A hash index from keys to slot numbers. An entry takes eight bytes, and the keys are stored
//! elsewhere.
//!
//! The index is partitioned by hash. Each partition uses ordered linear probing: it is an array
//! with gaps, sorted by *tag*, the upper half of the hash. An entry's *home* is its tag, scaled to
//! the size of the partition. The entry is at its home or to the right of it. So a search scans
//! right from the home until it meets a gap or a greater tag.
//!
//! An entry contains its tag, so a partition can be resized without reading any key: its entries
//! are copied in order. A partition grows by 50 % each time, so an entry is copied two to three
//! times on average. A request waits at most for the resize of one small partition.
//!
//! Invariant: a partition is sorted by tag, and there is no gap between an entry and its home.

/// The number of partitions of a large index.
pub(crate) const PARTITIONS: usize = 256;

/// The typical memory per entry. A partition is between 58 % and 88 % full while it grows.
pub(crate) const INDEX_BYTES_PER_ENTRY: usize = 12;

/// Extra positions at the end of a partition, for entries that collisions pushed past its nominal
/// size.
const SPILL: usize = 16;

/// The minimum nominal size of an allocated partition, in entries. A partition grows when it is
/// seven eighths full, and shrinks when it is less than one eighth full.
const HOMES_MIN: usize = 16;

/// How many cache lines a typical search or insertion reads, starting at the key's home position.
const LINES_AHEAD: usize = 2;

/// Marks an empty position. This value sorts after every entry. No entry can equal it, because
/// slots are below `u32::MAX`.
const GAP: u64 = u64::MAX;

/// An index of slots by the hash of their keys.
#[derive(Debug, Clone)]
pub(crate) struct Index {
    partitions: Vec<Partition>,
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

pub(super) fn tag_of_hash(hash: u64) -> u32 {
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

/// Selects a partition by the lower bits of the hash. Keys are spread unevenly on purpose: the last
/// partition gets twice as many as the first. So the partitions grow at different times, and a
/// growing partition can reuse the memory that the last resize freed.
fn partition_of(hash: u64, partitions: usize) -> usize {
    let share = hash & 0xffff;
    let bent = share + ((share * (0x1_0000 - share)) >> 16) / 3;
    usize::try_from((bent * partitions as u64) >> 16).expect("the partition number fits")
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
        (0..LINES_AHEAD)
            .filter_map(word)
            .fold(0, |all, word| all ^ word)
    }
}

impl Index {
    /// An empty index with the given number of partitions, from 1 to [`PARTITIONS`].
    pub(crate) fn new(partitions: usize) -> Self {
        Index {
            partitions: vec![Partition::default(); partitions],
        }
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

    /// The tag and the slot of each entry in the partition that this hash selects.
    pub(crate) fn partition(&self, hash: u64) -> impl Iterator<Item = (u32, u32)> {
        self.search(hash).partition.tags_and_slots()
    }

    /// All slots, in no particular order.
    pub(crate) fn slots(&self) -> impl Iterator<Item = u32> {
        let entries = self.partitions.iter().flat_map(Partition::tags_and_slots);
        entries.map(|(_, slot)| slot)
    }

    /// Prepares a search for this hash without reading the partition.
    pub(crate) fn search(&self, hash: u64) -> Search<'_> {
        Search {
            partition: &self.partitions[partition_of(hash, self.partitions.len())],
            tag: tag_of_hash(hash),
        }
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
        assert!(
            is_insert_position,
            "the index must not change between a search and the insertion"
        );
        if partition.used * 8 >= partition.homes * 7 {
            partition.resize(partition.homes + partition.homes / 2);
            position = partition.position(tag_of_hash(hash));
        }
        partition.insert(position, entry);
    }

    pub(crate) fn remove(&mut self, hash: u64, slot: u32) {
        let partition = self.partition_mut(hash);
        let position = partition.find(tag_of_hash(hash), |other| other == slot);
        partition.remove(position.expect("every taken slot is in its index"));
    }

    fn partition_mut(&mut self, hash: u64) -> &mut Partition {
        let partitions = self.partitions.len();
        &mut self.partitions[partition_of(hash, partitions)]
    }
}

impl Partition {
    fn tags_and_slots(&self) -> impl Iterator<Item = (u32, u32)> {
        let entries = self.entries.iter().filter(|entry| **entry != GAP);
        entries.map(|entry| (tag_of(*entry), slot_of(*entry)))
    }

    fn home(&self, tag: u32) -> usize {
        usize::try_from((u64::from(tag) * self.homes as u64) >> 32)
            .expect("the position is below the table size")
    }

    /// Finds the position of the entry that has this tag (the upper half of the hash) and whose
    /// slot satisfies `is`. If there is none, returns the position at which to insert one.
    fn find(&self, tag: u32, mut is: impl FnMut(u32) -> bool) -> Result<usize, usize> {
        // Every entry with a smaller tag is less than `least`. A gap is never less than it.
        let least = u64::from(tag) << 32;
        let mut position = self.home(tag);
        while self
            .entries
            .get(position)
            .is_some_and(|entry| *entry < least)
        {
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
        self.find(tag, |_| false)
            .unwrap_or_else(|position| position)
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
        let behind = (position + 1..).zip(&self.entries[position + 1..]);
        let length = behind.take_while(|entry| !at_home(*entry)).count();
        self.entries
            .copy_within(position + 1..=position + length, position);
        self.entries[position + length] = GAP;
        self.used -= 1;
        if self.homes > HOMES_MIN && self.used * 8 < self.homes {
            self.resize(self.homes / 4);
        }
    }

    /// Changes the nominal size to `homes`. Each entry moves as close to its new home as the sort
    /// order allows.
    fn resize(&mut self, homes: usize) {
        self.homes = HOMES_MIN.max(homes);
        let mut entries = vec![GAP; self.homes + SPILL];
        let mut free = 0;
        for entry in self.entries.iter().filter(|entry| **entry != GAP) {
            let position = self.home(tag_of(*entry)).max(free);
            if position >= entries.len() {
                entries.resize(position + SPILL, GAP);
            }
            entries[position] = *entry;
            free = position + 1;
        }
        self.entries = entries.into_boxed_slice();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Hashes with many collisions in their upper or lower half.
    fn hash_of(slot: u32) -> u64 {
        let tag = u64::from(slot % 97) * 0x0400_0000 + u64::from(slot / 500);
        tag << 32 | u64::from(slot % 3)
    }

    #[test]
    fn every_slot_is_found_until_it_is_removed() {
        let mut index = Index::new(PARTITIONS);
        let mut slots: Vec<u32> = Vec::new();
        // Grows to 3,000 slots and shrinks again, removing from the middle.
        for turn in 0..9_000u32 {
            if turn < 3_000 || turn % 3 == 0 && turn < 6_000 {
                index.insert(hash_of(turn), turn);
                slots.push(turn);
            } else if let Some(position) = (turn as usize * 31).checked_rem(slots.len()) {
                let slot = slots.swap_remove(position);
                index.remove(hash_of(slot), slot);
                assert_eq!(index.find(hash_of(slot), |other| other == slot), None);
            }
            if turn % 100 == 0 {
                for slot in &slots {
                    let found = index.find(hash_of(*slot), |other| other == *slot);
                    assert_eq!(found, Some(*slot), "in turn {turn}");
                }
                let used: usize = index
                    .partitions
                    .iter()
                    .map(|partition| partition.used)
                    .sum();
                assert_eq!(used, slots.len());
            }
        }
        assert!(slots.len() < 10, "{} are left", slots.len());
        assert!(
            index
                .partitions
                .iter()
                .all(|partition| partition.homes <= 80)
        );
    }

    #[test]
    fn entries_pushed_beyond_the_last_place_are_found() {
        let mut index = Index::new(1);
        // All hashes point to the last position, and each new entry pushes all earlier ones right.
        let hash = |slot: u32| u64::from(u32::MAX - slot) << 32;
        for slot in 0..200 {
            index.insert(hash(slot), slot);
            for slot in 0..=slot {
                assert_eq!(index.find(hash(slot), |other| other == slot), Some(slot));
            }
        }
        for slot in 0..200 {
            index.remove(hash(slot), slot);
            assert_eq!(index.find(hash(slot), |_| true), None);
        }
    }

    #[test]
    #[should_panic(expected = "must not change between a search")]
    fn a_vacancy_is_filled_before_anything_else_is_put_in() {
        let mut index = Index::new(1);
        let hash = 7 << 32;
        let vacancy = index.find_or_vacancy(hash, |_| true);
        let vacancy = vacancy.expect_err("it is empty");
        (0..9).for_each(|slot| index.insert(hash, slot));
        index.fill(vacancy, 9);
    }

    #[test]
    fn parts_stay_sorted_and_without_gaps_before_an_entry() {
        let mut index = Index::new(PARTITIONS);
        for slot in 0..2_000 {
            index.insert(hash_of(slot), slot);
        }
        for slot in (0..2_000).step_by(3) {
            index.remove(hash_of(slot), slot);
        }
        for partition in &index.partitions {
            let tags = partition.entries.iter().filter(|entry| **entry != GAP);
            assert!(tags.clone().map(|entry| tag_of(*entry)).is_sorted());
            for (position, entry) in partition
                .entries
                .iter()
                .enumerate()
                .filter(|(_, entry)| **entry != GAP)
            {
                let home = partition.home(tag_of(*entry));
                assert!(
                    home <= position
                        && partition.entries[home..position]
                            .iter()
                            .all(|entry| *entry != GAP)
                );
            }
        }
    }
}
