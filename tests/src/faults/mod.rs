//! Fault injection: network partitions, slow links, full disks and clock skew.

pub(crate) mod clock;
pub(crate) mod disk;
pub(crate) mod disturbances;
pub(crate) mod network;
pub(crate) mod proxy;
