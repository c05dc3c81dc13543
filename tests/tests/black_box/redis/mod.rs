//! Redis's protocol: by itself, by the published script, and as the clients speak it that shops
//! use.

mod bad_input;
mod clients;
mod commands;
mod pipelines;
mod script;

use qiang_tests::{Builder, Node, free_port};

/// A node that serves Redis clients, and where.
fn serving(builder: Builder) -> (Node, String) {
    let address = format!("127.0.0.1:{}", free_port());
    let node = builder.env("QIANG_REDIS__LISTEN", &address).start();
    (node, address)
}
