//! Records, for one group, which leader contradicts the entries committed on this node.
//! `divergence` records each contradiction. `control::divergence_monitor` decides whether this
//! replica has diverged.
//!
//! Invariant: after a single contradiction, only the contradicting message is rejected. The
//! leader's other messages are rejected only while the contradictions continue. A collision of log
//! ids cannot be a race, so the first one suffices.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::impls::leader_id_adv::LeaderId;
use tokio::time::Instant;

/// How long contradictions must continue before they count. A leader retries every 50 ms.
const CONFIRMED_AFTER: Duration = Duration::from_secs(1);

/// How long a contradiction counts as current. A leader retries a snapshot every second.
const CURRENT_FOR: Duration = Duration::from_secs(3);

/// The prefix that marks a divergence in the `stopped` field of a group's status. It is part of
/// the peer protocol.
const PREFIX: &str = "diverged: ";

/// The description of a divergence, if that is the reason why a replica has stopped.
pub fn divergence_in(stopped: &str) -> Option<&str> {
    stopped.strip_prefix(PREFIX)
}

/// The latest leader whose messages contradicted the entries committed on this node.
#[derive(Debug, Clone, Copy)]
pub struct Contradiction {
    pub leader: LeaderId<u64, u64>,
    /// Whether the leader has committed an entry of its own term. If so, a quorum has its log.
    pub has_committed: bool,
    is_collision: bool,
    first_at: Instant,
    last_at: Instant,
}

impl Contradiction {
    /// Whether a race is ruled out, by a collision or because the contradictions have continued.
    pub fn is_confirmed(&self) -> bool {
        self.is_collision || self.last_at - self.first_at >= CONFIRMED_AFTER
    }

    /// Whether the leader is still sending contradicting messages.
    pub fn is_current(&self) -> bool {
        self.last_at.elapsed() < CURRENT_FOR
    }
}

/// The divergence state of one group.
#[derive(Default)]
pub struct DivergenceState {
    /// Whether `findings` has a description. Reads of promotions check this without the lock.
    is_diverged: AtomicBool,
    findings: Mutex<Findings>,
}

#[derive(Default)]
struct Findings {
    contradiction: Option<Contradiction>,
    description: Option<String>,
    /// The peers whose rejection has been logged.
    logged: BTreeSet<u64>,
    /// The latest leader whose inherited entries have reached the end of the local log.
    reached_end: Option<LeaderId<u64, u64>>,
}

impl DivergenceState {
    /// Records that a message of `leader` contradicts the committed entries.
    pub fn record(&self, leader: LeaderId<u64, u64>, has_committed: bool) {
        self.add(leader, has_committed, false);
    }

    /// Records that `leader` has sent an entry with the id of a different local entry. Its next
    /// append may be in flight, and Raft would attach that to the local entries.
    pub fn record_collision(&self, leader: LeaderId<u64, u64>, has_committed: bool) {
        self.add(leader, has_committed, true);
    }

    fn add(&self, leader: LeaderId<u64, u64>, has_committed: bool, is_collision: bool) {
        let mut findings = self.lock();
        let now = Instant::now();
        let earlier = findings.contradiction.filter(Contradiction::is_current);
        findings.contradiction = Some(Contradiction {
            leader,
            has_committed,
            is_collision: is_collision || earlier.is_some_and(|earlier| earlier.is_collision),
            first_at: earlier.map_or(now, |earlier| earlier.first_at),
            last_at: now,
        });
    }

    /// The latest contradiction since the state was cleared.
    pub fn contradiction(&self) -> Option<Contradiction> {
        self.lock().contradiction
    }

    /// The leader whose messages are all rejected at present, if there is one.
    pub fn rejected_leader(&self) -> Option<LeaderId<u64, u64>> {
        self.contradiction()
            .filter(|contradiction| contradiction.is_confirmed() && contradiction.is_current())
            .map(|contradiction| contradiction.leader)
    }

    /// Marks this replica as diverged.
    pub fn set_diverged(&self, description: String) {
        self.lock().description = Some(description);
        self.is_diverged.store(true, Ordering::Release);
    }

    /// Clears the contradiction and the diverged mark. Call it when a quorum agrees with this log.
    pub fn clear(&self) {
        let mut findings = self.lock();
        findings.contradiction = None;
        findings.description = None;
        self.is_diverged.store(false, Ordering::Release);
    }

    /// Whether this replica is marked as diverged.
    pub fn is_diverged(&self) -> bool {
        self.is_diverged.load(Ordering::Acquire)
    }

    /// The reason to report for a diverged replica. [`divergence_in`] recognises it.
    pub fn stopped_reason(&self) -> Option<String> {
        let findings = self.lock();
        let description = findings.description.as_ref()?;
        Some(format!("{PREFIX}{description}"))
    }

    /// Records that the entries of `leader` have reached the end of the local log. Returns true
    /// only the first time.
    pub fn reach_end(&self, leader: LeaderId<u64, u64>) -> bool {
        self.lock().reached_end.replace(leader) != Some(leader)
    }

    /// Returns true only the first time for each peer.
    pub fn should_log(&self, peer: u64) -> bool {
        self.lock().logged.insert(peer)
    }

    fn lock(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_leader_is_rejected_only_while_its_contradictions_continue() {
        let state = DivergenceState::default();
        let leader = LeaderId { term: 3, node_id: 2 };
        for _ in 0..2 {
            state.record(leader, true);
            assert_eq!(state.rejected_leader(), None, "one message may be a race");
            advance(CONFIRMED_AFTER).await;
            state.record(leader, true);
            assert_eq!(state.rejected_leader(), Some(leader));
            advance(CURRENT_FOR).await;
            assert_eq!(state.rejected_leader(), None);
        }
    }
}
