//! The replicated log and the path of a command: the Raft groups, leases, clocks and snapshots.
//! Start at `commands`.
//!
//! This layer may import only `base`, so it does not depend on how the cluster is operated.

pub(crate) mod clock;
pub(crate) mod commands;
pub(crate) mod flows;
pub(crate) mod group;
pub(crate) mod lease;
pub(crate) mod legacy;
pub(crate) mod log;
pub(crate) mod mailbox;
pub(crate) mod shard_threads;
pub(crate) mod snapshot;
