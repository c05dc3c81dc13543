//! The business rules. They read the shards and return records or a rejection. They never change a
//! shard. Start at [`shard_set::ShardSet::decide`].

mod bookings;
pub(super) mod caller_rate;
mod cart_items;
mod change_entry;
pub(super) mod change_order;
pub(super) mod checks;
pub(super) mod close_order;
mod discard;
pub(super) mod earlier_revenue;
mod entries;
mod erasure;
mod exchange;
pub(super) mod expiry;
pub(super) mod grab;
pub(super) mod promotions;
mod purchase_limits;
mod required_shards;
pub(super) mod retention;
pub(super) mod shard_set;
pub(super) mod stock;
pub(super) mod sub_orders;
