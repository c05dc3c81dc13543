//! The flows in the local log: reading them, deleting them after retention, and log compaction.

pub mod committed;
pub mod compactor;
pub mod cursor;
pub mod error;
mod expiry_scan;
pub mod feed_entry;
pub mod reader;
pub mod retention;
