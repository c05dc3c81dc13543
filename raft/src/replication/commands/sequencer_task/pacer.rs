//! Keeps a long link full. The sequencer's own rules allow a few log entries per commit, however
//! long a commit takes. Between distant data centres, commands would wait for much of a round trip.
//! There, the pacer also starts a batch every [`INTERVAL`].
//!
//! Invariant: the pacer never delays a batch.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The time from one proposal to the next paced batch. It is about one sync, so followers could not
/// acknowledge entries more often.
const INTERVAL: Duration = Duration::from_millis(1);

/// The most uncommitted entries. Replication has as many appends in flight to one follower.
const PACED_ENTRIES_MAX: usize = 64;

/// A faster commit shows that the link is short. Slow commits are then caused by load, and more
/// entries would only add to it.
const FAST_COMMIT: Duration = Duration::from_millis(3);

/// How long one fast commit turns the pacer off.
const SHORT_LINK_MEMORY: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Pacer {
    /// When each pending entry was proposed, oldest first.
    proposed_at: VecDeque<Instant>,
    off_until: Option<Instant>,
}

impl Pacer {
    /// Follows the number of pending entries. Call it after log events, and after each batch.
    /// If entries have committed, it returns how long the newest of them took.
    pub(super) fn track(&mut self, pending: usize) -> Option<Duration> {
        if pending == self.proposed_at.len() {
            return None;
        }

        let now = Instant::now();
        let resolved = self.proposed_at.len().saturating_sub(pending);
        let newest = self.proposed_at.drain(..resolved).next_back();
        if newest.is_some_and(|at| now - at < FAST_COMMIT) {
            self.off_until = Some(now + SHORT_LINK_MEMORY);
        }

        self.proposed_at.resize(pending, now);
        newest.map(|at| now - at)
    }

    /// When queued commands may start a batch. `None` if they must wait for a commit.
    ///
    /// That is also so once an entry has been pending for `stalled_after`. If the quorum is lost,
    /// queued commands can still be refused, but the outcome of proposed ones is unknown.
    pub(super) fn next_batch_at(&self, stalled_after: Duration) -> Option<Instant> {
        let due = *self.proposed_at.back()? + INTERVAL;
        let is_open = self.off_until.is_none_or(|until| until <= due)
            && self.proposed_at.len() < PACED_ENTRIES_MAX
            && self.proposed_at[0].elapsed() < stalled_after;
        is_open.then_some(due)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const STALL: Duration = Duration::from_millis(200);

    #[tokio::test(start_paused = true)]
    async fn a_batch_is_due_every_interval_until_the_window_is_full_or_commits_stall() {
        let mut pacer = Pacer::default();
        for pending in 1..PACED_ENTRIES_MAX {
            pacer.track(pending);
            advance(INTERVAL).await;
            assert_eq!(pacer.next_batch_at(STALL), Some(Instant::now()));
        }
        pacer.track(PACED_ENTRIES_MAX);
        assert_eq!(pacer.next_batch_at(STALL), None);
        pacer.track(10);
        assert!(pacer.next_batch_at(STALL).is_some());
        advance(STALL).await;
        assert_eq!(pacer.next_batch_at(STALL), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_fast_commit_turns_the_pacer_off_for_a_while() {
        let mut pacer = Pacer::default();
        for pending in [1, 0, 1] {
            pacer.track(pending);
        }
        assert_eq!(pacer.next_batch_at(STALL), None);
        advance(SHORT_LINK_MEMORY).await;
        pacer.track(0);
        pacer.track(1);
        assert!(pacer.next_batch_at(STALL).is_some());
    }
}
