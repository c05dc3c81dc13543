//! The clocks of a node: agreed time for decisions, steady time for retention, and the cluster's
//! uptime, from which the length of an outage follows. A lone primary has its own delay of expiry.

pub mod agreed_time;
pub mod lone_expiry;
pub mod steady_time;
pub mod uptime;
