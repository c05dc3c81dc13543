//! A group on this node: its Raft instance and what that needs, from peers to snapshots.

pub mod agreed_time;
pub mod contacts;
pub mod deleted_flows;
pub mod flow_news;
pub mod flow_reader;
pub mod flow_retention;
pub mod groups;
pub mod history;
pub mod keeper;
pub mod leadership;
pub mod liveness;
pub mod messages;
pub mod meta_machine;
pub mod network;
pub mod old_logs;
pub mod raft;
pub mod shard_group;
pub mod state_machine;
pub mod status;
pub mod steady_time;
#[cfg(test)]
pub mod storage_suite;
