//! A single node's disk and settings: kills, restarts, full disks and backups.

mod backup;
mod config;
mod data_directory;
mod durability;
mod full_disk;
mod log;
mod old_logs;
