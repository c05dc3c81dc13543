//! Large tables that are no longer needed. Freeing one visits all its entries, so the sequencer's
//! caller does that on another thread.

use std::any::Any;
use std::sync::Arc;

use crate::shard::Shard;

/// Values that only wait to be dropped.
pub type Discarded = Vec<Arc<dyn Any + Send + Sync>>;

impl Shard {
    /// Whether a sequencer owns this shard. Only then does it have Bloom filters.
    pub(crate) fn has_sequencer(&self) -> bool {
        self.key_filters.is_some()
    }

    /// Keeps a table until the sequencer collects it. Without a sequencer, frees it at once.
    pub(crate) fn discard(&mut self, table: Option<impl Any + Send + Sync>) {
        if let Some(table) = table.filter(|_| self.has_sequencer()) {
            self.discarded.push(Arc::new(table));
        }
    }

    pub(crate) fn take_discarded(&mut self) -> Discarded {
        std::mem::take(&mut self.discarded)
    }
}
