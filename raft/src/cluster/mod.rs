//! The cluster as it should be, and the configuration: values, and what decides how they change.

pub mod document;
pub mod member;
pub mod newcomers;
pub mod placement;
pub mod state;
