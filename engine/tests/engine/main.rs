//! The engine's integration tests, in one binary. They cover decisions, revert and replay, and
//! check that the stored formats and shard routing of released versions do not change.

#![expect(
    clippy::unwrap_used,
    reason = "a panic in a test is the report, also in what its tests share"
)]

mod actor_script;
mod against_model;
mod early;
mod forgetting;
mod found_orders;
mod model;
mod old_orders;
mod records;
mod replay;
mod routing;
mod script;
mod shard_script;
mod shared_log;
mod story;
mod support;
mod together;
mod transcripts;
mod values;
