//! The memory of a table, in chunks that are freed when they become empty. So the memory of a large
//! sale is eventually released.
//!
//! The most recently emptied chunk stays allocated. Otherwise a table that alternates between zero
//! entries and one entry would allocate and clear a whole chunk for each request.

use std::ops::{Index, IndexMut};

/// The chunks of one table, numbered from 0.
#[derive(Debug, Clone, Default)]
pub(crate) struct Chunks<T> {
    chunks: Vec<Chunk<T>>,
    /// The most recently emptied chunk, which stays allocated. It may be in use again.
    spare: Option<usize>,
}

/// The memory for a fixed number of table slots.
#[derive(Debug, Clone, Default)]
struct Chunk<T> {
    /// Empty while the chunk is freed.
    items: Box<[T]>,
    taken: u32,
}

impl<T: Copy + Default> Chunks<T> {
    /// The number of chunks, including the freed ones.
    pub(crate) fn len(&self) -> usize {
        self.chunks.len()
    }

    /// Appends a chunk. Its memory is allocated when its first slot is taken.
    pub(crate) fn grow(&mut self) {
        self.chunks.push(Chunk::default());
    }

    /// The items of a chunk. A freed chunk has none.
    pub(crate) fn items(&self, number: usize) -> &[T] {
        &self.chunks[number].items
    }

    pub(crate) fn items_mut(&mut self, number: usize) -> &mut [T] {
        &mut self.chunks[number].items
    }

    /// Marks one more slot of a chunk as used. Allocates `length` items if the chunk has none.
    pub(crate) fn take_slot(&mut self, number: usize, length: usize) {
        let chunk = &mut self.chunks[number];
        if chunk.items.is_empty() {
            chunk.items = vec![T::default(); length].into_boxed_slice();
        }
        chunk.taken += 1;
    }

    /// Marks one slot of a chunk as free. If the chunk is now empty, it becomes the spare. The
    /// previous spare is then freed, unless it is in use again.
    pub(crate) fn free_slot(&mut self, number: usize) {
        self.chunks[number].taken -= 1;
        if self.chunks[number].taken == 0
            && let Some(previous) = self.spare.replace(number)
            && previous != number
            && self.chunks[previous].taken == 0
        {
            self.chunks[previous].items = Box::default();
        }
    }
}

/// The items in each chunk of a [`ChunkedVec`]. Growing copies at most half as many.
const VEC_CHUNK_ITEMS: usize = 256;

/// A vector that grows in chunks, so that a push never copies all its items.
#[derive(Debug, Clone)]
pub(crate) struct ChunkedVec<T> {
    /// No chunk is empty, and all except the last are full.
    chunks: Vec<Vec<T>>,
    len: usize,
}

impl<T> Default for ChunkedVec<T> {
    fn default() -> Self {
        ChunkedVec { chunks: Vec::new(), len: 0 }
    }
}

impl<T> ChunkedVec<T> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, at: usize) -> Option<&T> {
        self.chunks.get(at / VEC_CHUNK_ITEMS)?.get(at % VEC_CHUNK_ITEMS)
    }

    pub(crate) fn last(&self) -> Option<&T> {
        self.chunks.last()?.last()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.chunks.iter().flatten()
    }

    pub(crate) fn push(&mut self, item: T) {
        match self.chunks.last_mut() {
            Some(chunk) if chunk.len() < VEC_CHUNK_ITEMS => chunk.push(item),
            _ => self.chunks.push(vec![item]),
        }
        self.len += 1;
    }

    pub(crate) fn pop(&mut self) -> Option<T> {
        let item = self.chunks.last_mut()?.pop();
        self.chunks.pop_if(|chunk| chunk.is_empty());
        self.len -= 1;
        item
    }
}

impl<T> Index<usize> for ChunkedVec<T> {
    type Output = T;

    fn index(&self, at: usize) -> &T {
        &self.chunks[at / VEC_CHUNK_ITEMS][at % VEC_CHUNK_ITEMS]
    }
}

impl<T> IndexMut<usize> for ChunkedVec<T> {
    fn index_mut(&mut self, at: usize) -> &mut T {
        &mut self.chunks[at / VEC_CHUNK_ITEMS][at % VEC_CHUNK_ITEMS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vector_keeps_its_items_in_order_and_no_chunk_grows_with_their_number() {
        let mut free = ChunkedVec::default();
        (0..10_000).for_each(|slot| free.push(slot));
        assert_eq!((free.len(), free.last()), (10_000, Some(&9_999)));
        assert!((0..10_000).all(|at| free[at] == at && free.get(at) == Some(&at)));
        let largest = free.chunks.iter().map(Vec::len).max();
        assert_eq!(largest, Some(VEC_CHUNK_ITEMS));
        assert!(std::iter::from_fn(|| free.pop()).eq((0..10_000).rev()));
        assert_eq!((free.len(), free.chunks.len()), (0, 0));
    }

    #[test]
    fn only_chunks_in_use_and_the_last_emptied_one_have_memory() {
        let mut chunks = Chunks::<u8>::default();
        let lengths = |chunks: &Chunks<u8>| [0, 1].map(|number| chunks.items(number).len());
        for number in 0..2 {
            chunks.grow();
            chunks.take_slot(number, 4);
        }
        for _ in 0..2 {
            chunks.free_slot(0);
            assert_eq!(lengths(&chunks), [4, 4]);
            chunks.take_slot(0, 4);
        }
        chunks.items_mut(0)[0] = 7;
        chunks.free_slot(1);
        assert_eq!((lengths(&chunks), chunks.items(0)[0]), ([4, 4], 7));
        chunks.free_slot(0);
        assert_eq!(lengths(&chunks), [4, 0]);
    }
}
