//! Tests of the store on a real disk, in one binary with one module per topic.

#![expect(
    clippy::unwrap_used,
    reason = "in a test, and in test helpers, a panic reports the failure"
)]

mod common;
mod corruption;
mod crash_image;
mod deleted_wal;
mod fill;
mod full_disk;
mod incarnation;
mod kill;
mod log;
mod loss;
mod model;
mod refusals;
mod rights;
mod salvage;
mod short_manifest;
mod simulation;
mod snapshots;
mod torn_manifest;
