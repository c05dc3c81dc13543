//! The public interface: HTTP/1.1 in, commands to the [service](crate::service) and back.
//!
//! `listener` takes a request from its connection to its answer, and `router` calls the route that
//! it is for. Single grabs take a shorter way, through the front, which asks these same rooms. They
//! follow in the order in which they use each other:
//!
//! - `routes`: one file for each family of routes.
//! - `access`: who may ask for what.
//! - `request`: what a request says, read strictly and bounded.
//! - `connection`: the threads that serve connections, TLS, and who has been silent for too long.
//! - `reply`: answers, problems, and the shapes of what is shown.
//!
//! Invariant: every request is answered with one of the contract's statuses, whatever was sent, and
//! costs the node no more than its bounds.

mod listener;
mod router;
mod routes;
mod socket;

pub(crate) use listener::{serve, serve_by_hyper};
pub(crate) use routes::promotions::import::{
    BYTES_MAX as IMPORT_BYTES_MAX, LINES_MAX as IMPORT_LINES_MAX,
};
