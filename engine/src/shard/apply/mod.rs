//! Applies records to a shard and reverts them. No other code changes replicated state.

mod change_order;
mod erasure;
pub(super) mod error;
mod money;
pub(super) mod moves;
mod plans;
pub(super) mod records;
mod replace_order;
