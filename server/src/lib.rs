//! One qiang node as a process: its HTTP interface and its command line.
//!
//! Each part uses only those after it: [`cli`], what people type; [`serve`], which puts a node
//! together; `front`, which reads grabs in both protocols; `redis` and [`http`], what callers
//! reach; [`metrics`]; [`service`], what a node does for its callers; `sheets`, which reads and
//! writes spreadsheets; [`settings`].

// These macros panic when nobody reads on; `cli::Output` and `cli::tell` do not.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod api;
mod auth;
pub mod cli;
mod client;
mod demo;
mod fast_path;
pub mod http;
pub mod metrics;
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
