//! The HTTP/1.1 interface. It turns requests into calls of the [service](crate::service).
//!
//! Single grabs usually take the fast path instead. Parsing, authorization and response formats are
//! in [`crate::api`], which both paths use.
//! - `listener` accepts connections and serves their requests with hyper.
//! - `router` dispatches a request to its handler.
//! - `routes` has the handlers, one module per group of routes.
//! - `socket` buffers writes and detects disconnected clients.
//!
//! Invariant: whatever a client sends, the response has a documented status, and the request uses
//! bounded resources.

mod listener;
mod router;
mod routes;
mod socket;

pub(crate) use listener::{serve, serve_by_hyper};
pub(crate) use routes::promotions::import::{
    BYTES_MAX as IMPORT_BYTES_MAX, LINES_MAX as IMPORT_LINES_MAX,
};
