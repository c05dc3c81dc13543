//! Support code for the CLI and the programs that it starts: exit codes, terminal output, stop
//! signals, and output files that appear only when they are complete.

pub(crate) mod failure;
mod signals;
pub(crate) mod terminal;
mod unfinished;

pub use failure::Failure;
pub(crate) use signals::StopSignals;
pub(crate) use unfinished::Unfinished;
