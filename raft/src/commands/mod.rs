//! The path of a command: to the leader, into a turn of the sequencer, and into the log as a
//! proposal.

mod by_shard;
pub mod early_refusal;
pub mod forward;
pub mod proposal;
pub mod read_view;
pub mod relay;
mod retry;
pub mod router;
pub mod sequencer_task;
