//! Damaged databases: [`wal_check`] detects lost writes before the database is opened, and
//! [`salvage`] reads the data that is still intact. [`wal_guard`] repairs an open database whose
//! write-ahead log files were deleted. If that fails, [`live_wals`] still has them open.
//! [`torn_manifest`] opens a database whose manifest a power failure has torn, and
//! [`manifest_check`] refuses one whose manifest has lost synced records.

pub(crate) mod live_wals;
pub(crate) mod manifest_check;
pub(crate) mod salvage;
pub(crate) mod temp_directory;
pub(crate) mod torn_manifest;
pub(crate) mod wal_check;
pub(crate) mod wal_guard;
