//! Damaged databases: [`wal_check`] detects lost writes before the database is opened, and
//! [`salvage`] reads the data that is still intact.

pub(crate) mod salvage;
pub(crate) mod wal_check;
