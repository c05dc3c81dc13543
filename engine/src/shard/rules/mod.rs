//! The business rules. They read the shards and return records or a rejection. They never change a
//! shard. Start at [`shard_set::ShardSet::decide`].
//!
//! A rule about one shard is a function of the tables that it reads. Rules that read the same
//! tables share a type that borrows them, such as [`purchase_limits::LimitRules`]. Only the rules
//! that follow an order across shards are methods of `ShardSet`.

mod cart_items;
pub(super) mod change_order;
mod change_waiting;
pub(super) mod checks;
pub(super) mod close_order;
mod discard;
pub(super) mod earlier_revenue;
mod erasure;
mod exchange;
pub(super) mod grab;
mod payment;
mod placement;
pub(super) mod plans;
mod postings;
pub(super) mod promotions;
pub(super) mod purchase_limits;
pub(super) mod rate_limit;
mod recover;
mod replace;
mod required_shards;
pub(super) mod retention;
mod rollback;
pub(super) mod schedule;
pub(super) mod settle;
pub(super) mod shard_set;
mod skus;
mod stated_keys;
pub(super) mod stock;
pub(super) mod sub_orders;
mod waiting_orders;
