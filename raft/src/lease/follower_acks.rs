//! Records each follower's last acknowledgement of this node as leader. The recorded time is the
//! send time of the acknowledged request, not the arrival time of the response.
//!
//! openraft records such times too, but they can be later than the true ones. Several requests may
//! end at the same entry. openraft counts a response to one of them as acknowledging all, even
//! those that the follower has not received yet. A delayed response could then extend the lease
//! beyond what the follower promised. So a lease must be valid by both openraft's times and these
//! times.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// The send time of each follower's last acknowledged request, for one group.
#[derive(Debug, Default)]
pub struct FollowerAcks(Mutex<BTreeMap<u64, Instant>>);

impl FollowerAcks {
    /// Records that `node` acknowledged the request that was sent at `sent`.
    pub fn record(&self, node: u64, sent: Instant) {
        let mut follower_acks = self.lock();
        let last = follower_acks.entry(node).or_insert(sent);
        *last = sent.max(*last);
    }

    /// Whether a majority of each voter set has acknowledged a recent request. A request is recent
    /// if it was sent less than `lease` before `now`. The node `own` always counts.
    pub fn has_quorum_since(
        &self,
        own: u64,
        configs: &[BTreeSet<u64>],
        now: Instant,
        lease: Duration,
    ) -> bool {
        let follower_acks = self.lock();
        let answered = |id: &&u64| {
            let sent = follower_acks.get(*id);
            **id == own || sent.is_some_and(|sent| now.duration_since(*sent) < lease)
        };
        configs
            .iter()
            .all(|voters| 2 * voters.iter().filter(answered).count() > voters.len())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_mins(1);

    fn has_quorum_since(follower_acks: &FollowerAcks, configs: &[&[u64]], now: Instant) -> bool {
        let sets: Vec<BTreeSet<u64>> = configs
            .iter()
            .map(|voters| voters.iter().copied().collect())
            .collect();
        follower_acks.has_quorum_since(1, &sets, now, LEASE)
    }

    #[test]
    fn a_majority_of_every_set_of_voters_must_have_answered() {
        let follower_acks = FollowerAcks::default();
        let now = Instant::now();
        let confirmed = |configs: &[&[u64]]| has_quorum_since(&follower_acks, configs, now);
        assert!(confirmed(&[&[1]]));
        assert!(!confirmed(&[&[1, 2, 3, 4]]));
        follower_acks.record(2, now);
        assert!(!confirmed(&[&[1, 2, 3, 4]]), "two of four");
        follower_acks.record(5, now);
        assert!(!confirmed(&[&[1, 2, 3, 4]]), "5 does not vote");
        follower_acks.record(3, now);
        assert!(confirmed(&[&[1, 2, 3, 4]]));
        assert!(!confirmed(&[&[1, 2, 3, 4], &[1, 4, 6]]));
    }

    #[test]
    fn an_acknowledgement_counts_from_the_send_time_of_its_request() {
        let follower_acks = FollowerAcks::default();
        let (sent, just) = (Instant::now(), Duration::from_millis(1));
        follower_acks.record(2, sent);
        assert!(has_quorum_since(
            &follower_acks,
            &[&[1, 2, 3]],
            sent + LEASE - just
        ));
        assert!(!has_quorum_since(
            &follower_acks,
            &[&[1, 2, 3]],
            sent + LEASE
        ));
        follower_acks.record(2, sent + just);
        follower_acks.record(2, sent);
        let later = has_quorum_since(&follower_acks, &[&[1, 2, 3]], sent + LEASE);
        assert!(later, "the latest send time counts");
    }
}
