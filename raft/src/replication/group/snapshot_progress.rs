//! How far this node has come with a snapshot of the sales that the leader sends it. Its applied
//! index does not move meanwhile, so a command that waits for the node needs this figure.

use std::sync::{Mutex, MutexGuard, PoisonError};

use qiang_storage::Store;

#[derive(Debug, Default)]
pub struct SnapshotProgress(Mutex<Option<Received>>);

#[derive(Debug, Clone, Copy)]
struct Received {
    bytes: u64,
    /// The store's count of snapshot bytes that were read before the last chunk arrived.
    read_before: u64,
}

impl SnapshotProgress {
    /// Records that the first `bytes` of a snapshot have arrived.
    pub fn on_received(&self, bytes: u64, store: &Store) {
        let read_before = store.snapshot_bytes_read();
        *self.lock() = Some(Received { bytes, read_before });
    }

    /// Records that the installation has succeeded or failed.
    pub fn on_end(&self) {
        *self.lock() = None;
    }

    /// The bytes that were received, plus those that were read to verify and to load the snapshot.
    pub fn bytes(&self, store: &Store) -> Option<u64> {
        let received = (*self.lock())?;
        Some(received.bytes + (store.snapshot_bytes_read() - received.read_before))
    }

    fn lock(&self) -> MutexGuard<'_, Option<Received>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
