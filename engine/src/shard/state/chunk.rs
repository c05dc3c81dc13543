//! A block of table slots that is freed when its last slot is freed. So the memory of a large sale
//! is eventually released.

/// The memory for a fixed number of table slots.
#[derive(Debug, Clone, Default)]
pub(crate) struct Chunk<T> {
    /// Empty while no slot is in use.
    pub(crate) items: Box<[T]>,
    taken: u32,
}

impl<T: Copy + Default> Chunk<T> {
    /// Marks one more slot as used. The first use allocates `length` items.
    pub(crate) fn take_slot(&mut self, length: usize) {
        if self.taken == 0 {
            self.items = vec![T::default(); length].into_boxed_slice();
        }
        self.taken += 1;
    }

    /// Marks one slot as free. The last one frees the memory.
    pub(crate) fn free_slot(&mut self) {
        self.taken -= 1;
        if self.taken == 0 {
            self.items = Box::default();
        }
    }
}
