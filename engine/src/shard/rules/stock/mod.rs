//! The rules for pools and waiting lists: which units are free, and who gets them next.
//!
//! | type | decides |
//! |---|---|
//! | [`pools::PoolRules`] | which promotions may be pools, and which shards a grab reads |
//! | [`waiting::WaitingRules`] | how many units the orders claim, and which order is next |
//! | [`kept_units::KeptRules`] | the claimed units that readers see |
//!
//! Invariant: these types read the shards only through [`view::Stock`]. So they cannot reach a
//! buyer, a limit's usage or a price, and they write no records. `waiting_orders` writes those.

pub(crate) mod competing_lists;
pub(crate) mod kept_units;
pub(crate) mod pools;
pub(crate) mod view;
pub(crate) mod waiting;
