//! One qiang node: its protocols, its operations and its settings.
//!
//! The modules form layers. Each imports only from the layers listed after it:
//!
//! 1. [`serve`]: the composition root of a node.
//! 2. `fast_path`: event-loop threads that serve sale requests in both protocols.
//! 3. `http`, `redis`: the two protocols. Neither imports the other.
//! 4. `serving`: what the protocols share, such as connections and authorization.
//! 5. [`sale`]: prepares, admits and finishes every sale request. Then `access_log`.
//! 6. [`auth`]: tokens, roles, TLS, and the `Host` and `Origin` checks.
//! 7. `metrics`, then `timeline` (sales over time).
//! 8. [`service`]: the operations of a node, independent of any protocol.
//! 9. [`settings`], `process` (memory and CPU use) and `striped` (per-thread counters).

// `println!` and `eprintln!` panic on a closed pipe.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod access_log;
pub mod auth;
mod fast_path;
mod http;
mod metrics;
mod process;
mod redis;
pub mod sale;
pub mod serve;
pub mod service;
mod serving;
pub mod settings;
mod striped;
mod timeline;

#[cfg(fuzzing)]
pub use fast_path::fuzz_tests::check_http;
pub use http::cluster_health;
pub use process::stderr;
#[cfg(fuzzing)]
pub use redis::fuzz_tests::check_redis;
pub use serving::Workers;
