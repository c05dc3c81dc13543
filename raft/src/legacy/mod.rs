//! Support for data formats that are no longer written.

pub mod old_logs;
