//! A single node's disk and settings: kills, restarts, full disks and backups.

pub(crate) mod backup;
mod config;
mod data_directory;
mod defaults;
mod deleted_logs;
mod durability;
mod format_check;
mod full_disk;
mod legacy_format;
mod log;
mod memory;
mod migration;
mod released_data;
mod stalled_disk;
