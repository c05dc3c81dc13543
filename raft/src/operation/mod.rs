//! The operation of a cluster: membership, health, status, backups and disaster recovery.
//! `node` offers all of it to the rest of the process.
//!
//! This layer may import `replication` and `base`.

pub(crate) mod across_nodes;
pub mod backup;
pub(crate) mod control;
pub(crate) mod discovery;
pub(crate) mod health;
pub(crate) mod lineage;
pub(crate) mod messages;
pub(crate) mod node;
pub mod offline;
pub(crate) mod status;
