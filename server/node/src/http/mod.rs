//! The HTTP/1.1 interface. It turns requests into calls of the [service](crate::service).
//!
//! Sale requests usually take the fast path instead. Their parsing, authorization and responses are
//! in [`crate::serving`], which both paths use.
//! - `listener` accepts connections and serves their requests with hyper.
//! - `respond` authorizes a request, reads its body and logs it.
//! - `router` dispatches a request to its handler.
//! - `routes` has the handlers, one module per group of routes.
//! - `socket` buffers writes and detects disconnected clients.
//! - `async_stream` adapts a stream from the fast path, with or without TLS, to tokio.
//! - `waiting` responds to health checks while the node has no cluster yet.
//!
//! Invariant: whatever a client sends, the response has a documented status, and the request uses
//! bounded resources.

mod async_stream;
mod listener;
mod respond;
mod router;
mod routes;
mod socket;
mod waiting;

pub(crate) use listener::{serve, serve_by_hyper};
pub use routes::cluster::cluster_health;
pub(crate) use waiting::serve_waiting;
