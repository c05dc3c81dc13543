//! The flows in the local log: reading them, deleting them after retention, and log compaction.

pub mod compactor;
pub mod feed_entry;
pub mod reader;
pub mod retention;
