//! Large tables that are no longer needed. Freeing one visits all its entries, so the sequencer's
//! caller does that on another thread.

use std::any::Any;
use std::sync::Arc;

/// Values that only wait to be dropped.
pub type Discarded = Vec<Arc<dyn Any + Send + Sync>>;

/// What a shard has discarded since the sequencer last collected it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Discards {
    /// `None` if no sequencer owns the shard, as in a replay.
    tables: Option<Discarded>,
}

impl Discards {
    pub(crate) fn attach_sequencer(&mut self) {
        self.tables.get_or_insert_default();
    }

    pub(crate) fn has_sequencer(&self) -> bool {
        self.tables.is_some()
    }

    /// Keeps a table until the sequencer collects it. Without a sequencer, frees it at once.
    pub(crate) fn push(&mut self, table: Option<impl Any + Send + Sync>) {
        if let Some((tables, table)) = self.tables.as_mut().zip(table) {
            tables.push(Arc::new(table));
        }
    }

    pub(crate) fn take(&mut self) -> Discarded {
        self.tables.as_mut().map_or_default(std::mem::take)
    }
}
