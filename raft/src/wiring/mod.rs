//! Start-up and shutdown, and the dispatch of requests from other nodes.
//!
//! This top layer connects the parts of a node. It may import every other layer, and none of them
//! imports it.

pub(crate) mod peer_handler;
pub(crate) mod start;
