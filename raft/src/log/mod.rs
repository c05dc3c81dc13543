//! The Raft log: openraft's type configuration, the log storage adapter, and the group ids.

pub mod group_id;
pub mod log_store;
pub mod types;
