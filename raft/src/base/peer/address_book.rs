//! The addresses at which a node dials the other members.
//!
//! Invariant: a discovered address is only a hint. It is dropped after one failed connection. The
//! handshake verifies the node's id at every address.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The addresses of other nodes, by node id.
#[derive(Default)]
pub(crate) struct AddressBook {
    entries: Mutex<BTreeMap<u64, AddressEntry>>,
    /// Whether a connection has failed since the last check.
    has_failure: AtomicBool,
}

#[derive(Default)]
struct AddressEntry {
    /// The address in the desired state or in a group's membership.
    registered: String,
    /// A different address at which discovery has found the node.
    discovered: Option<String>,
    /// Whether the last connection to the node has failed.
    is_failing: bool,
}

impl AddressBook {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, AddressEntry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the address that the cluster has registered for a node.
    pub fn register(&self, node: u64, address: &str) {
        address.clone_into(&mut self.lock().entry(node).or_default().registered);
    }

    /// Records the address at which discovery found a node. Does nothing unless the last connection
    /// to that node failed. Returns whether the address to dial has changed.
    pub fn record_discovered(&self, node: u64, address: &str) -> bool {
        let mut entries = self.lock();
        let Some(entry) = entries.get_mut(&node).filter(|entry| entry.is_failing) else {
            return false;
        };

        let is_new = entry.discovered.as_ref().unwrap_or(&entry.registered) != address;
        if is_new {
            entry.discovered = Some(address.to_owned());
        }
        is_new
    }

    /// The address to dial.
    pub fn address(&self, node: u64) -> Option<String> {
        let entries = self.lock();
        let entry = entries.get(&node)?;
        Some(entry.discovered.as_ref().unwrap_or(&entry.registered).clone())
    }

    /// Records that a connection to `node` at `address` has failed.
    pub fn record_failure(&self, node: u64, address: &str) {
        self.has_failure.store(true, Ordering::Relaxed);
        if let Some(entry) = self.lock().get_mut(&node) {
            entry.is_failing = true;
            entry.discovered.take_if(|discovered| discovered == address);
        }
    }

    /// Records that a connection to `node` was established.
    pub fn record_success(&self, node: u64) {
        if let Some(entry) = self.lock().get_mut(&node) {
            entry.is_failing = false;
        }
    }

    /// Whether a connection has failed since the last call.
    pub fn take_failure(&self) -> bool {
        self.has_failure.swap(false, Ordering::Relaxed)
    }
}
