//! The Redis protocol: native commands, the published Lua script, and real clients.

mod bad_input;
mod clients;
mod commands;
mod pipelines;
mod script;
mod topology;
mod transactions;

pub(crate) use clients::run_guide_examples;

use qiang_tests::{Node, NodeBuilder, free_port};

/// Starts a node with a Redis listener. Returns the node and that listener's address.
pub(crate) fn serving(builder: NodeBuilder) -> (Node, String) {
    let address = format!("127.0.0.1:{}", free_port());
    let node = builder.env("QIANG_REDIS__LISTEN", &address).start();
    (node, address)
}
