//! The continuous archive: base backups and the log segments after them, in one directory.
//!
//! `archiver` writes the archive and `prune` deletes its oldest files. `run` starts the archiver,
//! and starts over when `watch` misses one of the files that `loss` names. `verify` checks the
//! archive, and `restore` builds a node from it. `catalog` defines the file names, which are the
//! only index.
//!
//! `lineage` tells whether a series continues an earlier one, and `call_off` finds a call-off.
//! `verdicts` marks the series of a generation that has lost to another, and `attempts` recognises
//! that of a cluster that has never taken over.
//!
//! Invariants:
//! - A file gets its name only when it is complete and synced, and never changes afterwards.
//! - The segments of a series form a gapless log from its oldest base backup to at least its newest
//!   one. If the log cannot be continued, a new series starts.

mod archiver;
mod attempts;
mod call_off;
mod catalog;
mod directory;
mod lineage;
mod loss;
mod metrics;
mod prune;
mod restore;
mod resume;
mod retry;
mod run;
mod verdicts;
mod verify;
mod watch;

use std::time::Duration;

use jiff::Timestamp;
use qiang_api::reply::cursor::Cursor;
use qiang_engine::UnixMs;
use tokio::sync::oneshot;

pub use self::archiver::ArchiveOptions;
pub use self::call_off::{ArchiveEnd, ArchivedCallOff, find_call_off};
pub use self::restore::restore;
pub use self::run::run;
pub use self::verify::{SeriesReport, verify};
use crate::program::Failure;

/// A file system counts as unresponsive if a look-up or a small write takes longer than this.
const FILE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs file operations on a new thread, so that a stalled disk blocks nothing else. A hung file
/// system may keep the thread forever. Tokio's pool would run out of threads, and would wait for
/// them when the process stops.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let (sender, result) = oneshot::channel();
    std::thread::Builder::new()
        .spawn(move || drop(sender.send(work())))
        .map_err(|error| Failure::Server(format!("cannot start a file operation: {error}")))?;

    result.await.map_err(|_| Failure::Server("a file operation has panicked".to_owned()))?
}

/// This machine's time.
fn now() -> UnixMs {
    UnixMs(u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default())
}

fn timestamp(at: UnixMs) -> Timestamp {
    Timestamp::from_millisecond(at.0.cast_signed()).unwrap_or(Timestamp::MAX)
}

/// A time in the form that `--until` accepts.
pub fn time_text(at: UnixMs) -> String {
    format!("{:.3}", timestamp(at))
}

/// The cursor of the change feed at the end of the log entry `index`.
fn cursor_after(index: u64) -> u64 {
    Cursor::end_of_entry(index).0
}

/// A cursor in the form that the change feed shows.
pub fn cursor_text(cursor: u64) -> String {
    Cursor(cursor).to_string()
}
