//! Tracks the groups whose membership or leadership is being changed.
//!
//! Invariant: a node runs at most one such change for each group at a time.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use qiang_storage::GroupId;

/// The groups with a running change. Clones share them.
#[derive(Clone, Default)]
pub(super) struct GroupChanges(Arc<Mutex<BTreeSet<GroupId>>>);

impl GroupChanges {
    /// Marks a group as being changed. Returns false if a change is already running.
    pub fn begin(&self, group: GroupId) -> bool {
        self.lock().insert(group)
    }

    pub fn is_running(&self, group: GroupId) -> bool {
        self.lock().contains(&group)
    }

    pub fn end(&self, group: GroupId) {
        self.lock().remove(&group);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<GroupId>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
