//! The memory budget: decides when a node has no room for more orders.
//!
//! Snapshots, backups and the change feed's snapshot *copy* the shards, [`SHARDS_AT_ONCE`] at a
//! time. So a node's memory *need* is the sum of three parts: the memory in use, the largest such
//! copy, and the possible growth of the store's caches. A follower cannot refuse log entries.
//! Instead, each node reports in its heartbeats whether its memory is full, and the leader refuses
//! new grabs while any node is full.
//!
//! Invariants:
//! - A running node never holds all shards twice. It frees its own before it installs a snapshot.
//! - A copy is not counted again while it exists, so building a snapshot does not stop a sale.
//! - One copy may always be made. A further copy waits until it fits into the budget.
//! - If Raft needs a backup's room, the backup fails at its next write or when that times out.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use qiang_engine::routing::SHARDS;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

/// How many consecutive shards a copy holds at a time. The log is read once for each such set.
pub const SHARDS_AT_ONCE: usize = 4;

const _: () = assert!((SHARDS as usize).is_multiple_of(SHARDS_AT_ONCE));

/// How often the process should be measured. At full load, a node's memory need grows by about
/// 10 MB in this time.
pub const MEMORY_READING_INTERVAL: Duration = Duration::from_millis(100);

/// The memory is full once the need reaches this share of the budget. The remaining budget covers
/// grabs in flight, estimation errors, and the memory pages of the executable.
const FULL_PERCENT: u64 = 90;

/// Once the memory is full, it stays full until the need falls below this share of the budget.
/// Without this hysteresis, a sale could stop and resume with every reading.
const RESUME_PERCENT: u64 = 85;

/// The overhead is the memory used besides the shards. It is taken as the minimum of this many
/// readings, because the allocator takes seconds to return freed memory to the system.
const OVERHEAD_READINGS: usize = 50;

/// The maximum buffer space for saving or loading the state, in addition to the state itself.
const ENCODING_BYTES_MAX: u64 = 192 << 20;

/// A copy counts for at least this much, unless that exceeds twice the size of all shards. Besides
/// its shards, a replay needs about 25 MB, however small they are.
const COPY_BYTES_MIN: u64 = 96 << 20;

/// The store's caches count for at most this share of the budget.
const CACHES_PERCENT_MAX: u64 = 25;

/// How often a task checks for free memory while it waits to copy the shards.
const COPY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A measurement of the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryReading {
    /// The memory that the process uses and the system cannot reclaim.
    pub used_bytes: u64,
    /// The most that it may use.
    pub budget_bytes: u64,
}

/// A node's memory at the last reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryStatus {
    /// The memory that the node needs, including room for a snapshot and for its caches.
    pub needed_bytes: u64,
    /// The most that it may use.
    pub budget_bytes: u64,
    /// Whether the node has no room for more orders.
    pub is_full: bool,
}

/// The memory budget of one node.
#[derive(Debug, Default)]
pub(crate) struct MemoryBudget {
    state: Mutex<BudgetState>,
    /// Whether this node or another one is full.
    is_any_node_full: AtomicBool,
    /// Whether Raft waits for one of the existing copies to end.
    is_raft_waiting: AtomicBool,
}

#[derive(Debug, Default)]
struct BudgetState {
    /// The estimated size of the shards.
    shards_bytes: u64,
    /// The estimated size of the largest set of shards that is copied at once.
    copied_bytes: u64,
    /// The number of copies that exist besides the live shards.
    copies: u64,
    /// The memory used besides the shards, at each recent reading. Readings are left out if a copy
    /// existed at the time.
    overheads: VecDeque<u64>,
    /// `None` until the first reading.
    status: Option<MemoryStatus>,
}

/// Counts a copy of the shards until it is dropped.
#[derive(Debug)]
#[must_use]
pub(crate) struct CopyPermit(Arc<MemoryBudget>);

impl CopyPermit {
    /// Fails if Raft needs this copy's room. A copy that waits for a client must call this often.
    pub fn check_not_revoked(&self) -> io::Result<()> {
        if self.0.is_raft_waiting.load(Ordering::Relaxed) {
            let why = "this node needs the memory for a Raft snapshot: try again";
            return Err(io::Error::other(why));
        }
        Ok(())
    }
}

impl Drop for CopyPermit {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.copies -= 1;
        self.0.is_raft_waiting.store(false, Ordering::Relaxed);
    }
}

impl BudgetState {
    /// The peak memory of one copy: its shards plus their encoding. With long ids, the encoding is
    /// nearly as large as the shards.
    fn copy_bytes(&self) -> u64 {
        let bytes = self.copied_bytes + ENCODING_BYTES_MAX.min(self.copied_bytes);
        bytes.max(COPY_BYTES_MIN.min(2 * self.shards_bytes))
    }

    fn has_room_for_copy(&self) -> bool {
        let fits = |status: MemoryStatus| {
            let needed_bytes = status.needed_bytes + self.copies * self.copy_bytes();
            needed_bytes < share(status.budget_bytes, FULL_PERCENT)
        };
        self.copies == 0 || self.status.is_none_or(fits)
    }
}

fn share(bytes: u64, percent: u64) -> u64 {
    bytes / 100 * percent
}

impl MemoryBudget {
    fn lock(&self) -> MutexGuard<'_, BudgetState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the estimated size of each shard, in the order of the shards.
    pub fn set_shard_bytes(&self, bytes: &[u64]) {
        let copies = bytes.chunks(SHARDS_AT_ONCE).map(|set| set.iter().sum());
        let mut state = self.lock();
        state.shards_bytes = bytes.iter().sum();
        state.copied_bytes = copies.max().unwrap_or(0);
    }

    /// The estimated size of all shards.
    pub fn shards_bytes(&self) -> u64 {
        self.lock().shards_bytes
    }

    /// Records a reading. `caches_bytes` is how much the store's caches may still grow.
    pub fn record(&self, reading: MemoryReading, caches_bytes: u64) -> MemoryStatus {
        let MemoryReading { used_bytes, budget_bytes } = reading;
        let mut state = self.lock();

        if state.copies == 0 {
            let overhead = used_bytes.saturating_sub(state.shards_bytes);
            state.overheads.truncate(OVERHEAD_READINGS - 1);
            state.overheads.push_front(overhead);
        }

        let overhead = state.overheads.iter().min().copied().unwrap_or(0);
        let caches_bytes = caches_bytes.min(share(budget_bytes, CACHES_PERCENT_MAX));
        let estimate = overhead + state.shards_bytes + state.copy_bytes() + caches_bytes;
        let needed_bytes = estimate.max(used_bytes);

        let was_full = state.status.is_some_and(|status| status.is_full);
        let percent = if was_full { RESUME_PERCENT } else { FULL_PERCENT };
        *state.status.insert(MemoryStatus {
            needed_bytes,
            budget_bytes,
            is_full: needed_bytes >= share(budget_bytes, percent),
        })
    }

    /// Whether the leader must refuse new grabs.
    pub fn is_any_node_full(&self) -> bool {
        self.is_any_node_full.load(Ordering::Relaxed)
    }

    /// The result of the last reading, if there was one.
    pub fn status(&self) -> Option<MemoryStatus> {
        self.lock().status
    }

    /// Records the numbers of the nodes that are full, including this one. Logs a change.
    pub fn set_full_nodes(&self, nodes: &[u64]) {
        let is_full = !nodes.is_empty();

        let was_full = self.is_any_node_full.swap(is_full, Ordering::Relaxed);
        match (was_full, is_full) {
            (false, true) => tracing::error!(
                ?nodes,
                "memory is full, so new grabs are refused: `qiang status` says what helps"
            ),
            (true, false) => tracing::info!("memory is no longer full, so new grabs are accepted"),
            _ => {}
        }
    }

    /// Waits until there is room for a copy of the shards, and counts it.
    pub async fn wait_for_copy(self: &Arc<Self>) -> CopyPermit {
        loop {
            if let Some(permit) = self.try_begin_copy() {
                return permit;
            }
            sleep(COPY_POLL_INTERVAL).await;
        }
    }

    /// Like [`MemoryBudget::wait_for_copy`], but revokes the permits that are in the way.
    pub async fn wait_for_raft_copy(self: &Arc<Self>) -> CopyPermit {
        loop {
            let permit = self.try_begin_copy();
            let must_wait = permit.is_none();
            self.is_raft_waiting.store(must_wait, Ordering::Relaxed);

            if let Some(permit) = permit {
                return permit;
            }
            sleep(COPY_POLL_INTERVAL).await;
        }
    }

    fn try_begin_copy(self: &Arc<Self>) -> Option<CopyPermit> {
        let mut state = self.lock();
        if !state.has_room_for_copy() {
            return None;
        }

        state.copies += 1;
        Some(CopyPermit(self.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET: u64 = 1_000;
    const CACHES: u64 = 50;
    const OVERHEAD: u64 = 100;

    /// Records one shard of this size, and `extra` bytes of use besides them and the overhead.
    fn read(budget: &MemoryBudget, shards_bytes: u64, extra: u64) -> (u64, bool) {
        budget.set_shard_bytes(&[shards_bytes]);
        let reading =
            MemoryReading { used_bytes: OVERHEAD + shards_bytes + extra, budget_bytes: BUDGET };
        let status = budget.record(reading, CACHES);
        (status.needed_bytes, status.is_full)
    }

    #[test]
    fn the_memory_is_full_while_a_snapshot_still_fits_and_resumes_lower() {
        let budget = MemoryBudget::default();
        assert_eq!(read(&budget, 249, 0), (897, false));
        assert_eq!(read(&budget, 250, 0), (900, true));
        assert_eq!(read(&budget, 234, 0), (852, true));
        assert_eq!(read(&budget, 233, 0), (849, false));
    }

    /// The formula is described in docs/operations/capacity.md#memory-budget.
    #[test]
    fn the_needed_memory_follows_the_documented_formula() {
        const MIB: u64 = 1 << 20;
        let needed = |budget: u64, shards: &[u64], overhead: u64| {
            let shards: Vec<u64> = shards.iter().map(|shard| shard * MIB).collect();
            let memory = MemoryBudget::default();
            memory.set_shard_bytes(&shards);
            let reading = MemoryReading {
                used_bytes: overhead * MIB + shards.iter().sum::<u64>(),
                budget_bytes: budget * MIB,
            };
            memory.record(reading, 64 * MIB).needed_bytes.div_ceil(MIB)
        };
        assert_eq!(needed(64, &[1], 30), 30 + 1 + 2 + 16);
        assert_eq!(needed(4_096, &[1; 16], 100), 100 + 16 + 32 + 64);
        assert_eq!(needed(4_096, &[4; 16], 100), 100 + 64 + 96 + 64);
        assert_eq!(needed(4_096, &[50; 16], 100), 100 + 800 + 392 + 64);
        assert_eq!(needed(4_096, &[100; 16], 100), 100 + 1_600 + 592 + 64);
        // One large promotion puts nearly all orders on one shard.
        let mut shards = [0; 16];
        shards[9] = 1_000;
        assert_eq!(needed(4_096, &shards, 100), 100 + 1_000 + 1_192 + 64);
        // A second one counts towards the copy only if its shard is copied at the same time.
        shards[7] = 500;
        assert_eq!(needed(4_096, &shards, 100), 100 + 1_500 + 1_192 + 64);
        shards.swap(7, 8);
        assert_eq!(needed(4_096, &shards, 100), 100 + 1_500 + 1_692 + 64);
    }

    #[test]
    fn a_copy_does_not_count_twice_but_orders_granted_meanwhile_count() {
        let budget = Arc::new(MemoryBudget::default());
        read(&budget, 230, 0);
        let copy = budget.try_begin_copy().expect("its room was reserved");
        for _ in 0..2 * OVERHEAD_READINGS {
            assert_eq!(read(&budget, 230, 460), (840, false));
        }
        assert_eq!(read(&budget, 250, 460), (900, true));
        drop(copy);
    }

    #[test]
    fn other_use_counts_once_it_lasts_and_at_once_near_the_budget() {
        let budget = MemoryBudget::default();
        read(&budget, 200, 0);
        for _ in 1..OVERHEAD_READINGS {
            assert_eq!(read(&budget, 200, 300), (750, false));
        }
        assert_eq!(read(&budget, 200, 300), (1_050, true));
        assert_eq!(read(&budget, 200, 0), (750, false));
        assert_eq!(read(&budget, 200, 600), (900, true));
    }

    #[tokio::test(start_paused = true)]
    async fn raft_revokes_a_copy_only_if_both_do_not_fit() {
        let budget = Arc::new(MemoryBudget::default());
        read(&budget, 100, 0);
        let backup = budget.wait_for_copy().await;
        drop(budget.wait_for_raft_copy().await);
        assert!(backup.check_not_revoked().is_ok());
        read(&budget, 300, 0);
        let backing_up = async move {
            sleep(COPY_POLL_INTERVAL).await;
            assert!(backup.check_not_revoked().is_err());
            drop(backup);
        };
        let (copy, ()) = tokio::join!(budget.wait_for_raft_copy(), backing_up);
        assert!(copy.check_not_revoked().is_ok());
    }

    #[test]
    fn one_copy_is_always_allowed_and_a_second_only_if_it_fits() {
        let budget = Arc::new(MemoryBudget::default());
        read(&budget, 300, 0);
        let first = budget.try_begin_copy().expect("its room was reserved");
        assert!(budget.try_begin_copy().is_none());
        read(&budget, 100, 0);
        assert!(budget.try_begin_copy().is_some());
        read(&budget, 300, 0);
        drop(first);
        assert!(budget.try_begin_copy().is_some());
    }
}
