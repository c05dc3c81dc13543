//! The command line of the `qiang` binary. [`cli`] parses arguments and prints, and `demo` runs a
//! cluster on one machine. The node and the other programs are in separate crates.

// The print macros panic on a closed pipe. Use `cli::Output` and `terminal::print_stderr`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod cli;
mod demo;
mod init;
