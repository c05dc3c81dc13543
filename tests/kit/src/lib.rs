//! Helpers for the tests of every crate. This crate depends on no other crate of the workspace.

mod skip;
mod terminal;

pub use skip::{skip, skip_missing};
pub use terminal::render;
