//! The flows in the local log: reading them, deleting them after retention, and log compaction.

pub mod keeper;
pub mod reader;
pub mod retention;
