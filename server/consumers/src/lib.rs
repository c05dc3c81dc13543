//! The consumers of a cluster's log. They run beside the cluster, and use its HTTP API.
//!
//! [`archive`], [`sink`] and [`verify`] are the consumers. They share [`client`], the HTTP client
//! with failover between nodes, and [`program`], which has exit codes, terminal output and signals.

// These macros panic on a closed pipe.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod archive;
pub mod client;
pub mod program;
pub mod sink;
pub mod verify;

/// The `User-Agent` of every HTTP request. Common firewalls refuse a request without one.
const USER_AGENT: &str = concat!("qiang/", env!("CARGO_PKG_VERSION"));
