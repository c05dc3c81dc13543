//! Memory for many places at once, which goes back when the last of them is free: what a large
//! sale has taken is not kept for ever.

/// Room for some places of a table.
#[derive(Debug, Clone, Default)]
pub(crate) struct Chunk<T> {
    /// Empty while no place is taken.
    pub(crate) items: Box<[T]>,
    taken: u32,
}

impl<T: Copy + Default> Chunk<T> {
    /// One more place is taken; the chunk has `length` items from the first on.
    pub(crate) fn take_place(&mut self, length: usize) {
        if self.taken == 0 {
            self.items = vec![T::default(); length].into_boxed_slice();
        }
        self.taken += 1;
    }

    /// One place is free again.
    pub(crate) fn free_place(&mut self) {
        self.taken -= 1;
        if self.taken == 0 {
            self.items = Box::default();
        }
    }
}
