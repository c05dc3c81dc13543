//! Replication, based on openraft. One Raft group (the sales group) replicates all shards, and
//! another (the meta group) replicates the cluster's desired state and configuration.
//!
//! No openraft type is visible outside this crate. A grab passes through the crate in four steps:
//! 1. The router sends it to the leader.
//! 2. The sequencer decides it and proposes its change set as a log entry.
//! 3. `log_store` writes the entry to storage.
//! 4. `state_machine` delivers the committed entry back to the sequencer.
//!
//! The folders are the layers, listed here from the top. They are not modules, because module paths
//! are public: every log line has one, and the filters in `log.level` name them.

// Wiring.
#[path = "wiring/peer_handler/mod.rs"]
mod peer_handler;
#[path = "wiring/start/mod.rs"]
mod start;

// The cluster's operation.
#[path = "operation/across_nodes/mod.rs"]
mod across_nodes;
#[path = "operation/backup/mod.rs"]
pub mod backup;
#[path = "operation/control/mod.rs"]
mod control;
#[path = "operation/discovery/mod.rs"]
mod discovery;
#[path = "operation/health/mod.rs"]
mod health;
#[path = "operation/lineage/mod.rs"]
mod lineage;
#[path = "operation/messages.rs"]
mod messages;
#[path = "operation/node/mod.rs"]
mod node;
#[path = "operation/offline/mod.rs"]
pub mod offline;
#[path = "operation/status/mod.rs"]
mod status;

// Replication.
#[path = "replication/clock/mod.rs"]
mod clock;
#[path = "replication/commands/mod.rs"]
mod commands;
#[path = "replication/flows/mod.rs"]
mod flows;
#[path = "replication/group/mod.rs"]
mod group;
#[path = "replication/lease/mod.rs"]
mod lease;
#[path = "replication/legacy/mod.rs"]
mod legacy;
#[path = "replication/log/mod.rs"]
mod log;
#[path = "replication/mailbox/mod.rs"]
mod mailbox;
#[path = "replication/shard_threads/mod.rs"]
mod shard_threads;
#[path = "replication/snapshot/mod.rs"]
mod snapshot;

// The shared base.
#[path = "base/cluster/mod.rs"]
mod cluster;
#[path = "base/disk.rs"]
mod disk;
#[path = "base/health_state.rs"]
mod health_state;
#[path = "base/memory.rs"]
mod memory;
#[path = "base/options.rs"]
mod options;
#[path = "base/peer/mod.rs"]
pub mod peer;
#[path = "base/runtime/mod.rs"]
pub mod runtime;

#[cfg(test)]
mod golden_tests;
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
