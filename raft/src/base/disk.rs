//! The disk budget: decides when the cluster has no disk space for more orders.
//!
//! A node *needs* the space to go on without new grabs: for its log, for a restart, and for the
//! snapshots after which retention can delete flows. It is *full* when it has little more than
//! that. A follower cannot refuse log entries, so each node reports in its heartbeats whether it is
//! full.
//!
//! Invariant: new grabs are refused only if some node is full, and the nodes with room could not
//! acknowledge a grab by themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};

/// A node is full when it has less than this beyond its need. The grabs that are granted before the
/// leader knows it use this space first.
const HEADROOM_BYTES: u64 = 4 << 20;

/// A full node has room again with twice the headroom, plus its need divided by this. Without this
/// hysteresis, a sale could stop and resume with every reading.
const RESUME_DIVISOR: u64 = 16;

/// The free space with which a node has room for more orders, even if it was full before.
pub fn room_bytes(needed_bytes: u64) -> u64 {
    needed_bytes + 2 * HEADROOM_BYTES + needed_bytes / RESUME_DIVISOR
}

/// A node's disk at the last reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskStatus {
    /// The space that the node can still use, including its reserve.
    pub free_bytes: u64,
    /// Whether the node has no room for more orders.
    pub is_full: bool,
}

/// A measurement of a node's disk.
#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_field_names, reason = "a name ends with its unit")]
pub struct DiskReading {
    /// The space that the node can still use, including its reserve.
    pub free_bytes: u64,
    /// What snapshots in progress have written so far, and the files that they are about to delete.
    /// The need allows for both, so they must not count as used too.
    pub temporary_bytes: u64,
    pub needed_bytes: u64,
}

/// The disk budget, as one node sees it.
#[derive(Debug, Default)]
pub struct DiskBudget {
    /// `None` until the first reading.
    status: Mutex<Option<DiskStatus>>,
    refuses_grabs: AtomicBool,
}

impl DiskBudget {
    /// Records a reading of this node's disk, and logs a change.
    pub fn record(&self, reading: DiskReading) {
        let DiskReading { free_bytes, needed_bytes, .. } = reading;
        let was_full = self.is_full();

        // An unfinished snapshot keeps a node from becoming full. It does not give a full node
        // room, because the finished snapshot will keep its space.
        let is_full = if was_full {
            free_bytes < room_bytes(needed_bytes)
        } else {
            free_bytes.saturating_add(reading.temporary_bytes) < needed_bytes + HEADROOM_BYTES
        };
        *self.lock() = Some(DiskStatus { free_bytes, is_full });

        match (was_full, is_full) {
            (false, true) => tracing::warn!(
                free_bytes,
                needed_bytes,
                "this node's disk has only its reserve left: enlarge it, or lower flow_retention_ms"
            ),
            (true, false) => tracing::info!(free_bytes, "this node's disk has room again"),
            _ => {}
        }
    }

    /// This node's disk, if it has been measured.
    pub fn status(&self) -> Option<DiskStatus> {
        *self.lock()
    }

    /// Whether this node has no room for more orders.
    pub fn is_full(&self) -> bool {
        self.status().is_some_and(|status| status.is_full)
    }

    /// Decides whether to refuse new grabs, and logs a change. `reports` says for each reachable
    /// node whether it is full. `can_acknowledge` says whether a set of nodes could acknowledge a
    /// grab by themselves.
    pub fn decide(
        &self,
        reports: &BTreeMap<u64, bool>,
        can_acknowledge: impl FnOnce(&BTreeSet<u64>) -> bool,
    ) {
        let nodes_with_room: BTreeSet<u64> =
            reports.iter().filter(|(_, is_full)| !**is_full).map(|(node, _)| *node).collect();
        let refuses = nodes_with_room.len() < reports.len() && !can_acknowledge(&nodes_with_room);

        match (self.refuses_grabs.swap(refuses, Ordering::Relaxed), refuses) {
            (false, true) => tracing::error!(
                "the disks are full, so new grabs are refused: enlarge them, or lower flow_retention_ms"
            ),
            (true, false) => tracing::info!("the disks have room again, so new grabs are accepted"),
            _ => {}
        }
    }

    /// Whether the leader must refuse new grabs.
    pub fn refuses_grabs(&self) -> bool {
        self.refuses_grabs.load(Ordering::Relaxed)
    }

    fn lock(&self) -> MutexGuard<'_, Option<DiskStatus>> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn is_full(budget: &DiskBudget, free_mib: u64, temporary_mib: u64) -> bool {
        budget.record(DiskReading {
            free_bytes: free_mib * MIB,
            temporary_bytes: temporary_mib * MIB,
            needed_bytes: 160 * MIB,
        });
        budget.is_full()
    }

    #[test]
    fn a_disk_is_full_while_its_need_still_fits_and_resumes_with_more_room() {
        let budget = DiskBudget::default();
        let full = [164, 163, 177, 178].map(|free_mib| is_full(&budget, free_mib, 0));
        assert_eq!(full, [false, true, true, false]);
    }

    #[test]
    fn a_snapshot_in_progress_neither_stops_nor_resumes_a_sale() {
        let budget = DiskBudget::default();
        assert!(!is_full(&budget, 124, 40));
        assert!(is_full(&budget, 163, 0));
        assert!(is_full(&budget, 163, 40));
    }

    #[test]
    fn grabs_are_refused_once_the_nodes_with_room_are_too_few() {
        let refuses = |reports: &[bool]| {
            let budget = DiskBudget::default();
            let reports = (1..).zip(reports.iter().copied()).collect();
            budget.decide(&reports, |nodes| nodes.len() >= 3);
            budget.refuses_grabs()
        };
        assert!(!refuses(&[true, false, false, false]));
        assert!(refuses(&[true, true, false, false]));
        assert!(refuses(&[true, false, false]), "one is full, one is down");
        assert!(!refuses(&[false, false]), "a lost quorum is no full disk");
    }
}
