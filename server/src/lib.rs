//! One qiang node as a process: its HTTP interface and its command line.
//!
//! The modules form layers. Each imports only from the layers listed after it:
//!
//! 1. [`cli`]: argument parsing and printing.
//! 2. `archive`, `demo`, `sink`, `verify`: the programs that the CLI starts.
//! 3. [`serve`]: the composition root of a node.
//! 4. `client`: the HTTP client of the CLI, the sinks and the archiver.
//! 5. `fast_path`: event-loop threads that handle grabs in both protocols.
//! 6. `http`, `redis`: the two protocols. Neither imports the other.
//! 7. `api`: what the protocols share, such as request parsing and JSON views.
//! 8. `auth`: tokens, roles, TLS, and the `Host` and `Origin` checks.
//! 9. `metrics`, then `timeline` (sales over time) and `sheets` (spreadsheets).
//! 10. [`service`]: the operations of a node, independent of any protocol.
//! 11. [`settings`], `program` (exit codes, terminal output, signals), `process` (memory and CPU
//!     use), `striped` (per-thread counters) and `hex` (hexadecimal strings).

// These macros panic on a closed pipe. `cli::Output` and `terminal::print_stderr` do not.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod api;
mod archive;
mod auth;
pub mod cli;
mod client;
mod demo;
mod fast_path;
mod hex;
mod http;
mod metrics;
mod process;
mod program;
mod redis;
pub mod serve;
pub mod service;
pub mod settings;
mod sheets;
mod sink;
mod striped;
mod timeline;
mod verify;
