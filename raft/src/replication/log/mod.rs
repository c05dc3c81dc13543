//! The Raft log: openraft's type configuration, the log storage adapter, the group ids, and the
//! time that an election gets for storing its votes.

pub mod election_hold;
pub mod group_id;
pub mod log_store;
pub mod types;
