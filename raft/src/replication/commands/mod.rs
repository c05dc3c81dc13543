//! The path of a command. It is routed to the leader, decided by the leader's sequencer, and
//! proposed to the Raft log as part of a change set.

pub mod early_response;
pub mod forwarding;
pub mod messages;
mod pool_index;
pub mod proposal;
pub mod read_view;
pub mod relay;
mod retry;
pub mod router;
pub mod sequencer_task;
pub mod sku_index;
