//! The [Bloom filters](crate::shard::key_filter) into which a table inserts its new keys.
//!
//! Invariant: the current filter contains every key of the table. A rebuild fills the *next*
//! filter, which will replace the current one. The next filter contains every key added since the
//! rebuild began, and the keys of the order slots scanned so far.

#[derive(Debug, Clone)]
pub(crate) struct TableFilters<F> {
    current: Option<F>,
    next: Option<F>,
}

impl<F> TableFilters<F> {
    pub(super) const NONE: Self = TableFilters { current: None, next: None };

    /// The filters that a new key is inserted into. During a rebuild, there are two.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &F> {
        self.current.iter().chain(&self.next)
    }

    pub(crate) fn next(&self) -> Option<&F> {
        self.next.as_ref()
    }

    pub(crate) fn begin_next(&mut self, filter: F) {
        self.next = Some(filter);
    }

    pub(crate) fn use_next(&mut self) {
        self.current = self.next.take();
    }
}
