//! The tables of a shard, and the containers that they are built from.
//!
//! | table | holds | a row is found by |
//! |---|---|---|
//! | [`promotions::Promotions`] | terms, counters, prices, rate windows | `PromotionNumber` |
//! | [`orders::Orders`] | sub-orders, by id, by deadline and by grant time | `OrderSlot` |
//! | [`buyers::Buyers`] | what each pin, address and key has bought | `UsageSlot` |
//! | [`waiting_lists::WaitingLists`] | the waiting orders, in sequence | `PromotionNumber` |
//! | [`plans::Plans`] | what each plan last said | `PromotionId` |
//!
//! Invariant: a table's fields are private, and no table knows the shard. If an operation needs
//! another table, that table is an argument. `apply` keeps the tables consistent with each other.

pub(super) mod attempts;
pub(super) mod buyers;
pub(super) mod caller_rate;
pub(super) mod caller_windows;
mod chunk;
pub(super) mod discarded;
pub(super) mod index;
mod interner;
mod known_keys;
pub(super) mod member_lists;
pub(super) mod numbers;
pub(super) mod orders;
pub(super) mod plans;
pub(super) mod prices;
pub(super) mod promotions;
pub(super) mod rank_tree;
mod size;
pub(super) mod slab;
mod slot_map;
mod texts;
pub(super) mod waiting_lists;
