//! How the public interface treats whoever connects: access, malformed requests, slow clients,
//! the pages and figures that it serves.

mod authorisation;
mod bad_input;
mod both_ways;
mod client_tls;
mod connections;
mod health;
mod leaving;
mod openapi;
