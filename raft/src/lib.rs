//! Replication: a Raft group for the log of all sales and one for the cluster's own state, on
//! openraft.
//!
//! openraft stays behind this crate: nothing of it is seen outside. A grab passes through here four
//! times: `router` brings it to the leader, `actor_task` lets the actor decide it and proposes the
//! turn's batch, `log_store` hands the entry to storage, and `state_machine` brings it back to the
//! actor when it is committed.

mod across_nodes;
mod answers;
pub mod backup;
mod clock;
mod cluster;
mod commands;
mod control;
mod flows;
#[cfg(test)]
mod golden_tests;
mod group;
mod lease;
mod legacy;
mod log;
mod mailbox;
mod node;
pub mod offline;
mod options;
pub mod peer;
mod snapshot;
mod start;
#[cfg(test)]
mod testing;
pub mod world;

pub use across_nodes::timeline::Stretch;
pub use clock::agreed_time::JUMP_BELIEVED_AFTER;
pub use cluster::document::{Cluster, ClusterChange, ClusterRefusal};
pub use cluster::member::{DcError, Duty, Member, NodeInfo, WITNESS_DC};
pub use cluster::placement::{Move, Placement};
pub use cluster::state::{ConfigRefusal, ConfigVersion, MetaState};
pub use commands::board::Board;
pub use control::operate::Stale;
pub use control::recover::{RecoverError, Recovered};
pub use flows::keeper::ROOM_FOR_THE_LOG;
pub use flows::reader::{Flow, FlowError, FlowQuery};
pub use group::status::GroupStatus;
pub use mailbox::question::{Each, Outcome, Question, only_outcome, shard_of_grab};
pub use node::Node;
pub use node::messages::{MetaAnswer, NodeReport, SecondLife};
pub use options::{Begin, NodeOptions, Policy, StartError, Timing, World};
