//! Support for data directories that older versions wrote. A new directory needs none of it.

mod old_logs;
mod tombstone;
mod upgrade;

pub use old_logs::{OldLog, OldLogs};
pub(crate) use upgrade::upgrade;
