//! Measures how far a replica is behind its leader, as a duration. A count of entries would say
//! little, because one entry may hold one grab or thousands.
//!
//! The leader's commit index is sampled periodically. A replica has reached a sample once it has
//! all entries up to that index. The lag is the age of the newest sample that it has reached.
//!
//! Invariant: a replica counts as caught up only after it has reached a sample. So it has every
//! entry that was committed before the sampling began, even the most recent ones.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The maximum lag at which a replica counts as caught up. If a quorum comes to depend on that
/// replica, commits are delayed by at most about this time. The value is well above a round trip
/// between data centres plus a slow fsync.
const CAUGHT_UP_LAG: Duration = Duration::from_millis(500);

/// A replica that had caught up counts as behind again once its lag exceeds this. The value is
/// longer than an election and a series of TCP retransmissions, so that readiness does not flap.
const BEHIND_LAG: Duration = Duration::from_secs(2);

/// The lag of one replica of one group.
#[derive(Debug, Default)]
pub struct ReplicationLag {
    /// Recent samples that the replica has not reached, oldest first. Each is a time and the commit
    /// index at that time.
    samples: VecDeque<(Instant, u64)>,
    /// The replica has all entries that were committed at this time.
    complete_at: Option<Instant>,
    /// The commit index of the first sample that the replica has reached.
    first_reached: Option<u64>,
    has_caught_up: bool,
}

impl ReplicationLag {
    /// Records the leader's current commit index and the replica's index, where they are known.
    pub fn observe(&mut self, now: Instant, committed: Option<u64>, reached: Option<u64>) {
        if let Some(committed) = committed {
            if self.samples.back().is_some_and(|last| last.1 == committed) {
                self.samples.pop_back();
            }
            self.samples.push_back((now, committed));
        }

        while let Some(&(at, index)) = self.samples.front() {
            if Some(index) <= reached {
                self.complete_at = Some(at);
                self.first_reached.get_or_insert(index);
            } else if now - at <= BEHIND_LAG {
                break;
            }
            self.samples.pop_front();
        }

        self.has_caught_up =
            self.is_current(now) || self.has_caught_up && self.is_within(BEHIND_LAG, now);
    }

    /// Whether the lag is small now. Use it before a step that makes a quorum depend on the
    /// replica.
    pub fn is_current(&self, now: Instant) -> bool {
        self.is_within(CAUGHT_UP_LAG, now)
    }

    /// Whether the replica has caught up, and has not fallen far behind since.
    pub fn has_caught_up(&self) -> bool {
        self.has_caught_up
    }

    /// The commit index at which the replica first caught up, if it ever did.
    pub fn first_reached(&self) -> Option<u64> {
        self.first_reached
    }

    /// Records that the replica starts again from an empty state.
    pub fn forget_first_reached(&mut self) {
        self.first_reached = None;
    }

    fn is_within(&self, lag: Duration, now: Instant) -> bool {
        self.complete_at.is_some_and(|at| now - at <= lag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes `(milliseconds, committed, reached)` in order. Returns whether the replica is then
    /// current, and whether it has caught up.
    fn after(observations: &[(u64, Option<u64>, u64)]) -> (bool, bool) {
        let (mut lag, start) = (ReplicationLag::default(), Instant::now());
        let mut now = start;
        for (ms, committed, reached) in observations {
            now = start + Duration::from_millis(*ms);
            lag.observe(now, *committed, Some(*reached));
        }
        (lag.is_current(now), lag.has_caught_up())
    }

    #[test]
    fn a_new_replica_that_lacks_a_single_entry_has_not_caught_up() {
        assert_eq!(after(&[(0, Some(9), 8)]), (false, false));
        assert_eq!(after(&[(0, None, 8)]), (false, false), "it has no leader");
        assert_eq!(after(&[(0, Some(9), 8), (9_000, Some(9), 9)]), (true, true));
    }

    #[test]
    fn under_load_the_age_of_the_missing_entries_counts_and_not_their_number() {
        let fast = [(0, Some(10_000), 0), (100, Some(20_000), 10_000)];
        assert_eq!(after(&fast), (true, true));
        let slow = [(0, Some(1), 0), (500, Some(2), 0), (1_000, Some(3), 1)];
        assert_eq!(after(&slow), (false, false));
    }

    #[test]
    fn a_short_stall_is_tolerated_and_a_long_one_is_not() {
        let stalled_for = |ms| after(&[(0, Some(1), 1), (100, Some(2), 1), (ms, Some(3), 1)]);
        assert_eq!(stalled_for(1_500), (false, true));
        assert_eq!(stalled_for(2_500), (false, false));
    }

    #[test]
    fn after_a_partition_the_replica_must_catch_up_again() {
        let healed = [(0, Some(1), 1), (1_000, None, 1), (5_000, Some(7), 1)];
        assert_eq!(after(&healed), (false, false));
    }
}
