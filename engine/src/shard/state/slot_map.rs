//! Values that only some slots of a slab have, such as the links of the orders that are carts.
//!
//! The values are stored in the order of their slots. New orders mostly get consecutive slots, so
//! they share cache lines.
//!
//! Invariant: no insertion or removal moves more than [`CHUNK_SLOTS`] values.

use std::marker::PhantomData;
use std::ops::Index;

use super::numbers::RowNumber;

const CHUNK_SLOTS: usize = u128::BITS as usize;

#[derive(Debug, Clone)]
pub(crate) struct SlotMap<N, T> {
    chunks: Vec<SlotRange<T>>,
    len: usize,
    slots: PhantomData<N>,
}

/// The values of [`CHUNK_SLOTS`] consecutive slots.
#[derive(Debug, Clone)]
struct SlotRange<T> {
    /// One bit for each slot that has a value.
    present: u128,
    values: Vec<T>,
}

impl<T> SlotRange<T> {
    fn with_capacity(values: usize) -> Self {
        let values = Vec::with_capacity(values);
        SlotRange { present: 0, values }
    }

    /// The position of a slot's value, or else the position at which to insert it.
    fn find(&self, slot: impl RowNumber) -> Result<usize, usize> {
        let bit = bit_of(slot);
        let position = (self.present & (bit - 1)).count_ones() as usize;
        if self.present & bit == 0 { Err(position) } else { Ok(position) }
    }
}

fn chunk_of(slot: impl RowNumber) -> usize {
    slot.index() / CHUNK_SLOTS
}

fn bit_of(slot: impl RowNumber) -> u128 {
    1 << (slot.index() % CHUNK_SLOTS)
}

impl<N: RowNumber, T> SlotMap<N, T> {
    pub(crate) fn new() -> Self {
        SlotMap { chunks: Vec::new(), len: 0, slots: PhantomData }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The approximate memory. A chunk that has grown is about two thirds full.
    pub(crate) fn bytes(&self) -> usize {
        self.len * size_of::<T>() * 3 / 2
    }

    pub(crate) fn get(&self, slot: N) -> Option<&T> {
        let chunk = self.chunks.get(chunk_of(slot))?;
        Some(&chunk.values[chunk.find(slot).ok()?])
    }

    pub(crate) fn get_mut(&mut self, slot: N) -> Option<&mut T> {
        let chunk = self.chunks.get_mut(chunk_of(slot))?;
        let position = chunk.find(slot).ok()?;
        Some(&mut chunk.values[position])
    }

    pub(crate) fn insert(&mut self, slot: N, value: T) {
        let number = chunk_of(slot);
        if number >= self.chunks.len() {
            self.chunks.resize_with(number, || SlotRange::with_capacity(0));
            // Expect as many values as in the chunk before, so that it need not grow.
            let expected = self.chunks.last().map_or(0, |last| last.values.len());
            self.chunks.push(SlotRange::with_capacity(expected.next_power_of_two()));
        }

        let chunk = &mut self.chunks[number];
        match chunk.find(slot) {
            Ok(position) => chunk.values[position] = value,
            Err(position) => {
                chunk.values.insert(position, value);
                chunk.present |= bit_of(slot);
                self.len += 1;
            }
        }
    }

    /// Removes a value. A chunk that is mostly empty afterwards releases its memory.
    pub(crate) fn remove(&mut self, slot: N) -> Option<T> {
        let chunk = self.chunks.get_mut(chunk_of(slot))?;
        let removed = chunk.values.remove(chunk.find(slot).ok()?);
        chunk.present &= !bit_of(slot);
        self.len -= 1;

        if 16 * chunk.values.len() <= chunk.values.capacity() {
            chunk.values.shrink_to(2 * chunk.values.len());
        }
        Some(removed)
    }
}

impl<N: RowNumber, T> Index<N> for SlotMap<N, T> {
    type Output = T;

    fn index(&self, slot: N) -> &T {
        self.get(slot).expect("the order is marked as having one")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn no_chunk_grows_with_the_number_of_values_and_empty_ones_are_freed() {
        let largest =
            |map: &SlotMap<u32, u32>| map.chunks.iter().map(|chunk| chunk.values.capacity()).max();
        let mut map = SlotMap::new();
        (0..20_000).for_each(|slot| map.insert(slot, slot + 1));
        assert_eq!((map.len(), largest(&map)), (20_000, Some(CHUNK_SLOTS)));
        assert!((0..20_000).all(|slot| map[slot] == slot + 1));
        assert!((0..20_000).all(|slot| map.remove(slot) == Some(slot + 1)));
        assert_eq!((map.len(), largest(&map)), (0, Some(0)));
        assert_eq!((map.get(7), map.get(u32::MAX)), (None, None));
    }

    proptest! {
        #[test]
        fn it_behaves_like_a_map(steps in vec((0..300_u32, any::<Option<u8>>()), 0..400)) {
            let (mut map, mut model) = (SlotMap::new(), BTreeMap::new());
            for (slot, value) in steps {
                if let Some(value) = value {
                    map.insert(slot, value);
                    model.insert(slot, value);
                } else {
                    assert_eq!(map.remove(slot), model.remove(&slot));
                }
                assert_eq!(map.get_mut(slot), model.get_mut(&slot));
            }
            assert_eq!(map.len(), model.len());
            assert!((0..400).all(|slot| map.get(slot) == model.get(&slot)));
        }
    }
}
