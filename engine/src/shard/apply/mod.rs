//! Applies records to a shard and reverts them. No other code changes replicated state. Start at
//! `records`.

mod change_order;
pub(super) mod direction;
mod erasure;
pub(super) mod error;
mod grab;
mod money;
mod new_seeds;
mod orders;
mod plans;
mod promotions;
mod records;
mod replace_order;
mod rollback;
mod units;
