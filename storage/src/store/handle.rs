//! The state behind the handles of a store. Dropping it stops the writer.

use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::thread::{self, JoinHandle};

use crossbeam::channel::Sender;

use super::StoreCore;
use crate::Options;
use crate::operation::WriteOperation;

/// The state that store and log handles share. The writer has no reference to it, so dropping the
/// last handle stops the writer.
pub(crate) struct StoreHandle {
    pub(crate) core: Arc<StoreCore>,
    /// The writer's queue. `None` after closing, and in a store opened offline.
    pub(crate) queue: RwLock<Option<Sender<WriteOperation>>>,
    writer: Mutex<Option<JoinHandle<()>>>,
    pub(crate) read_only: bool,
    /// Whether the store was opened for salvage, where damaged metadata is skipped.
    pub(super) is_damaged: bool,
    pub(super) tail_bytes: usize,
    pub(super) memtable_bytes: u64,
    pub(super) loading: Mutex<()>,
    /// The replacement for the writer thread in a simulation.
    #[cfg(feature = "simulation")]
    pub(crate) simulation: Option<Arc<crate::simulation::SimulatedWriter>>,
}

impl StoreHandle {
    pub(crate) fn new(
        core: Arc<StoreCore>,
        queue: Option<Sender<WriteOperation>>,
        writer: Option<JoinHandle<()>>,
        options: &Options,
    ) -> Self {
        Self {
            core,
            read_only: queue.is_none(),
            is_damaged: false,
            queue: RwLock::new(queue),
            writer: Mutex::new(writer),
            tail_bytes: options.tail_bytes_per_group,
            memtable_bytes: options.memtable_bytes as u64,
            loading: Mutex::new(()),
            #[cfg(feature = "simulation")]
            simulation: None,
        }
    }

    /// Whether this store's simulated process has ended. Always false for a real store.
    #[cfg(not(feature = "simulation"))]
    #[expect(clippy::unused_self, reason = "same signature as with the simulation feature")]
    pub(crate) fn has_ended(&self) -> bool {
        false
    }

    /// Does nothing, because the real writer thread waits on the queue.
    #[cfg(not(feature = "simulation"))]
    #[expect(clippy::unused_self, reason = "same signature as with the simulation feature")]
    pub(crate) fn on_queued(&self) {}

    /// Does nothing, because the real writer thread writes the queued operations.
    #[cfg(not(feature = "simulation"))]
    #[expect(clippy::unused_self, reason = "same signature as with the simulation feature")]
    pub(crate) fn run_simulation(&self) {}

    pub(super) fn stop(&self) {
        self.queue.write().unwrap_or_else(PoisonError::into_inner).take();
        let writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner).take();

        // A callback may drop the last handle on the writer thread. That thread cannot join itself,
        // and exits on its own.
        if let Some(writer) = writer.filter(|writer| writer.thread().id() != thread::current().id())
            && writer.join().is_err()
        {
            tracing::error!(dir = %self.core.directory.root().display(), "the storage writer thread panicked");
        }
    }
}

impl Drop for StoreHandle {
    fn drop(&mut self) {
        self.stop();
    }
}
