//! What the HTTP and Redis protocols share: the server context, connection tracking and
//! authorization.

pub(crate) mod accept;
mod api_request;
pub(crate) mod audit_json;
pub(crate) mod authorization;
pub(crate) mod availability;
pub(crate) mod batches;
pub(crate) mod body;
pub(crate) mod connection;
mod context;
pub(crate) mod event_feed;
pub(crate) mod panics;
mod protocol_gate;
pub(crate) mod sale;

pub(crate) use api_request::ApiRequest;
pub use connection::workers::Workers;
pub(crate) use context::{Phase, ServerContext, ServerLimits, wait_past_phase};
