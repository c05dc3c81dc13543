//! The cluster as it should be, and the configuration: values, and what decides how they change.

pub mod desired_state;
pub mod member;
pub mod number_reservations;
pub mod placement;
pub mod state;
