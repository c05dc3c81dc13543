//! The two clocks of a node: agreed time for decisions, and steady time for retention.

pub mod agreed_time;
pub mod steady_time;
