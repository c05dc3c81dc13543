//! The clocks of a node: agreed time for decisions, steady time for retention, and the cluster's
//! uptime, from which the length of an outage follows.

pub mod agreed_time;
pub mod steady_time;
pub mod uptime;
