//! The tables that hold a shard's orders, promotions and usage in memory.

mod abandoned;
pub(super) mod attempts;
pub(super) mod caller_windows;
pub(super) mod chunk;
pub(super) mod closing_times;
pub(super) mod discarded;
pub(super) mod entry_tree;
pub(super) mod extras;
pub(super) mod holders;
pub(super) mod index;
pub(super) mod known_keys;
pub(super) mod limit_usage;
pub(super) mod member_lists;
pub(super) mod networks;
pub(super) mod orders;
pub(super) mod original_grants;
pub(super) mod prefetch;
pub(super) mod prices;
pub(super) mod promotions;
pub(super) mod removed_limits;
mod size;
pub(super) mod slab;
pub(super) mod slot_map;
pub(super) mod texts;
pub(super) mod timed_usage;
pub(super) mod usage;
pub(super) mod waiting_lists;
