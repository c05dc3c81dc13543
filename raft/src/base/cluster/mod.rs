//! The cluster's desired state and configuration: plain values, and pure functions that change
//! them.

pub mod audit;
mod decide;
pub mod desired_state;
pub mod generation;
pub mod history;
pub mod member;
pub mod number_reservations;
pub mod placement;
pub mod primary;
pub mod state;
