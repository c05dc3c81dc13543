//! Leader leases: when followers last acknowledged this node, which nodes are alive, and whether
//! this node may act as the leader.

pub mod follower_acks;
pub mod leadership;
pub mod liveness;
