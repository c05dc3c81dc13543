//! The durable storage of one node: each group's log, Raft's hard state, and snapshot files.
//!
//! The log is also the change feed, so each replica writes an accepted grab only once. One RocksDB
//! holds all groups. A single writer thread does group commit: it puts all queued operations into
//! one batch, syncs it once, and then runs their callbacks. After a crash, the log is a prefix of
//! the submitted operations, without holes.
//!
//! The crate does not depend on Raft. Entries, votes and markers are opaque bytes, keyed by
//! `(group, index)`. It guarantees:
//! - A write whose callback received `Ok` survives any crash.
//! - Every value has a checksum over its key and content, which each read verifies. A corrupt value
//!   is an error that names the value. It is never skipped.
//! - After the first failed write, the store rejects all writes ([`Store::fault`]) but still serves
//!   reads.
//!
//! Where to start reading:
//! - `store` opens and closes the store, and `log` is the API of one group's log.
//! - `operation`, `batch` and `writer` are the write path.
//! - `database` wraps RocksDB and defines the keys. `directory` and `identity` manage the data
//!   directory, and `snapshot` the snapshot files.
//! - `reserve` keeps disk space for the time when the disk is full.
//! - `recovery` detects, repairs and salvages damage. `legacy` handles older data formats.
//!
//! The `simulation` feature adds `Store::open_simulated` for tests. It runs the same code on an
//! in-memory disk, without a thread or a clock. The feature does not change the real store.

mod batch;
mod database;
mod directory;
mod error;
mod identity;
mod legacy;
mod log;
mod node_id;
mod operation;
mod options;
mod recovery;
mod reserve;
#[cfg(feature = "simulation")]
mod simulation;
mod snapshot;
mod stats;
mod store;
mod writer;

pub use bytes::Bytes;
pub use database::encoding::{GROUPS_MAX, GroupId};
#[cfg(feature = "simulation")]
pub use database::{DiskImage, SimulatedDisk};
pub use directory::INCOMING;
pub use directory::chown::chown_to_directory_owner;
pub use directory::classify::holds_no_data;
pub use directory::founding::FoundingFile;
pub use error::{IdentityError, OpenError, ReadError, SnapshotError, WriteError};
pub use identity::{FIRST_INCARNATION, FIRST_START_FORMAT, FORMAT_VERSION, IDENTITY, Identity};
pub use legacy::{OldLog, OldLogs};
pub use log::GroupLog;
pub use node_id::{new_node_id, node_number};
pub use operation::{TestCallback, WriteCallback};
pub use options::Options;
pub use recovery::salvage::Damage;
pub use reserve::{Reserve, SpaceClaim, TemporarySpace};
#[cfg(feature = "simulation")]
pub use simulation::WrittenBatch;
pub use snapshot::{SnapshotDir, SnapshotInfo, SnapshotReader, SnapshotWriter};
pub use stats::{Histogram, Stats};
pub use store::Store;
