//! Stores a list once for all the rows that have it, such as the pools of a promotion's orders.
//!
//! Invariant: a list stays exactly as long as a row has it. The rows are counted here and not by
//! the `Arc`, because a copy of the shard shares the lists.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use super::size::entries_bytes;

/// The two reference counts in front of each list.
const HEADER_BYTES: usize = 2 * size_of::<usize>();

#[derive(Debug, Clone)]
pub(crate) struct Interner<T> {
    /// The number of rows that have each list.
    rows: BTreeMap<Arc<[T]>, u32>,
    lists_bytes: usize,
}

impl<T: Ord + Clone> Interner<T> {
    pub(crate) fn new() -> Self {
        Interner { rows: BTreeMap::new(), lists_bytes: 0 }
    }

    /// The shared copy of a list, for one more row.
    pub(crate) fn acquire(&mut self, list: &[T]) -> Arc<[T]> {
        // Unlike `get_mut`, a range also returns the key.
        let from = (Bound::Included(list), Bound::Unbounded);
        if let Some((shared, rows)) = self.rows.range_mut::<[T], _>(from).next()
            && **shared == *list
        {
            *rows += 1;
            return shared.clone();
        }

        let shared = Arc::<[T]>::from(list);
        self.rows.insert(shared.clone(), 1);
        self.lists_bytes += HEADER_BYTES + size_of_val(list);
        shared
    }

    /// Notes that a row no longer has this list.
    pub(crate) fn release(&mut self, list: &[T]) {
        let rows = self.rows.get_mut(list).expect("the list was acquired");
        *rows -= 1;
        if *rows == 0 {
            self.rows.remove(list);
            self.lists_bytes -= HEADER_BYTES + size_of_val(list);
        }
    }

    /// The approximate memory.
    pub(crate) fn bytes(&self) -> usize {
        entries_bytes::<(Arc<[T]>, u32)>(self.rows.len()) + self.lists_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_shared_until_its_last_row_releases_it() {
        let mut lists = Interner::new();
        let [first, other, second] = [&[1, 2][..], &[1], &[1, 2]].map(|list| lists.acquire(list));
        assert!(Arc::ptr_eq(&first, &second));
        assert_eq!((&*first, &*other), (&[1, 2][..], &[1][..]));
        let copy = lists.clone();
        lists.release(&first);
        assert_eq!(lists.bytes(), copy.bytes());
        lists.release(&second);
        lists.release(&other);
        assert_eq!(lists.bytes(), 0);
    }
}
