//! The index finds its slots, and its partitions stay small.

use super::*;

/// Hashes with many collisions in their upper or lower half.
fn hash_of(slot: u32) -> u64 {
    let tag = u64::from(slot % 97) * 0x0400_0000 + u64::from(slot / 500);
    tag << 32 | u64::from(slot % 3)
}

#[test]
fn every_slot_is_found_until_it_is_removed() {
    let mut index = Index::new();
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
            let used: usize = index.partitions.iter().map(|partition| partition.used).sum();
            assert_eq!(used, slots.len());
        }
    }
    assert!(slots.len() < 10, "{} are left", slots.len());
    assert!(index.partitions.iter().all(|partition| partition.homes <= 80));
}

#[test]
fn entries_pushed_beyond_the_last_place_are_found() {
    let mut index = Index::new();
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
    let mut index = Index::new();
    let hash = 7 << 32;
    let vacancy = index.find_or_vacancy(hash, |_| true);
    let vacancy = vacancy.expect_err("it is empty");
    (0..9).for_each(|slot| index.insert(hash, slot));
    index.fill(vacancy, 9);
}

#[test]
fn parts_stay_sorted_and_without_gaps_before_an_entry() {
    let mut index = Index::new();
    for slot in 0..2_000 {
        index.insert(hash_of(slot), slot);
    }
    for slot in (0..2_000).step_by(3) {
        index.remove(hash_of(slot), slot);
    }
    for partition in &index.partitions {
        let tags = partition.entries.iter().filter(|entry| **entry != GAP);
        assert!(tags.clone().map(|entry| tag_of(*entry)).is_sorted());
        for (position, entry) in
            partition.entries.iter().enumerate().filter(|(_, entry)| **entry != GAP)
        {
            let home = partition.home(tag_of(*entry));
            assert!(
                home <= position
                    && partition.entries[home..position].iter().all(|entry| *entry != GAP)
            );
        }
    }
}

#[test]
fn no_partition_grows_with_the_index_and_all_are_merged_again() {
    const SLOTS: u32 = 150_000;
    let hasher = KeyHasher::new(7);
    let hash = |slot: u32| hasher.hash(&slot.to_le_bytes());
    let check = |index: &Index, slots: std::ops::Range<u32>| {
        let used = index.partitions.iter().map(|partition| partition.used);
        assert!(index.largest_partition() < PARTITION_ENTRIES * 9 / 4);
        assert_eq!((used.sum(), index.slots().count()), (slots.len(), slots.len()));
        for slot in slots {
            assert_eq!(index.find(hash(slot), |other| other == slot), Some(slot));
        }
    };
    let mut index = Index::new();
    for slot in 0..SLOTS {
        index.insert(hash(slot), slot);
        if slot % 21_000 == 0 {
            check(&index, 0..slot + 1);
        }
    }
    for slot in 0..SLOTS {
        index.remove(hash(slot), slot);
        if slot % 21_000 == 0 {
            check(&index, slot + 1..SLOTS);
        }
    }
    assert_eq!(index.partitions.len(), 1);
}
