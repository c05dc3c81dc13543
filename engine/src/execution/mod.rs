//! Runs commands and log entries on the sixteen shard actors. This is the engine's top layer.

mod actor;
pub mod early_refusal;
pub mod executor;
pub mod replica;
pub mod sequencer;
