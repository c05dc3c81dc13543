//! Replication, based on openraft. One Raft group (the sales group) replicates all shards, and
//! another (the meta group) replicates the cluster's desired state and configuration.
//!
//! No openraft type is visible outside this crate. A grab passes through the crate in four steps:
//! 1. The router sends it to the leader.
//! 2. The sequencer decides it and proposes its change set as a log entry.
//! 3. `log_store` writes the entry to storage.
//! 4. `state_machine` delivers the committed entry back to the sequencer.

mod across_nodes;
pub mod backup;
mod clock;
mod cluster;
mod commands;
mod control;
mod discovery;
mod disk;
mod flows;
#[cfg(test)]
mod golden_tests;
mod group;
mod health;
mod health_state;
mod lease;
mod legacy;
mod lineage;
mod log;
mod mailbox;
mod memory;
mod messages;
mod node;
pub mod offline;
mod options;
pub mod peer;
mod peer_handler;
pub mod runtime;
mod shard_threads;
mod snapshot;
mod start;
mod status;
#[cfg(test)]
mod testing;

pub use across_nodes::feed::{ChangeFeed, FeedChunk};
pub use across_nodes::flows::{FlowPage, FlowReads};
pub use across_nodes::leader_reads::{LeaderContact, LeaderReads, SkuMatches};
pub use across_nodes::redis_addresses::RedisAddresses;
pub use across_nodes::stale_reads::{ReplicaReads, StaleRead};
pub use across_nodes::timeline::{LogChunk, Timelines};
#[cfg(fuzzing)]
pub use backup::fuzz_tests::check_backup;
pub use clock::agreed_time::CLOCK_JUMP_ACCEPTED_AFTER;
pub use clock::uptime::ExpiryHold;
pub use cluster::audit::MetaChange;
pub use cluster::desired_state::{Cluster, ClusterChange, ClusterRefusal, NODES_MAX};
pub use cluster::generation::{Generation, GenerationId, Side};
pub use cluster::history::HistoryChange;
pub use cluster::member::{DcError, Duty, Member, NodeInfo, WITNESS_DC};
pub use cluster::placement::{Move, Placement};
pub use cluster::primary::{PRIMARY_TIMEOUT_MS, Primary};
pub use cluster::state::{ConfigRefusal, ConfigVersion, MetaState};
pub use commands::early_response::RefusalSampler;
pub use commands::forwarding::CONTIGUOUS_COMMANDS_MAX;
pub use commands::messages::ListKind;
pub use commands::read_view::ReadView;
pub use commands::sku_index::SkuSelection;
pub use control::admin::Admin;
pub use control::audit::AuditTrails;
pub use control::recover::{RecoverError, Recovered};
pub use control::upgrade::{UPGRADE_DELAY, Upgrade};
pub use discovery::WaitingNode;
pub use disk::DiskStatus;
pub use flows::error::FlowError;
pub use flows::feed_entry::FeedEntry;
pub use flows::reader::{FlowQuery, ScanLimit};
pub use group::divergence_state::divergence_in;
pub use group::shard_group::ShardLoad;
pub use group::status::GroupStatus;
pub use health::restart::{ClusterHealth, MemberHealth};
pub use health::verdict::{NotReady, RestartObstacles};
pub use health_state::{Cause, DiskHealth, IN_RECOVERY, NodeHealth, NotSelling};
pub use lineage::{LineageStatus, OtherGeneration, Replacement, Standing};
pub use mailbox::command_list::{CommandResult, PerCommand, only_result, own_shard};
pub use memory::{MEMORY_READING_INTERVAL, MemoryReading, MemoryStatus};
pub use messages::{
    CertificateExpiry, MetaResponse, NodeReport, ReloadStatus, SelfCheck, SiteStatus, SkuLookup,
};
pub use node::Node;
pub use options::{
    DiscoveryOptions, Environment, ExpiryPolicy, NodeOptions, Policy, StartError, StartMode, Timing,
};
#[cfg(fuzzing)]
pub use peer::fuzz_tests::check_peer_frame;
pub use qiang_engine::Flow;
pub use status::Reporter;
pub use status::readers::KnownReaders;
pub use status::redundancy::Redundancy;
