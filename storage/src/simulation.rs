//! A store without a writer thread, for simulations. The caller decides when each batch is written
//! and when it is synced.
//!
//! Batches are built by the same code as on the writer thread.
//!
//! Invariant: callbacks run in submission order. If a batch needs a sync, its callbacks wait for
//! that sync. No callback runs after the process has ended. Nothing depends on a clock.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use crossbeam::channel::{self, Receiver};

use crate::batch::{BatchSummary, Batcher, WriteStatus};
use crate::database::encoding::{MetaKind, meta_key};
use crate::database::{BatchError, DiskUser, KeyValueDb, MemoryDb};
use crate::directory::DataDirectory;
use crate::operation::{LogEdit, WriteOperation};
use crate::recovery::wal_check;
use crate::store::{StoreCore, StoreHandle};
use crate::{GroupLog, Identity, OpenError, Options, SimulatedDisk, Store, WriteError, snapshot};

/// A batch that was written and waits for [`Store::simulated_sync`].
#[derive(Debug)]
pub struct WrittenBatch {
    /// The number of the process that wrote the batch.
    process_number: u64,
    /// The batch's sequence number within that process, counting empty batches too.
    number: u64,
    awaits_sync: bool,
}

impl WrittenBatch {
    /// Whether the real store would sync this batch. A sync takes time; without one, the callbacks
    /// could run at once. False if the batch holds only committed indexes, is empty, or failed
    /// because the disk is full.
    pub fn awaits_sync(&self) -> bool {
        self.awaits_sync
    }
}

type OnWork = Arc<dyn Fn() + Send + Sync>;

/// The simulation's replacement for the writer thread.
pub(crate) struct SimulatedWriter {
    core: Arc<StoreCore>,
    state: Mutex<WriterState>,
    on_work: Mutex<Option<OnWork>>,
}

struct WriterState {
    queue: Receiver<WriteOperation>,
    batcher: Batcher,
    /// Batches whose callbacks have not run yet, oldest first.
    pending: VecDeque<PendingBatch>,
    /// The number of batches built so far.
    built: u64,
}

struct PendingBatch {
    number: u64,
    operations: Vec<WriteOperation>,
    summary: BatchSummary,
    status: Result<WriteStatus, WriteError>,
    /// `on_disk` counts the written batches up to this one. `last_change` counts their changes.
    on_disk: u64,
    last_change: u64,
}

impl Store {
    /// Opens the data directory of `identity` for a simulation, with `disk` replacing its database.
    /// This ends the process of any store that was opened on `disk` before.
    ///
    /// The directory itself is real. It holds the lock, the identity and the snapshots, which
    /// [`SimulatedDisk::crash`] does not affect.
    ///
    /// Nothing is written until [`Store::simulated_write`] is called. The exceptions are the
    /// blocking calls, which write and sync all queued operations themselves:
    /// [`crate::GroupLog::delete_below`], [`crate::GroupLog::prepare_for_snapshot`],
    /// [`crate::GroupLog::resume_after_snapshot`] and [`Store::close`]. Dropping the store
    /// simulates a kill, and loses the queued operations. The queue is unbounded.
    ///
    /// # Errors
    /// See [`OpenError`]. It also fails if the directory is complete but `disk` is empty.
    pub fn open_simulated(
        dir: &Path,
        disk: &SimulatedDisk,
        identity: &Identity,
        options: &Options,
    ) -> Result<Self, OpenError> {
        // End the previous process first, because it holds the directory's lock.
        let process_number = disk.begin_process();

        let directory = DataDirectory::acquire(dir, identity, |_| Ok(disk.has_database()))?;
        if directory.is_new() {
            disk.make_database();
        } else if let Some(synced) = directory.synced()? {
            snapshot::check_owner(&directory.snapshots(), &directory.owner())?;
            let database = directory.database();
            wal_check::check_end(&database, disk.last_change(), synced, "its end is lost")?;
        }

        let memory = MemoryDb::new(disk.clone(), process_number, directory.database());
        let core = StoreCore::writable(KeyValueDb::Memory(memory), directory)?;

        let (sender, queue) = channel::unbounded();
        let simulation = Arc::new(SimulatedWriter {
            core: core.clone(),
            state: Mutex::new(WriterState {
                queue,
                batcher: Batcher::new(core.clone(), options.sync, options.batch_bytes_max),
                pending: VecDeque::new(),
                built: 0,
            }),
            on_work: Mutex::new(None),
        });

        let process: Weak<dyn DiskUser> =
            Arc::downgrade(&(simulation.clone() as Arc<dyn DiskUser>));
        disk.register_process(process);

        let mut inner = StoreHandle::new(core, Some(sender), None, options);
        inner.simulation = Some(simulation);
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Writes the queued operations as one batch, within the real batch limits and without a sync.
    /// Returns `None` if nothing is queued, the process has ended, or the store is not simulated.
    pub fn simulated_write(&self) -> Option<WrittenBatch> {
        self.inner.simulation.as_ref()?.write()
    }

    /// Makes `written` and all earlier batches durable, and runs their callbacks in order. Does
    /// nothing if the process has ended or the store is not simulated.
    pub fn simulated_sync(&self, written: &WrittenBatch) {
        if let Some(simulation) = &self.inner.simulation {
            simulation.sync(written, true);
        }
    }

    /// Registers `on_work`, which is called whenever there is new work for
    /// [`Store::simulated_write`]. It runs inside the call that submits the work, so it must not
    /// call the store.
    pub fn on_simulated_work(&self, on_work: Box<dyn Fn() + Send + Sync>) {
        if let Some(simulation) = &self.inner.simulation {
            *simulation.on_work() = Some(on_work.into());
        }
    }
}

impl StoreHandle {
    /// Whether this store's simulated process has ended. Always false for a real store.
    pub(crate) fn has_ended(&self) -> bool {
        self.simulation.as_ref().is_some_and(|simulation| simulation.memory().has_ended())
    }

    /// Notifies the simulation that an operation was queued. A real writer thread waits on the
    /// queue instead.
    pub(crate) fn on_queued(&self) {
        if let Some(simulation) = &self.simulation {
            let on_work = simulation.on_work().clone();
            if let Some(on_work) = on_work
                && !simulation.memory().has_ended()
            {
                on_work();
            }
        }
    }

    /// In a simulation, writes and syncs all queued operations. That bypasses the simulated
    /// latency, so the tests of the disk among them do not pass.
    pub(crate) fn run_simulation(&self) {
        let Some(simulation) = &self.simulation else {
            return;
        };

        while let Some(written) = simulation.write() {
            simulation.sync(&written, false);
        }

        // Also sync the batches that the simulation wrote earlier and has not synced yet.
        let number = simulation.state().built;
        let written = WrittenBatch {
            process_number: simulation.memory().process_number(),
            number,
            awaits_sync: false,
        };
        simulation.sync(&written, false);
    }
}

impl SimulatedWriter {
    fn write(&self) -> Option<WrittenBatch> {
        if self.memory().has_ended() {
            return None;
        }

        let mut state = self.state();
        let WriterState { queue, batcher, .. } = &mut *state;
        let mut operations = Vec::new();
        let first = queue.try_recv().ok();
        let mut open_batch = batcher.collect(&mut operations, first, || queue.try_recv().ok());
        // The real writer adds committed indexes on a timer. Here they go into every batch.
        batcher.add_committed_indexes(&mut open_batch);

        let summary = open_batch.summary;
        let status = batcher.write(open_batch);

        // A faulted store returns an error even for an empty batch.
        if operations.is_empty() && matches!(status, Ok(WriteStatus::Empty) | Err(_)) {
            return None;
        }

        state.built += 1;
        let number = state.built;
        let awaits_sync = status == Ok(WriteStatus::Synced) || summary.test_needs_sync;
        state.pending.push_back(PendingBatch {
            number,
            operations,
            summary,
            status,
            on_disk: self.memory().written(),
            last_change: self.core.database.last_change(),
        });

        Some(WrittenBatch { process_number: self.memory().process_number(), number, awaits_sync })
    }

    fn sync(&self, written: &WrittenBatch, is_disk_tested: bool) {
        if written.process_number != self.memory().process_number() {
            return;
        }

        // Take one batch at a time and release the lock, because a callback may submit an operation
        // or end the process.
        while !self.memory().has_ended()
            && let Some(pending) = self.take_pending(written.number)
        {
            let result = self.sync_one(&pending);
            for operation in pending.operations {
                operation.finish_tested(result.clone(), is_disk_tested);
            }
        }
    }

    fn take_pending(&self, number: u64) -> Option<PendingBatch> {
        self.state().pending.pop_front_if(|oldest| oldest.number <= number)
    }

    fn sync_one(&self, pending: &PendingBatch) -> Result<(), WriteError> {
        let status = pending.status.clone()?;
        // An earlier batch may have failed after this one was written.
        self.core.check_fault()?;

        if status == WriteStatus::Synced {
            self.memory()
                .sync(pending.on_disk)
                .map_err(|error| self.core.on_failure("syncing", &BatchError::Memory(error)))?;
            self.core.on_synced(pending.last_change);
        }

        let summary = pending.summary;
        if summary.awaited && status != WriteStatus::Empty {
            let stats = &self.core.stats;
            stats.on_sync(Duration::ZERO, summary.entries, summary.bytes);
        }
        Ok(())
    }

    fn memory(&self) -> &MemoryDb {
        match &self.core.database {
            KeyValueDb::Memory(memory) => memory,
            KeyValueDb::Rocks(_) => unreachable!("a simulation is made with its memory"),
        }
    }

    fn state(&self) -> MutexGuard<'_, WriterState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn on_work(&self) -> MutexGuard<'_, Option<OnWork>> {
        self.on_work.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DiskUser for SimulatedWriter {
    fn end(&self) {
        let mut state = self.state();
        let pending = std::mem::take(&mut state.pending);
        let queued_operations: Vec<WriteOperation> = state.queue.try_iter().collect();
        drop(state);

        let on_work = self.on_work().take();
        if let Err(error) = self.core.directory.release() {
            tracing::warn!(%error, "cannot unlock the data directory of an ended simulated process");
        }

        // Drop these without holding a lock, because they may own the last handle of the store.
        drop((pending, queued_operations, on_work));
    }
}

impl GroupLog {
    /// Writes a tombstone as older versions did.
    pub fn save_tombstone(&self, tombstone: Bytes) {
        let _order = self.group.ordered();
        let edit = LogEdit::Put {
            key: meta_key(self.group.id, MetaKind::Tombstone).to_vec(),
            payload: tombstone.to_vec(),
        };
        self.group.state().tombstone = Some(tombstone);
        self.submit_change(vec![edit], None, None);
    }
}
