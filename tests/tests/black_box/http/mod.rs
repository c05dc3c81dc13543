//! The HTTP interface: access control, malformed requests, slow clients, and monitoring endpoints.

mod authorisation;
mod availability;
mod bad_input;
mod client_tls;
mod connections;
mod disconnects;
mod fast_path;
mod health;
mod openapi;
