//! The Raft groups on this node: their Raft instances, state machines and network adapter, and the
//! state that the sales group publishes for readers.

pub mod backup_slot;
pub mod catch_up;
pub mod deleted_flows;
pub mod divergence;
pub mod divergence_state;
pub mod flow_notifier;
pub mod groups;
mod memory;
pub mod messages;
pub mod meta_machine;
pub mod network;
mod queries;
pub mod raft;
mod replication_lag;
pub mod sales_permit;
pub mod shard_group;
pub mod site_gate;
pub mod snapshot_progress;
pub mod state_machine;
pub mod status;
#[cfg(test)]
pub mod storage_suite;
pub mod sync_progress;
pub mod vote_guard;
