//! The HTTP interface: access control, malformed requests, slow clients, and monitoring endpoints.

mod authorisation;
mod bad_input;
mod both_ways;
mod client_tls;
mod connections;
mod health;
mod leaving;
mod openapi;
