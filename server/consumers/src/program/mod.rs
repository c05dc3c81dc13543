//! Support code for the CLI and the programs that it starts: exit codes, terminal output, stop
//! signals, passwords, a metrics endpoint, and output files that appear only when they are
//! complete.

mod atomic_file;
pub mod failure;
mod metrics_server;
mod password;
mod signals;
pub mod terminal;
pub mod url_secrets;

pub use atomic_file::{AtomicFile, means_stdout};
pub use failure::Failure;
pub(crate) use failure::code_from_node;
pub(crate) use metrics_server::serve_metrics;
pub(crate) use password::Password;
pub use signals::{StopSignals, exit_on_signal_as_init};
