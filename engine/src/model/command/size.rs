//! The size of a change set. A chunk of commands reserves it, and the accepted records use it up.

use std::ops::AddAssign;

use crate::limits::{BATCH_ITEMS_MAX, BATCH_RECORDS_MAX, BATCH_TERMS_BYTES};

/// The size of a change set, by the three measures that limit it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ChangeSetSize {
    pub(crate) records: usize,
    pub(crate) items: usize,
    /// Bytes of promotions' terms, which can be large.
    pub(crate) terms_bytes: usize,
}

impl ChangeSetSize {
    /// Whether a change set of this size should take no more commands.
    pub(crate) fn is_full(self) -> bool {
        self.records >= BATCH_RECORDS_MAX
            || self.items >= BATCH_ITEMS_MAX
            || self.terms_bytes >= BATCH_TERMS_BYTES
    }
}

impl AddAssign for ChangeSetSize {
    fn add_assign(&mut self, other: Self) {
        self.records += other.records;
        self.items += other.items;
        self.terms_bytes += other.terms_bytes;
    }
}
