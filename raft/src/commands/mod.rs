//! The way of a command: to the leader, into a turn of the actor, and as a proposal into the log.

pub mod actor_task;
pub mod board;
mod by_shard;
pub mod detour;
pub mod early_refusal;
pub mod forward;
mod journey;
pub mod proposal;
pub mod router;
