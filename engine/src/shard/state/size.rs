//! Estimates the memory of a table from the lengths of its containers.
//!
//! Invariant: the estimate visits no order and no promotion, and ignores free slots. So it is
//! close to the size of a fresh copy of the shard, and falls as soon as orders are purged.

/// The estimated bytes of a hash map or a tree. Both are about half full after they have grown.
pub(super) fn entries_bytes<T>(entries: usize) -> usize {
    2 * entries * size_of::<T>()
}

/// The bytes of a map by order slot.
pub(super) fn map_bytes<T>(entries: usize) -> usize {
    entries_bytes::<(u32, T)>(entries)
}
