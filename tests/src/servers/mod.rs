//! Real servers for a test: nodes, clusters and databases, and their certificates.

pub(crate) mod ca;
pub(crate) mod cluster;
pub(crate) mod database;
pub(crate) mod node;
pub(crate) mod permit;
pub(crate) mod ports;
