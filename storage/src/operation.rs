//! The write operations that callers submit, and their callbacks.
//!
//! Invariant: every operation completes exactly once, unless the process ends first.

use std::sync::Arc;

use bytes::Bytes;

use crate::WriteError;
use crate::log::state::GroupState;
use crate::log::tail::SharedValues;

/// Called once when an operation is durable or has failed. It runs on the writer thread, or on the
/// caller's thread if the operation is rejected immediately. All later acknowledgements wait for
/// it, so it must be short and must not wait for the store.
pub type WriteCallback = Box<dyn FnOnce(Result<(), WriteError>) + Send>;

/// Called once with whether a test of the disk has passed. It must be short, like a
/// [`WriteCallback`].
pub type TestCallback = Box<dyn FnOnce(bool) + Send>;

/// A change other than an append.
pub(crate) enum LogEdit {
    /// Stores a metadata value.
    Put {
        key: Vec<u8>,
        payload: Vec<u8>,
    },
    Delete {
        key: Vec<u8>,
    },
    /// Stores entries starting at index `first`.
    PutEntries {
        first: u64,
        values: Vec<Bytes>,
    },
    /// Removes the entries `from..to`.
    DeleteEntries {
        from: u64,
        to: u64,
    },
}

/// An item in the writer's queue.
pub(crate) enum WriteOperation {
    Append {
        group: Arc<GroupState>,
        first: u64,
        values: SharedValues,
        /// Whether `first` becomes the log's first stored entry.
        begins: bool,
        epoch: u64,
        done: WriteCallback,
    },
    Change {
        group: Arc<GroupState>,
        edits: Vec<LogEdit>,
        /// The log's new `LogState::epoch` and its new end index, if the change moves the end.
        end: Option<(u64, u64)>,
        done: Option<WriteCallback>,
    },
    /// Wakes the writer, because there are committed indexes to write.
    Wake,
    /// Waits for a sync, and changes nothing.
    TestDisk(TestCallback),
}

impl WriteOperation {
    /// The size of the entries that it writes.
    pub(crate) fn entry_bytes(&self) -> usize {
        let size = |values: &[Bytes]| values.iter().map(Bytes::len).sum();
        let size_of_edit = |edit: &LogEdit| match edit {
            LogEdit::PutEntries { values, .. } => size(values),
            _ => 0,
        };

        match self {
            Self::Append { values, .. } => size(values),
            Self::Change { edits, .. } => edits.iter().map(size_of_edit).sum(),
            Self::Wake | Self::TestDisk(_) => 0,
        }
    }

    /// Updates the log's durable end and runs the callback.
    pub(crate) fn finish(self, result: Result<(), WriteError>) {
        match self {
            Self::Append { group, first, values, epoch, done, .. } => {
                if result.is_ok() {
                    group.state().on_durable(epoch, first + values.len() as u64);
                }
                done(result);
            }

            Self::Change { group, end, done, .. } => {
                if let (Ok(()), Some((epoch, end))) = (&result, end) {
                    group.state().on_durable(epoch, end);
                }
                if let Some(done) = done {
                    done(result);
                }
            }

            Self::Wake => {}
            Self::TestDisk(done) => done(result.is_ok()),
        }
    }

    /// Like [`Self::finish`]. A test of the disk also fails unless `is_disk_tested`.
    pub(crate) fn finish_tested(self, result: Result<(), WriteError>, is_disk_tested: bool) {
        match self {
            Self::TestDisk(done) if !is_disk_tested => done(false),
            other => other.finish(result),
        }
    }
}
