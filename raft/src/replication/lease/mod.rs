//! Leader leases: which nodes are alive, and whether this node may act as the leader.

pub mod leadership;
pub mod liveness;
