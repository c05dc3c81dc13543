//! Which nodes are there: each pair of nodes says so to each other a few times a second, once for
//! all their groups, and how long it would trust a lease.
//!
//! Invariant: a node that was heard spoke no earlier than it is noted to have.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::options::Timing;

/// A node is there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHeartbeat {
    /// How long its leaders would trust a quorum, in milliseconds; as a follower it trusts longer.
    pub lease_ms: u64,
}

/// How long a leader trusts the answers of a quorum: as its own settings say, and no longer than
/// any node does that this one has heard. While settings are changed node by node they differ, and
/// a leader that trusted longer than its followers do could answer when there is another.
#[derive(Debug, Clone)]
pub struct Lease {
    timing: Timing,
    ms: Arc<AtomicU64>,
}

impl Lease {
    pub fn of(timing: Timing) -> Self {
        Lease {
            timing,
            ms: Arc::new(AtomicU64::new(timing.election_ms_min)),
        }
    }

    /// What the node's own settings say.
    pub fn timing(&self) -> Timing {
        self.timing
    }

    pub fn get(&self) -> Duration {
        Duration::from_millis(self.ms.load(Ordering::Acquire))
    }

    fn set(&self, ms: u64) {
        self.ms.store(ms, Ordering::Release);
    }
}

/// What a node knows of whether another is there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LivenessReport {
    /// For how long it has listened.
    pub observed_for: Duration,
    /// How long ago it heard the other, if it has.
    pub last_seen: Option<Duration>,
}

/// When nodes were last heard.
pub struct Liveness {
    began: Instant,
    timing: Timing,
    lease: Lease,
    last_seen: Mutex<BTreeMap<u64, LastHeartbeat>>,
}

#[derive(Clone, Copy)]
struct LastHeartbeat {
    lease_ms: u64,
    at: Instant,
}

impl Liveness {
    pub fn new(lease: Lease) -> Self {
        Liveness {
            began: Instant::now(),
            timing: lease.timing(),
            lease,
            last_seen: Mutex::default(),
        }
    }

    /// How long nodes trust each other, and their leader, without a word.
    pub fn liveness_timeout(&self) -> Duration {
        self.timing.liveness_timeout()
    }

    /// What this node says to the others.
    pub fn own_heartbeat(&self) -> NodeHeartbeat {
        NodeHeartbeat {
            lease_ms: self.timing.election_ms_min,
        }
    }

    /// Forgets who is no longer a member.
    pub fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.lock().retain(|node, _| is_member(*node));
    }

    /// Notes that a node spoke at `at` or later.
    pub fn record(&self, node: u64, heartbeat: &NodeHeartbeat, at: Instant) {
        let NodeHeartbeat { lease_ms } = *heartbeat;
        let mut last_seen = self.lock();
        last_seen.insert(node, LastHeartbeat { lease_ms, at });
        let others = last_seen.values().map(|last_seen| last_seen.lease_ms);
        let least = others.fold(self.timing.election_ms_min, u64::min);
        self.lease.set(least);
    }

    /// Whether a node was heard more recently than followers trust a leader for.
    pub fn is_alive(&self, node: u64) -> bool {
        let last_seen = self.lock().get(&node).copied();
        last_seen.is_some_and(|last_seen| last_seen.at.elapsed() < self.timing.liveness_timeout())
    }

    /// The nodes that are alive, ascending.
    pub fn alive(&self) -> Vec<u64> {
        let last_seen: Vec<u64> = self.lock().keys().copied().collect();
        last_seen
            .into_iter()
            .filter(|node| self.is_alive(*node))
            .collect()
    }

    /// For how long nothing has been heard of a node, as far as this process knows: at most
    /// since it began.
    pub fn silent_for(&self, node: u64) -> Duration {
        let last_seen = self.lock().get(&node).copied();
        last_seen
            .map_or(self.began, |last_seen| last_seen.at)
            .elapsed()
    }

    /// What this process knows of whether a node is there.
    pub fn report(&self, node: u64) -> LivenessReport {
        let last_seen = self
            .lock()
            .get(&node)
            .map(|last_seen| last_seen.at.elapsed());
        LivenessReport {
            observed_for: self.began.elapsed(),
            last_seen,
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, LastHeartbeat>> {
        self.last_seen
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_trusts_no_longer_than_the_least_patient_node_as_that_is_set_now() {
        let timing = Timing {
            election_ms_min: 400,
        };
        let lease = Lease::of(timing);
        let liveness = Liveness::new(lease.clone());
        let hear = |lease_ms| {
            liveness.record(2, &NodeHeartbeat { lease_ms }, Instant::now());
            lease.get().as_millis()
        };
        assert_eq!([hear(100), hear(300), hear(1_000)], [100, 300, 400]);
    }
}
