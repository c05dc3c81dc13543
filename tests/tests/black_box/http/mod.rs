//! The HTTP interface: access control, malformed requests, slow clients, and monitoring endpoints.

mod access_log;
pub(crate) mod audit;
mod authorisation;
mod availability;
mod availability_list;
mod bad_input;
mod client_tls;
mod connections;
mod disconnects;
mod fast_path;
mod health;
mod openapi;
pub(crate) mod proxies;
mod released_api;
mod revocation;
pub(crate) mod roles;
mod streams;
