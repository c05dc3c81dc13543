//! Decides whether the local replica is recent enough to serve reads with bounded staleness.
//!
//! A replica cannot tell by itself whether it is behind, because it knows only the commits that it
//! has received. So while clients are reading, the node regularly fetches the leader's commit
//! index, called a *checkpoint*. The replica serves reads only if it has applied the log up to a
//! recent checkpoint.
//!
//! Invariant: a read includes every change that was acknowledged at least [`STALENESS_MAX`]
//! earlier.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crossbeam::atomic::AtomicCell;
use qiang_raft::{LeaderContact, Node, ReadView};
use tokio::time::{Instant, sleep};

/// How long a checkpoint is valid. This is long enough for two fetches, even if each waits for an
/// unreachable node.
const STALENESS_MAX: Duration = Duration::from_secs(2);

/// The minimum time between the starts of two checkpoint fetches.
const FETCH_INTERVAL: Duration = Duration::from_millis(500);

/// How long after the start of a fetch reads wait for the replica to reach that checkpoint. It
/// covers a round trip between data centres, and the delay with which a follower learns of commits.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(150);

/// How often a waiting read checks whether the replica has caught up.
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Reads from the local replica. Clones share their checkpoints.
#[derive(Clone)]
pub(crate) struct RecentReads {
    node: Node,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    checkpoints: Mutex<Checkpoints>,
    /// A checkpoint's commit index, and the time until which reads may rely on it without looking
    /// at `checkpoints`. So nearly all reads take no lock.
    shortcut: AtomicCell<Option<(u64, Instant)>>,
}

#[derive(Debug, Default)]
struct Checkpoints {
    /// The start time of each fetch and the commit index that it returned. Oldest first.
    fetched: Vec<(Instant, u64)>,
    last_fetch_at: Option<Instant>,
    is_fetching: bool,
}

impl Checkpoints {
    /// The newest checkpoint that is valid at `now`, among those that `index` has reached.
    fn reached(&self, index: u64, now: Instant) -> Option<(Instant, u64)> {
        self.fetched
            .iter()
            .copied()
            .rfind(|(at, commit)| now <= *at + STALENESS_MAX && index >= *commit)
    }

    /// Returns true if a fetch is due. The caller must then call [`Self::end_fetch`].
    fn begin_fetch(&mut self, now: Instant) -> bool {
        let is_early = |at: Instant| now < at + FETCH_INTERVAL;
        if self.is_fetching || self.last_fetch_at.is_some_and(is_early) {
            return false;
        }

        self.fetched.retain(|(at, _)| now <= *at + STALENESS_MAX);
        self.is_fetching = true;
        self.last_fetch_at = Some(now);
        true
    }

    fn end_fetch(&mut self, commit_index: Option<u64>) {
        self.is_fetching = false;
        self.fetched.extend(self.last_fetch_at.zip(commit_index));
    }

    /// Whether a leader with a quorum has responded to a fetch that is still valid at `now`.
    fn has_reached_leader(&self, now: Instant) -> bool {
        self.reached(u64::MAX, now).is_some()
    }

    /// Whether the latest fetch may still make the replica recent soon.
    fn is_worth_waiting(&self, now: Instant) -> bool {
        let newest = self.fetched.last().map(|(at, _)| *at);
        let has_failed = !self.is_fetching && newest != self.last_fetch_at;
        let is_new = |at: Instant| now < at + CATCH_UP_TIMEOUT;
        !has_failed && self.last_fetch_at.is_some_and(is_new)
    }
}

impl RecentReads {
    pub(super) fn new(node: Node) -> Self {
        RecentReads { node, shared: Arc::default() }
    }

    /// Calls `read` with the local read view. Returns `None` if the replica is not known to be
    /// recent enough.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&ReadView) -> T) -> Option<T> {
        let (result, index) = self.node.replica().read(read)?;
        let is_recent = self.is_recent(index) || self.node.leader_reads().is_local();
        is_recent.then_some(result)
    }

    /// Whether a request to the leader can succeed. Missing heartbeats do not rule that out: if a
    /// firewall blocks only the connections to this node, it can still call the leader.
    pub(super) fn leader_contact(&self) -> LeaderContact {
        match self.node.leader_reads().contact() {
            LeaderContact::Lost if self.checkpoints().has_reached_leader(Instant::now()) => {
                LeaderContact::Uncertain
            }
            contact => contact,
        }
    }

    /// Waits briefly for the replica to become recent. After a time without reads, it lacks only a
    /// checkpoint.
    pub(super) async fn catch_up(&self) {
        while self.read(|_| ()).is_none() && self.checkpoints().is_worth_waiting(Instant::now()) {
            sleep(CATCH_UP_POLL_INTERVAL).await;
        }
    }

    /// Whether a replica that has applied the log up to `index` is recent. Starts a fetch if one is
    /// due.
    fn is_recent(&self, index: u64) -> bool {
        let now = Instant::now();
        let shortcut = self.shared.shortcut.load();
        if shortcut.is_some_and(|(commit, until)| index >= commit && now < until) {
            return true;
        }

        let mut checkpoints = self.checkpoints();
        let must_fetch = checkpoints.begin_fetch(now);
        let reached = checkpoints.reached(index, now);
        if let Some(((at, commit), last_fetch_at)) = reached.zip(checkpoints.last_fetch_at) {
            let until = (at + STALENESS_MAX).min(last_fetch_at + FETCH_INTERVAL);
            self.shared.shortcut.store(Some((commit, until)));
        }
        drop(checkpoints);

        if must_fetch {
            let reads = self.clone();
            qiang_raft::runtime::spawn(async move {
                let commit_index = reads.node.leader_reads().commit_index().await;
                reads.checkpoints().end_fetch(commit_index);
            });
        }
        reached.is_some()
    }

    fn checkpoints(&self) -> MutexGuard<'_, Checkpoints> {
        self.shared.checkpoints.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_is_recent_only_if_it_has_applied_a_valid_checkpoint() {
        let (mut checkpoints, start) = (Checkpoints::default(), Instant::now());
        assert!(checkpoints.reached(u64::MAX, start).is_none());
        let later = start + FETCH_INTERVAL;
        for (at, commit_index) in [(start, 10), (later, 20)] {
            assert!(checkpoints.begin_fetch(at));
            checkpoints.end_fetch(Some(commit_index));
        }
        let is_recent = |index, now| checkpoints.reached(index, now).is_some();
        assert!(!is_recent(9, later));
        assert!(is_recent(10, later));
        assert!(!is_recent(19, later + STALENESS_MAX));
        assert!(is_recent(20, later + STALENESS_MAX));
        assert!(!is_recent(20, later + 2 * STALENESS_MAX));
    }

    #[test]
    fn a_valid_checkpoint_proves_contact_with_the_leader_although_the_replica_lags() {
        let (mut checkpoints, start) = (Checkpoints::default(), Instant::now());
        checkpoints.begin_fetch(start);
        assert!(!checkpoints.has_reached_leader(start));
        checkpoints.end_fetch(Some(10));
        assert!(checkpoints.has_reached_leader(start + STALENESS_MAX));
        assert!(!checkpoints.has_reached_leader(start + 2 * STALENESS_MAX));
    }

    #[test]
    fn fetches_do_not_overlap_and_keep_their_interval() {
        let (mut checkpoints, start) = (Checkpoints::default(), Instant::now());
        assert!(checkpoints.begin_fetch(start));
        assert!(!checkpoints.begin_fetch(start + FETCH_INTERVAL));
        checkpoints.end_fetch(None);
        assert!(!checkpoints.begin_fetch(start));
        assert!(checkpoints.begin_fetch(start + FETCH_INTERVAL));
    }

    #[test]
    fn reads_wait_only_for_a_new_fetch_that_has_not_failed() {
        let mut checkpoints = Checkpoints::default();
        let start = Instant::now();
        checkpoints.begin_fetch(start);
        assert!(checkpoints.is_worth_waiting(start));
        checkpoints.end_fetch(Some(10));
        assert!(checkpoints.is_worth_waiting(start));
        assert!(!checkpoints.is_worth_waiting(start + CATCH_UP_TIMEOUT));
        checkpoints.begin_fetch(start + FETCH_INTERVAL);
        checkpoints.end_fetch(None);
        assert!(!checkpoints.is_worth_waiting(start + FETCH_INTERVAL));
    }
}
