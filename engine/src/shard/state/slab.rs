//! Slots addressed by 32-bit numbers. They are stored in chunks that never move, so no request
//! waits for a large table to be copied when it grows.

use super::chunk::{ChunkedVec, Chunks};
use super::numbers::RowNumber;

const CHUNK_SLOTS: usize = 1024;

#[cfg(test)]
thread_local! {
    /// Counts work for the tests of how it grows with the number of orders.
    pub(crate) static SLOT_READS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// A slab of `T`, with slot numbers of type `N`. A freed slot is handed out again.
#[derive(Debug, Clone)]
pub(crate) struct Slab<N, T> {
    chunks: Chunks<T>,
    /// What a free slot holds.
    nothing: T,
    used: u32,
    free: ChunkedVec<N>,
}

impl<N: RowNumber, T: Copy + Default> Slab<N, T> {
    pub(crate) fn new() -> Self {
        Slab {
            chunks: Chunks::default(),
            nothing: T::default(),
            used: 0,
            free: ChunkedVec::default(),
        }
    }

    /// The slot that the next value is put into.
    pub(crate) fn next_slot(&self) -> N {
        self.free.last().copied().unwrap_or(N::from(self.used))
    }

    /// Puts `value` into a free slot and returns its number.
    pub(crate) fn insert(&mut self, value: T) -> N {
        let slot = if let Some(slot) = self.free.pop() {
            slot
        } else {
            if self.used as usize == self.chunks.len() * CHUNK_SLOTS {
                self.chunks.grow();
            }
            self.used += 1;
            N::from(self.used - 1)
        };

        self.chunks.take_slot(slot.index() / CHUNK_SLOTS, CHUNK_SLOTS);
        *self.get_mut(slot) = value;
        slot
    }

    /// Frees a slot; its content becomes the default.
    pub(crate) fn remove(&mut self, slot: N) -> T {
        let value = std::mem::take(self.get_mut(slot));
        self.chunks.free_slot(slot.index() / CHUNK_SLOTS);
        self.free.push(slot);
        value
    }

    pub(crate) fn get(&self, slot: N) -> &T {
        #[cfg(test)]
        SLOT_READS.set(SLOT_READS.get() + 1);
        let slot = slot.index();
        let items = self.chunks.items(slot / CHUNK_SLOTS);
        items.get(slot % CHUNK_SLOTS).unwrap_or(&self.nothing)
    }

    /// Mutable access to an occupied slot.
    pub(crate) fn get_mut(&mut self, slot: N) -> &mut T {
        let slot = slot.index();
        &mut self.chunks.items_mut(slot / CHUNK_SLOTS)[slot % CHUNK_SLOTS]
    }

    /// One past the highest slot ever handed out.
    pub(crate) fn end(&self) -> u32 {
        self.used
    }

    /// How many slots are taken.
    pub(crate) fn len(&self) -> usize {
        self.used as usize - self.free.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_chunk_is_freed_and_allocated_again() {
        let mut slab = Slab::<u32, u8>::new();
        let slots: Vec<u32> = (0..3 * CHUNK_SLOTS).map(|_| slab.insert(7_u8)).collect();
        for slot in &slots[1..] {
            slab.remove(*slot);
        }
        let lengths = [0, 1, 2].map(|number| slab.chunks.items(number).len());
        assert_eq!(lengths, [CHUNK_SLOTS, 0, CHUNK_SLOTS], "one spare is kept");
        let values = [0, CHUNK_SLOTS, 3 * CHUNK_SLOTS - 1].map(|at| *slab.get(slots[at]));
        assert_eq!(values, [7, 0, 0]);
        let (next, again) = (slab.next_slot(), slab.insert(8));
        assert_eq!(next, again);
        assert_eq!((again, slab.get(again)), (slab.end() - 1, &8));
        for _ in 2..slots.len() {
            slab.insert(9);
        }
        assert_eq!((slab.get(slots[CHUNK_SLOTS]), slab.len()), (&9, slots.len()));
    }
}
