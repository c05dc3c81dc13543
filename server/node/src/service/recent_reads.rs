//! Promotion reads with bounded staleness, served from a replica's read view.
//!
//! A replica cannot tell by itself whether it is behind, because it knows only the commits that it
//! has received. So while clients are reading, the node regularly fetches the leader's commit
//! index, called a *checkpoint*. The replica serves reads only if it has applied the log up to a
//! recent checkpoint.
//!
//! Invariant: a read includes every change that was acknowledged at least [`STALENESS_MAX`]
//! earlier.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::try_join_all;
use qiang_engine::availability::Availability;
use qiang_engine::promotion::PromotionView;
use qiang_engine::{PromotionId, Refusal, UnixMs};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::Service;

/// How long a checkpoint is valid. This is long enough for two fetches, even if each waits for an
/// unreachable node.
const STALENESS_MAX: Duration = Duration::from_secs(2);

/// The minimum time between the starts of two checkpoint fetches.
const FETCH_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum number of reads that wait for the leader at a time. These reads may be public, and they
/// must not fill the queue that grabs use.
const LEADER_READS_MAX: usize = 64;

/// The state that all reads of a node share.
pub(super) struct RecentReads {
    checkpoints: Mutex<Checkpoints>,
    leader_reads: Semaphore,
}

impl Default for RecentReads {
    fn default() -> Self {
        RecentReads {
            checkpoints: Mutex::default(),
            leader_reads: Semaphore::new(LEADER_READS_MAX),
        }
    }
}

#[derive(Debug, Default)]
struct Checkpoints {
    /// The start time of each fetch and the commit index that it returned. Oldest first.
    fetched: Vec<(Instant, u64)>,
    last_fetch_at: Option<Instant>,
    is_fetching: bool,
}

impl Checkpoints {
    /// Whether a replica that has applied the log up to `index` is recent enough at `now`.
    fn is_recent(&self, index: u64, now: Instant) -> bool {
        let mut fetched = self.fetched.iter();
        fetched.any(|(at, commit)| now <= *at + STALENESS_MAX && index >= *commit)
    }

    /// Returns true if a fetch is due. The caller must then call [`Self::end_fetch`].
    fn begin_fetch(&mut self, now: Instant) -> bool {
        let is_early = |at: Instant| now < at + FETCH_INTERVAL;
        if self.is_fetching || self.last_fetch_at.is_some_and(is_early) {
            return false;
        }
        self.fetched.retain(|(at, _)| now <= *at + STALENESS_MAX);
        (self.is_fetching, self.last_fetch_at) = (true, Some(now));
        true
    }

    fn end_fetch(&mut self, commit_index: Option<u64>) {
        self.is_fetching = false;
        self.fetched.extend(self.last_fetch_at.zip(commit_index));
    }
}

impl Service {
    /// Reads a promotion from a replica if possible, and otherwise from the leader. If the replica
    /// lacks the promotion, the leader is queried, so a new promotion is found at once.
    async fn recent_promotion(&self, id: &PromotionId) -> Result<Option<PromotionView>, Refusal> {
        let read = async {
            if let Some(promotion) = self.replica_promotion(id) {
                return Ok(Some(promotion));
            }
            let _permit = self.shared.recent_reads.leader_reads.acquire().await;
            self.read_promotion(id).await
        };
        let read = timeout_at(self.deadline(), read).await;
        read.unwrap_or(Err(Refusal::Unavailable))
    }

    /// Reads a promotion and its pools like [`Self::recent_promotion`], and predicts whether a grab
    /// would succeed. Also returns the time for which the prediction holds.
    pub(crate) async fn recent_availability(
        &self,
        id: &PromotionId,
    ) -> Result<Option<(PromotionView, Availability, UnixMs)>, Refusal> {
        let Some(mut view) = self.recent_promotion(id).await? else {
            return Ok(None);
        };
        let pools = view.promotion.terms.pools.iter();
        let pools = try_join_all(pools.map(|pool| self.recent_promotion(pool))).await?;
        // The pools were read after the promotion, and may have changed in between. Recompute
        // `pool_remaining` from them, so that it agrees with the availability.
        let remaining = |pool: &Option<PromotionView>| {
            pool.as_ref()
                .map_or(0, |it| it.promotion.counters.remaining)
        };
        view.pool_remaining.0 = pools.iter().map(remaining).min();
        let now = self.now();
        let availability = Availability::of(&view, &pools, now);
        Ok(Some((view, availability, now)))
    }

    /// Reads a promotion from the local replica. Returns `None` if the replica does not have the
    /// promotion, or is not known to be recent enough.
    pub(crate) fn replica_promotion(&self, id: &PromotionId) -> Option<PromotionView> {
        if self.checkpoints().begin_fetch(Instant::now()) {
            let service = self.clone();
            qiang_raft::runtime::spawn(async move {
                let commit_index = service.leader_commit_index().await;
                service.checkpoints().end_fetch(commit_index);
            });
        }
        let (promotion, index) = self.node.local_promotion(id)?;
        let is_recent = self.checkpoints().is_recent(index, Instant::now());
        is_recent.then_some(promotion)
    }

    /// The commit index of the sales log, if a leader with a quorum responds.
    async fn leader_commit_index(&self) -> Option<u64> {
        let reports = self.node.survey().await.into_values();
        let reports = reports.filter_map(|(_, report)| report);
        let reports = reports.filter(|report| report.fenced.is_none());
        // All shards share one log, so the first shard stands for all.
        let statuses = reports.filter_map(|report| report.groups.into_iter().next());
        let leaders = statuses.filter(|sales| sales.leads && sales.has_quorum && sales.deciding);
        let indexes = leaders.map(|sales| sales.committed_index.max(sales.applied_index));
        indexes.max()
    }

    fn checkpoints(&self) -> MutexGuard<'_, Checkpoints> {
        let checkpoints = self.shared.recent_reads.checkpoints.lock();
        checkpoints.unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_is_recent_only_if_it_has_applied_a_valid_checkpoint() {
        let (mut checkpoints, start) = (Checkpoints::default(), Instant::now());
        assert!(!checkpoints.is_recent(u64::MAX, start));
        let later = start + FETCH_INTERVAL;
        for (at, commit_index) in [(start, 10), (later, 20)] {
            assert!(checkpoints.begin_fetch(at));
            checkpoints.end_fetch(Some(commit_index));
        }
        assert!(!checkpoints.is_recent(9, later));
        assert!(checkpoints.is_recent(10, later));
        assert!(!checkpoints.is_recent(19, later + STALENESS_MAX));
        assert!(checkpoints.is_recent(20, later + STALENESS_MAX));
        assert!(!checkpoints.is_recent(20, later + 2 * STALENESS_MAX));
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
}
