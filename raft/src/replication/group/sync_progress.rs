//! Detects that a follower's disk hangs. openraft acknowledges heartbeats without waiting for the
//! disk, so a leader could keep its quorum although nothing commits. It would then keep accepting
//! grabs.
//!
//! Invariant: a log counts as stalled only while it has an entry that is not synced.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use qiang_storage::{GroupId, GroupLog};
use tokio::time::Instant;

/// For each group: the index of its first unsynced entry, and when that was first observed.
#[derive(Default)]
pub struct SyncProgress(Mutex<BTreeMap<GroupId, (u64, Instant)>>);

impl SyncProgress {
    /// Observes the log, and returns for how long the same entry has been waiting for its sync.
    pub fn stalled_for(&self, log: &GroupLog) -> Duration {
        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match (log.first_unsynced_index(), waiting.get(&log.group())) {
            (Some(index), Some((waiting_index, since))) if index == *waiting_index => {
                return since.elapsed();
            }
            (Some(index), _) => waiting.insert(log.group(), (index, Instant::now())),
            (None, _) => waiting.remove(&log.group()),
        };
        Duration::ZERO
    }
}
