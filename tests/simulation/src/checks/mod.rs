//! Invariants that are checked during a run and at its end.

pub mod draws;
pub mod fairness;
pub mod invariants;
pub mod request_order;
pub mod restore;
pub mod sold_out;
pub mod version_history;
