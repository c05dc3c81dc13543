//! The way of a command: to the leader, into a turn of the actor, and as a proposal into the log.

mod by_shard;
pub mod early_refusal;
pub mod forward;
pub mod proposal;
pub mod read_view;
pub mod relay;
mod retry;
pub mod router;
pub mod sequencer_task;
