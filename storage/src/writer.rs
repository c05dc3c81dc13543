//! The writer thread, which performs all database writes of all groups in one order.
//!
//! It does group commit: it collects the queued operations into one batch, writes and syncs it
//! once, and runs the callbacks in order.
//!
//! Invariant: a callback receives `Ok` only after its batch is synced. After the first failure, all
//! queued and later operations receive that error.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crossbeam::channel::{Receiver, RecvTimeoutError};

use crate::batch::{Batcher, Wrote};
use crate::operation::Operation;
use crate::store::Core;

/// The interval at which new committed indexes are written. They let a restarted node apply its log
/// without waiting for the leader. That is worth a few bytes, but not a sync of their own.
const LAZY_WRITE_INTERVAL: Duration = Duration::from_millis(50);

/// The minimum interval between updates of the sync watermark. It is also updated when the writer
/// has been idle for [`COMMITTED_WRITE_INTERVAL`]. Updating it after every sync would slow down the
/// next sync, because the kernel would have one more dirty file.
const NOTE_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct Writer {
    core: Arc<Core>,
    queue: Receiver<Operation>,
    batcher: Batcher,
    /// The operations of the current batch. The vector is reused between batches.
    taken: Vec<Operation>,
    last_lazy_write: Instant,
    /// The last synced change, the last change recorded in the watermark, and the time of that
    /// update.
    synced: u64,
    noted: u64,
    last_note: Instant,
}

impl Writer {
    pub(crate) fn new(core: Arc<Core>, queue: Receiver<Operation>, batcher: Batcher) -> Self {
        Self {
            core,
            queue,
            batcher,
            taken: Vec::new(),
            last_lazy_write: Instant::now(),
            synced: 0,
            noted: 0,
            last_note: Instant::now(),
        }
    }

    /// Runs until the queue is closed and empty.
    pub(crate) fn run(mut self) {
        let _guard = PanicGuard(self.core.clone());
        while let Some(operation) = self.next() {
            self.run_batch(Some(operation));
        }
        self.run_batch(None);
        self.note();
    }

    /// Updates the sync watermark if more changes have been synced.
    fn note(&mut self) {
        if self.synced > self.noted {
            self.core.on_synced(self.synced);
            (self.noted, self.last_note) = (self.synced, Instant::now());
        }
    }

    /// Waits for the next operation. While waiting, it writes the committed indexes that are due.
    fn next(&mut self) -> Option<Operation> {
        loop {
            // Recent writes are soon followed by new committed indexes. Waiting with a timeout
            // picks them up without a wake-up.
            match self.queue.recv_timeout(LAZY_WRITE_INTERVAL) {
                Ok(operation) => return Some(operation),
                Err(RecvTimeoutError::Disconnected) => return None,
                Err(RecvTimeoutError::Timeout) => self.note(),
            }
            if self.core.lazy.load(Ordering::SeqCst) != 0 {
                self.run_batch(None);
                continue;
            }
            // Set `asleep` first, then check `dirty_committed` again. `save_committed` does the two
            // in the opposite order, so no wake-up is lost.
            self.core.asleep.store(true, Ordering::SeqCst);
            let received = match self.core.lazy.load(Ordering::SeqCst) {
                0 => Some(self.queue.recv().ok()),
                _ => None,
            };
            self.core.asleep.store(false, Ordering::SeqCst);
            if let Some(operation) = received {
                return operation;
            }
        }
    }

    /// Writes `operation`, the other queued operations, and the committed indexes if they are due.
    /// Then runs the callbacks.
    fn run_batch(&mut self, operation: Option<Operation>) {
        let queue = &self.queue;
        let mut gathered = self
            .batcher
            .gather(&mut self.taken, operation, || queue.try_recv().ok());
        if self.taken.is_empty() || self.last_lazy_write.elapsed() >= LAZY_WRITE_INTERVAL {
            self.last_lazy_write = Instant::now();
            self.batcher.add_lazy(&mut gathered);
        }
        let content = gathered.content;
        let begun = Instant::now();
        let wrote = self.batcher.write(gathered);
        if wrote == Ok(Wrote::Synced) {
            self.synced = self.core.database.last_change();
            if self.last_note.elapsed() >= NOTE_INTERVAL {
                self.note();
            }
        }
        if content.awaited && matches!(wrote, Ok(Wrote::Unsynced | Wrote::Synced)) {
            self.core
                .stats
                .on_sync(begun.elapsed(), content.entries, content.bytes);
        }
        let result = wrote.map(|_| ());
        for operation in self.taken.drain(..) {
            operation.finish(result.clone());
        }
    }
}

/// Faults the store if the writer thread panics in a callback, so that callers do not wait for
/// ever.
struct PanicGuard(Arc<Core>);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        self.0
            .fault
            .get_or_init(|| "the writer thread panicked".into());
    }
}
