//! Values that only some slots of a slab have, such as the links of the orders that are carts.
//!
//! Invariant: each hash table covers a short range of slots, so no insertion or removal rehashes
//! more than [`CHUNK_SLOTS`] entries.

use std::hash::Hash;
use std::ops::Index;

use fxhash::FxHashMap;

use super::numbers::RowNumber;

/// The number of slots that one hash table covers. This equals the capacity of a table with 512
/// buckets, so the table wastes no memory when every order has a value.
const CHUNK_SLOTS: usize = 448;

#[derive(Debug, Clone)]
pub(crate) struct SlotMap<N, T> {
    chunks: Vec<FxHashMap<N, T>>,
    len: usize,
}

fn chunk_of(slot: impl RowNumber) -> usize {
    slot.index() / CHUNK_SLOTS
}

impl<N: RowNumber + Eq + Hash, T> SlotMap<N, T> {
    pub(crate) fn new() -> Self {
        SlotMap {
            chunks: Vec::new(),
            len: 0,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The approximate memory. A table that has grown is about two thirds full.
    pub(crate) fn bytes(&self) -> usize {
        self.len * size_of::<(N, T)>() * 3 / 2
    }

    pub(crate) fn get(&self, slot: N) -> Option<&T> {
        self.chunks.get(chunk_of(slot))?.get(&slot)
    }

    pub(crate) fn get_mut(&mut self, slot: N) -> Option<&mut T> {
        self.chunks.get_mut(chunk_of(slot))?.get_mut(&slot)
    }

    pub(crate) fn insert(&mut self, slot: N, value: T) {
        let chunk = chunk_of(slot);
        if chunk >= self.chunks.len() {
            self.chunks.resize_with(chunk, FxHashMap::default);
            // Expect as many values as in the range before, to avoid rehashing while it fills.
            let mut table = FxHashMap::default();
            table.reserve(self.chunks.last().map_or(0, FxHashMap::len));
            self.chunks.push(table);
        }
        self.len += usize::from(self.chunks[chunk].insert(slot, value).is_none());
    }

    /// Removes a value. A table that is mostly empty afterwards releases its memory.
    pub(crate) fn remove(&mut self, slot: N) -> Option<T> {
        let chunk = self.chunks.get_mut(chunk_of(slot))?;
        let removed = chunk.remove(&slot)?;
        self.len -= 1;
        if 16 * chunk.len() <= chunk.capacity() {
            chunk.shrink_to(2 * chunk.len());
        }
        Some(removed)
    }
}

impl<N: RowNumber + Eq + Hash, T> Index<N> for SlotMap<N, T> {
    type Output = T;

    fn index(&self, slot: N) -> &T {
        self.get(slot).expect("the order is marked as having one")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_table_grows_with_the_number_of_values_and_empty_ones_are_freed() {
        let largest = |map: &SlotMap<u32, u32>| map.chunks.iter().map(FxHashMap::capacity).max();
        let mut map = SlotMap::new();
        (0..20_000).for_each(|slot| map.insert(slot, slot + 1));
        assert_eq!((map.len(), largest(&map)), (20_000, Some(CHUNK_SLOTS)));
        assert!((0..20_000).all(|slot| map[slot] == slot + 1));
        assert!((0..20_000).all(|slot| map.remove(slot) == Some(slot + 1)));
        assert_eq!((map.len(), largest(&map)), (0, Some(0)));
        assert_eq!((map.get(7), map.get(u32::MAX)), (None, None));
    }
}
