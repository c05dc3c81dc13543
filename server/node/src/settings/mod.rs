//! The settings of a node.

pub mod maybe_number;
pub mod node_config;
pub mod origins;
pub mod peer_list;
mod with_unit;
