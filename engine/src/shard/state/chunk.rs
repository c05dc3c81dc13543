//! The memory of a table, in chunks that are freed when they become empty. So the memory of a large
//! sale is eventually released.
//!
//! The chunk that became empty last stays allocated. Otherwise a table that alternates between no
//! entry and one entry would allocate and clear a whole chunk for each request.

/// The chunks of one table, numbered from 0.
#[derive(Debug, Clone, Default)]
pub(crate) struct Chunks<T> {
    chunks: Vec<Chunk<T>>,
    /// The chunk that became empty last. It may be in use again.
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

    /// Appends a chunk. It gets its memory with its first slot.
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

    /// Marks one slot of a chunk as free. If it was the last one, the chunk becomes the spare, and
    /// the previous spare is freed.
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

#[cfg(test)]
mod tests {
    use super::*;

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
