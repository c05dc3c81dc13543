//! What the HTTP and Redis protocols share: the server context, connection tracking, request
//! parsing, JSON views, [`Problem`], authorization and the access log.

pub(crate) mod accept;
pub(crate) mod access_log;
pub(crate) mod authorization;
pub(crate) mod connection;
mod context;
pub(crate) mod event_feed;
pub(crate) mod grabs;
pub(crate) mod orders;
pub(crate) mod panics;
mod protocol_gate;
pub(crate) mod reply;
pub(crate) mod request;
pub(crate) mod request_ids;
pub(crate) mod request_trace;
pub(crate) mod sale;

pub use connection::workers::Workers;
pub(crate) use context::{Phase, ServerContext, ServerLimits, wait_past_phase};
pub(crate) use reply::problem::Problem;
pub(crate) use request::route::Route;
