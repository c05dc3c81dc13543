//! The writer thread, which performs all database writes of all groups in one order.
//!
//! It does group commit: it collects the queued operations into one batch, writes and syncs it
//! once, and runs the callbacks in order.
//!
//! Invariant: a callback receives `Ok` only after its batch is synced. After the first failure, all
//! queued and later operations receive that error.

// Delaying syncs to get larger batches lowered throughput by 4 to 33 %.

use std::mem::DropGuard;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crossbeam::channel::{Receiver, RecvTimeoutError};

use crate::Options;
use crate::batch::{BatchSummary, Batcher, WriteStatus};
use crate::operation::WriteOperation;
use crate::recovery::wal_guard::WalGuard;
use crate::reserve::flush::FlushPlanner;
use crate::store::StoreCore;

/// The interval at which new committed indexes are written. With a stored index, a restarted node
/// can apply its log without waiting for the leader. This is worth a small write, but not a sync.
const COMMITTED_WRITE_INTERVAL: Duration = Duration::from_millis(50);

/// The minimum interval between updates of the sync watermark. It is also updated when the writer
/// has been idle for [`COMMITTED_WRITE_INTERVAL`]. Updating it after every sync would slow down the
/// next sync, because the kernel would have one more dirty file.
const WATERMARK_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct WriterThread {
    core: Arc<StoreCore>,
    queue: Receiver<WriteOperation>,
    batcher: Batcher,
    flushes: FlushPlanner,
    wal_guard: WalGuard,
    /// The operations of the current batch. The vector is reused between batches.
    taken: Vec<WriteOperation>,
    last_committed_write: Instant,
    /// `synced` is the last synced change. `watermark` is the last change recorded in the sync
    /// watermark, at the time `last_watermark_update`.
    synced: u64,
    watermark: u64,
    last_watermark_update: Instant,
}

impl WriterThread {
    pub(crate) fn new(
        core: Arc<StoreCore>,
        queue: Receiver<WriteOperation>,
        batcher: Batcher,
        options: &Options,
    ) -> Self {
        let memtable_bytes = options.memtable_bytes as u64;
        Self {
            wal_guard: WalGuard::new(&core, memtable_bytes, options.recycled_wals),
            flushes: FlushPlanner::new(core.clone(), memtable_bytes),
            core,
            queue,
            batcher,
            taken: Vec::new(),
            last_committed_write: Instant::now(),
            synced: 0,
            watermark: 0,
            last_watermark_update: Instant::now(),
        }
    }

    /// Runs until the queue is closed and empty.
    pub(crate) fn run(mut self) {
        // After a panic in a callback, callers must not wait for ever.
        let _guard = DropGuard::new(self.core.clone(), |core| {
            if std::thread::panicking() {
                core.set_fault("the writer thread panicked");
            }
        });

        while let Some(operation) = self.next() {
            self.run_batch(Some(operation));
        }

        self.run_batch(None);
        self.repair_wal();
        self.update_watermark();
    }

    /// Updates the sync watermark if more changes have been synced.
    fn update_watermark(&mut self) {
        if self.synced > self.watermark {
            self.core.on_synced(self.synced);
            self.watermark = self.synced;
            self.last_watermark_update = Instant::now();
        }
    }

    /// Waits for the next operation. While waiting, it writes the committed indexes that are due.
    fn next(&mut self) -> Option<WriteOperation> {
        loop {
            // Raft usually commits an entry soon after it is written. Wait with a timeout, so that
            // this thread can save the new committed index without being woken by another thread.
            match self.queue.recv_timeout(COMMITTED_WRITE_INTERVAL) {
                Ok(operation) => return Some(operation),
                Err(RecvTimeoutError::Disconnected) => return None,
                Err(RecvTimeoutError::Timeout) => self.update_watermark(),
            }

            if self.core.dirty_committed.load(Ordering::SeqCst) != 0 {
                self.run_batch(None);
                continue;
            }

            // Set `asleep` first, then check `dirty_committed` again. `save_committed` does the two
            // in the opposite order, so no wake-up is lost.
            self.core.asleep.store(true, Ordering::SeqCst);
            let received = match self.core.dirty_committed.load(Ordering::SeqCst) {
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
    fn run_batch(&mut self, operation: Option<WriteOperation>) {
        let queue = &self.queue;
        let mut open_batch =
            self.batcher.collect(&mut self.taken, operation, || queue.try_recv().ok());
        if self.taken.is_empty() || self.last_committed_write.elapsed() >= COMMITTED_WRITE_INTERVAL
        {
            self.last_committed_write = Instant::now();
            self.batcher.add_committed_indexes(&mut open_batch);
        }

        let summary = open_batch.summary;

        let started = Instant::now();
        self.prepare_write(summary);
        let status = self.batcher.write(open_batch);

        if status == Ok(WriteStatus::Synced) {
            self.synced = self.core.database.last_change();
            if self.last_watermark_update.elapsed() >= WATERMARK_INTERVAL {
                self.update_watermark();
            }
        }

        if summary.awaited && matches!(status, Ok(WriteStatus::Unsynced | WriteStatus::Synced)) {
            self.core.stats.on_sync(started.elapsed(), summary.entries, summary.bytes);
        }

        // A synced write has already tested the disk.
        let needs_test = summary.test_needs_sync && status != Ok(WriteStatus::Synced);
        let is_disk_tested = if needs_test { self.core.test_disk() } else { true };

        let result = status.map(|_| ());
        for operation in self.taken.drain(..) {
            operation.finish_tested(result.clone(), is_disk_tested);
        }
    }

    /// Makes sure that a flush which this batch may start has its space and its WAL file. Each test
    /// of the disk checks the WAL files too.
    fn prepare_write(&mut self, summary: BatchSummary) {
        let core = self.core.clone();
        let Some(database) = core.database.rocks() else {
            return;
        };

        let is_flush_near = self.flushes.before_write(database, summary.bytes);
        let has_flushed =
            if is_flush_near || summary.has_test_request { self.repair_wal() } else { false };

        if has_flushed {
            self.flushes.on_flushed(summary.bytes);
        } else if is_flush_near {
            self.flushes.make_room(database, summary.bytes);
        }
    }

    /// Repairs the database if WAL files were deleted. Returns whether that took a flush.
    fn repair_wal(&mut self) -> bool {
        let core = self.core.clone();
        let (Some(database), None) = (core.database.rocks(), core.fault.get()) else {
            return false;
        };
        let Some(missing) = self.wal_guard.find_missing(database) else {
            return false;
        };

        // If the repair is interrupted, the watermark must prove the loss at the next start.
        if missing.has_live_file {
            self.update_watermark();
            core.test_disk();
        }

        self.wal_guard.repair(database, &missing);
        missing.has_live_file
    }
}
