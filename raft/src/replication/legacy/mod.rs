//! Support for data formats that are no longer written.

pub mod old_logs;
pub mod old_prices;
