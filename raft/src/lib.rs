//! Replication, based on openraft. One Raft group (the sales group) replicates all shards, and
//! another (the meta group) replicates the cluster's desired state and configuration.
//!
//! No openraft type is visible outside this crate. A grab passes through the crate in four steps:
//! 1. The router sends it to the leader.
//! 2. The sequencer decides it and proposes its change set as a log entry.
//! 3. `log_store` writes the entry to storage.
//! 4. `state_machine` delivers the committed entry back to the sequencer.
//!
//! The crate has four layers. From the top, they are `wiring`, `operation`, `replication` and
//! `base`. A layer imports only from the layers below it.

mod base;
mod operation;
mod replication;
mod wiring;

#[cfg(test)]
mod golden_tests;
#[cfg(test)]
mod message_tests;
#[cfg(test)]
mod testing;

pub use base::cluster::audit::MetaChange;
pub use base::cluster::desired_state::{Cluster, ClusterChange, ClusterRefusal, NODES_MAX};
pub use base::cluster::generation::{Generation, GenerationId, Side};
pub use base::cluster::history::{EarlierHistory, HistoryChange};
pub use base::cluster::member::{DcError, Duty, Member, NodeInfo, WITNESS_DC};
pub use base::cluster::placement::{Move, Placement};
pub use base::cluster::primary::{PRIMARY_TIMEOUT_MS, Primary};
pub use base::cluster::state::{ConfigRefusal, ConfigVersion, MetaState};
pub use base::disk::DiskStatus;
pub use base::health_state::{Cause, DiskHealth, IN_RECOVERY, NodeHealth, NotSelling};
pub use base::memory::{MEMORY_READING_INTERVAL, MemoryReading, MemoryStatus};
pub use base::options::{
    DiscoveryOptions, Environment, ExpiryPolicy, NodeOptions, Policy, StartError, StartMode, Timing,
};
#[cfg(fuzzing)]
pub use base::peer::fuzz_tests::check_peer_frame;
pub use base::{peer, runtime};
pub use operation::across_nodes::feed::{ChangeFeed, FeedChunk};
pub use operation::across_nodes::flows::{FlowPage, FlowReads};
pub use operation::across_nodes::leader_reads::{LeaderContact, LeaderReads, SkuMatches};
pub use operation::across_nodes::redis_addresses::RedisAddresses;
pub use operation::across_nodes::stale_reads::{ReplicaReads, StaleRead};
pub use operation::across_nodes::timeline::{LogChunk, Timelines};
#[cfg(fuzzing)]
pub use operation::backup::fuzz_tests::check_backup;
pub use operation::control::admin::Admin;
pub use operation::control::audit::AuditTrails;
pub use operation::control::recover::{RecoverError, Recovered};
pub use operation::control::upgrade::{UPGRADE_DELAY, Upgrade};
pub use operation::discovery::WaitingNode;
pub use operation::health::restart::{ClusterHealth, MemberHealth};
pub use operation::health::verdict::{NotReady, RestartRisks};
pub use operation::lineage::{
    AWAITS_TAKE_OVER, LineageStatus, OtherGeneration, Replacement, Standing,
};
pub use operation::messages::{
    CertificateExpiry, MetaResponse, NodeReport, ReloadStatus, SelfCheck, SiteStatus, SkuLookup,
};
pub use operation::node::Node;
pub use operation::status::Reporter;
pub use operation::status::readers::KnownReaders;
pub use operation::status::redundancy::Redundancy;
pub use operation::status::replica_comparison::DifferingReplicas;
pub use operation::{backup, offline};
pub use qiang_engine::Flow;
pub use replication::clock::agreed_time::CLOCK_JUMP_ACCEPTED_AFTER;
pub use replication::clock::uptime::ExpiryHold;
pub use replication::commands::early_response::RefusalSampler;
pub use replication::commands::forwarding::CONTIGUOUS_COMMANDS_MAX;
pub use replication::commands::messages::ListKind;
pub use replication::commands::read_view::ReadView;
pub use replication::commands::sku_index::SkuSelection;
pub use replication::flows::error::FlowError;
pub use replication::flows::feed_entry::FeedEntry;
pub use replication::flows::reader::{FlowQuery, ScanLimit};
pub use replication::group::divergence_state::divergence_in;
pub use replication::group::sales_permit::TakeOver;
pub use replication::group::shard_group::ShardLoad;
pub use replication::group::status::GroupStatus;
pub use replication::mailbox::command_list::{CommandResult, PerCommand, only_result, own_shard};
