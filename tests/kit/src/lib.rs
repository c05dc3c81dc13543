//! Helpers for the tests of every crate. This crate depends on no other crate of the workspace.

mod binary;
mod corpus;
mod golden;
mod own_process;
mod panics;
mod skip;
mod terminal;

pub use binary::binary;
pub use corpus::keep_for_fuzzer;
pub use golden::{GoldenFolder, assert_generated, golden, golden_files};
pub use own_process::has_run_in_own_process;
pub use panics::{assert_no_panic, assert_no_panic_in_logs};
pub use skip::{skip, skip_missing};
pub use terminal::render;
