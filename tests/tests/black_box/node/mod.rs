//! One node with its disk and its settings: kills, restarts, full disks, backups.

mod backup;
mod config;
mod data_directory;
mod durability;
mod full_disk;
mod log;
mod old_logs;
