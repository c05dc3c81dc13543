//! The content of a log entry, and what readers derive from it. This layer knows no shard state.

pub mod audit;
pub mod change;
pub mod change_set;
pub mod change_set_scan;
mod decode_limit;
pub(crate) mod details;
pub mod erasure;
pub mod flow;
pub mod record;
mod redact;
pub mod sites;
