//! Operator settings: node settings, the cluster configuration and tokens.

pub mod cluster_config;
pub mod node_config;
pub mod origins;
pub(crate) mod peer_list;
pub(crate) mod secret_file;
pub mod tokens;
