//! Node liveness. Each pair of nodes exchanges heartbeats a few times a second. One heartbeat
//! covers all groups. It also carries the sender's lease duration, and any reasons to stop sales.
//!
//! Invariant: if a time is recorded for a node, the node was alive at that time or later.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use qiang_engine::codec::SentSince;
use qiang_engine::protocol;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::base::health_state::PeerHealth;
use crate::base::options::Timing;
use crate::replication::clock::uptime::UptimeRecord;

/// A heartbeat may report a reason to stop sales. The report stays in effect for this long after
/// the last heartbeat, so it outlasts a network stall. Because reports expire, an operator can
/// resume the sale by stopping the reporting node.
const REPORT_VALID_FOR: Duration = Duration::from_secs(5);

/// A heartbeat between two nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHeartbeat {
    /// The sender's lease duration as a leader, in milliseconds. As a follower, the sender waits
    /// longer than this before it votes for a new leader.
    pub lease_ms: u64,
    /// Whether the sender has no memory for more orders.
    #[serde(with = "SentSince::<{ protocol::MEMORY_FULL }>")]
    pub is_memory_full: Option<bool>,
    /// No node sets it. It keeps the later fields at their positions.
    #[serde(with = "SentSince::<{ protocol::RESTORE_SOURCES }>")]
    pub unused: Option<()>,
    /// When the cluster last served, as far as the sender knows.
    #[serde(with = "SentSince::<{ protocol::EXPIRY_HOLD }>")]
    pub uptime: Option<UptimeRecord>,
    /// Whether the sender has no disk space for more orders.
    #[serde(with = "SentSince::<{ protocol::DISK_FULL }>")]
    pub is_disk_full: Option<bool>,
    /// What is wrong with the sender, if anything.
    #[serde(with = "SentSince::<{ protocol::NODE_HEALTH }>")]
    pub health: Option<PeerHealth>,
}

/// The lease duration. It is the shortest setting among this node and all nodes that have sent a
/// heartbeat. The settings can differ during a rolling change. If the lease were longer than a
/// follower's election timeout, the old leader could still respond after a new one was elected.
#[derive(Debug, Clone)]
pub struct Lease {
    timing: Timing,
    ms: Arc<AtomicU64>,
}

impl Lease {
    pub fn of(timing: Timing) -> Self {
        Lease { timing, ms: Arc::new(AtomicU64::new(timing.election_ms_min)) }
    }

    /// The node's own timing settings.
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

/// One node's view of whether another node is alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LivenessReport {
    /// How long the reporting node has been running.
    pub observed_for: Duration,
    /// Time since the other node's last heartbeat, if there was one.
    pub last_seen: Option<Duration>,
}

/// The last heartbeat of each node.
pub struct Liveness {
    began: Instant,
    timing: Timing,
    lease: Lease,
    last_seen: Mutex<BTreeMap<u64, (NodeHeartbeat, Instant)>>,
    /// For each node, when this node sent its first request after the last response.
    unanswered_since: Mutex<BTreeMap<u64, Instant>>,
}

impl Liveness {
    pub fn new(lease: Lease) -> Self {
        Liveness {
            began: Instant::now(),
            timing: lease.timing(),
            lease,
            last_seen: Mutex::default(),
            unanswered_since: Mutex::default(),
        }
    }

    /// How long a node or leader counts as alive after its last message.
    pub fn liveness_timeout(&self) -> Duration {
        self.timing.liveness_timeout()
    }

    /// Drops the nodes that are no longer members.
    pub fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.lock().retain(|node, _| is_member(*node));
        self.unanswered().retain(|node, _| is_member(*node));
    }

    /// Records a heartbeat that shows that `node` was alive at `at` or later.
    pub fn record(&self, node: u64, heartbeat: &NodeHeartbeat, at: Instant) {
        let mut last_seen = self.lock();
        last_seen.insert(node, (heartbeat.clone(), at));

        let lease_ms_min = last_seen
            .values()
            .map(|(last, _)| last.lease_ms)
            .fold(self.timing.election_ms_min, u64::min);
        self.lease.set(lease_ms_min);
    }

    /// Records a periodic request to `node`.
    pub fn record_request(&self, node: u64) {
        self.unanswered().entry(node).or_insert_with(Instant::now);
    }

    /// Records the response to such a request.
    pub fn record_response(&self, node: u64) {
        self.unanswered().remove(&node);
    }

    /// For how long `node` has responded to none of these requests.
    pub fn unanswered_for(&self, node: u64) -> Duration {
        let since = self.unanswered().get(&node).copied();
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn unanswered(&self) -> MutexGuard<'_, BTreeMap<u64, Instant>> {
        self.unanswered_since.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The health in the node's last heartbeat, if that is younger than `age_max`.
    pub fn health_of(&self, node: u64, age_max: Duration) -> PeerHealth {
        let last_seen = self.lock();
        last_seen
            .get(&node)
            .filter(|(_, at)| at.elapsed() < age_max)
            .and_then(|(last, _)| last.health)
            .unwrap_or_default()
    }

    /// Whether the node's last heartbeat is within the liveness timeout.
    pub fn is_alive(&self, node: u64) -> bool {
        self.last_seen_at(node).is_some_and(|at| at.elapsed() < self.timing.liveness_timeout())
    }

    /// The nodes that are alive, ascending.
    pub fn alive(&self) -> Vec<u64> {
        let last_seen: Vec<u64> = self.lock().keys().copied().collect();
        last_seen.into_iter().filter(|node| self.is_alive(*node)).collect()
    }

    /// For each other node with a recent heartbeat, whether it reported a full memory.
    pub fn memory_reports(&self) -> BTreeMap<u64, bool> {
        self.recent_reports(|last| last.is_memory_full == Some(true))
    }

    /// For each other node with a recent heartbeat, whether it reported a full disk.
    pub fn disk_reports(&self) -> BTreeMap<u64, bool> {
        self.recent_reports(|last| last.is_disk_full == Some(true))
    }

    fn recent_reports(&self, read: impl Fn(&NodeHeartbeat) -> bool) -> BTreeMap<u64, bool> {
        let last_seen = self.lock();
        last_seen
            .iter()
            .filter(|(_, (_, at))| at.elapsed() < REPORT_VALID_FOR)
            .map(|(node, (last, _))| (*node, read(last)))
            .collect()
    }

    /// The other nodes that have recently reported a full memory, ascending.
    pub fn nodes_with_full_memory(&self) -> Vec<u64> {
        let mut reports = self.memory_reports();
        reports.retain(|_, is_full| *is_full);
        reports.into_keys().collect()
    }

    /// Time since the node's last heartbeat, or since this process started if there was none.
    pub fn silent_for(&self, node: u64) -> Duration {
        self.last_seen_at(node).unwrap_or(self.began).elapsed()
    }

    /// This node's view of whether `node` is alive.
    pub fn report(&self, node: u64) -> LivenessReport {
        LivenessReport {
            observed_for: self.began.elapsed(),
            last_seen: self.last_seen_at(node).map(|at| at.elapsed()),
        }
    }

    fn last_seen_at(&self, node: u64) -> Option<Instant> {
        self.lock().get(&node).map(|(_, at)| *at)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, (NodeHeartbeat, Instant)>> {
        self.last_seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lease_is_the_shortest_that_any_node_currently_reports() {
        let timing = Timing { election_ms_min: 400 };
        let lease = Lease::of(timing);
        let liveness = Liveness::new(lease.clone());
        let hear = |lease_ms| {
            let heartbeat = NodeHeartbeat {
                lease_ms,
                is_memory_full: None,
                unused: None,
                uptime: None,
                is_disk_full: None,
                health: None,
            };
            liveness.record(2, &heartbeat, Instant::now());
            lease.get().as_millis()
        };
        assert_eq!([hear(100), hear(300), hear(1_000)], [100, 300, 400]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_node_counts_until_it_has_room_or_has_been_silent_for_long() {
        let liveness = Liveness::new(Lease::of(Timing::default()));
        let hear = |node, is_full| {
            let heartbeat = NodeHeartbeat {
                lease_ms: 200,
                is_memory_full: is_full,
                unused: None,
                uptime: None,
                is_disk_full: None,
                health: None,
            };
            liveness.record(node, &heartbeat, Instant::now());
            liveness.nodes_with_full_memory()
        };
        assert_eq!(hear(2, Some(true)), [2]);
        assert_eq!(hear(3, Some(true)), [2, 3]);
        assert_eq!(hear(2, None), [3]);
        tokio::time::advance(REPORT_VALID_FOR / 2).await;
        assert_eq!(hear(2, None), [3]);
        tokio::time::advance(REPORT_VALID_FOR / 2).await;
        assert!(hear(2, None).is_empty());
        assert_eq!(liveness.memory_reports(), [(2, false)].into());
    }
}
