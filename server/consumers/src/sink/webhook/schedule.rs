//! Decides when a failed change is retried, and when it becomes a dead letter.
//!
//! A change is *overdue* once it has failed for longer than `--give-up-after`. That alone does not
//! show whether the fault is in the change, because a receiver that is down may send any status.
//!
//! Invariant: a change is given up only if, while it was overdue, the receiver has accepted at
//! least as many other changes as it still fails, and the change has failed again since. A receiver
//! that is down may accept a request now and then, and that must not discard the backlog.

use std::time::{Duration, Instant};

use super::retry::{FailedAttempt, FailureKind};

/// The initial and maximum retry backoff.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_mins(10);

/// A short `--give-up-after` lowers the maximum backoff, but not below this.
const BACKOFF_MAX_LOWEST: Duration = Duration::from_secs(10);

/// The longest `Retry-After` that is followed, so that the time of the retry cannot overflow.
const RETRY_AFTER_MAX: Duration = Duration::from_hours(30 * 24);

/// How often an overdue change must fail after another was accepted. A receiver that has only just
/// recovered may still fail now and then.
const LAST_ATTEMPTS: u8 = 3;

/// What follows a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Retry(Duration),
    /// The change has just become overdue. It is still retried.
    Overdue,
    GiveUp,
}

#[derive(Debug)]
pub(super) struct Schedule {
    give_up_after: Duration,
    pub(super) due_at: Instant,
    /// The end of the receiver's `Retry-After`.
    pub(super) not_before: Instant,
    backoff: Duration,
    pub(super) failing_since: Option<Instant>,
    pub(super) is_overdue: bool,
    is_rate_limited: bool,
    /// The attempts that are left, once the receiver has accepted another change.
    last_attempts: Option<u8>,
    /// How many other changes the receiver has accepted while this one was overdue.
    others_accepted: usize,
}

impl Schedule {
    /// The schedule of a change that has not failed yet.
    pub(super) fn new(give_up_after: Duration, due_at: Instant) -> Self {
        Schedule {
            give_up_after,
            due_at,
            not_before: due_at,
            backoff: BACKOFF_MIN,
            failing_since: None,
            is_overdue: false,
            is_rate_limited: false,
            last_attempts: None,
            others_accepted: 0,
        }
    }

    /// Records a failed attempt. `failing` is the number of changes that fail, including this one.
    pub(super) fn on_failed(
        &mut self,
        failed: &FailedAttempt,
        failing: usize,
        now: Instant,
    ) -> Verdict {
        self.is_rate_limited = failed.kind == FailureKind::RateLimit;
        if self.is_rate_limited {
            self.on_outage();
        }

        self.last_attempts = match self.last_attempts {
            Some(1) if self.others_accepted >= failing => return Verdict::GiveUp,
            Some(1) => None,
            attempts => attempts.map(|attempts| attempts - 1),
        };

        let is_retry = self.failing_since.is_some();
        let failing_for = now.duration_since(*self.failing_since.get_or_insert(now));
        let time_left = self.give_up_after.saturating_sub(failing_for);

        // Add jitter, so that the senders do not retry at the same time.
        let mut pause = self.backoff.mul_f64(rand::random_range(0.8..1.2));
        if !time_left.is_zero() {
            pause = pause.min(time_left);
        }
        let requested = failed.retry_after.min(self.give_up_after).min(RETRY_AFTER_MAX);
        pause = pause.max(requested);

        self.not_before = now + requested;
        self.due_at = now + pause;
        self.backoff =
            (self.backoff * 2).min(self.give_up_after.clamp(BACKOFF_MAX_LOWEST, BACKOFF_MAX));

        if is_retry && time_left.is_zero() && !self.is_overdue {
            self.is_overdue = true;
            return Verdict::Overdue;
        }
        Verdict::Retry(pause)
    }

    /// Starts the last attempts of an overdue change, because the receiver has accepted another.
    pub(super) fn on_other_accepted(&mut self) {
        if !self.is_overdue || self.is_rate_limited {
            return;
        }

        self.others_accepted += 1;
        if self.last_attempts.is_none() {
            self.last_attempts = Some(LAST_ATTEMPTS);
            self.backoff = BACKOFF_MIN;
            self.skip_backoff();
        }
    }

    /// Ends the last attempts and forgets the acceptances, because the receiver is down again.
    pub(super) fn on_outage(&mut self) {
        self.last_attempts = None;
        self.others_accepted = 0;
    }

    /// Makes the retry due as soon as the receiver allows it.
    pub(super) fn skip_backoff(&mut self) {
        self.due_at = self.not_before;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_hours(24);

    /// Fails the next `attempts`, each when it is due. Returns whether the change was given up.
    fn is_given_up(schedule: &mut Schedule, status: u16, attempts: usize) -> bool {
        let failed = FailedAttempt::with_status(status);
        (0..attempts).any(|_| schedule.on_failed(&failed, 1, schedule.due_at) == Verdict::GiveUp)
    }

    fn overdue(status: u16) -> Schedule {
        let mut schedule = Schedule::new(DAY, Instant::now());
        assert!(!is_given_up(&mut schedule, status, 1000), "{status}");
        assert!(schedule.is_overdue);
        schedule
    }

    #[test]
    fn an_overdue_change_is_given_up_only_after_another_was_accepted() {
        for status in [401, 404, 500, 503] {
            let mut schedule = overdue(status);
            schedule.on_other_accepted();
            assert!(!is_given_up(&mut schedule, status, 2));
            assert!(is_given_up(&mut schedule, status, 1));
        }
    }

    #[test]
    fn an_acceptance_before_the_deadline_does_not_count() {
        let mut schedule = Schedule::new(DAY, Instant::now());
        assert!(!is_given_up(&mut schedule, 500, 2));
        schedule.on_other_accepted();
        assert!(!is_given_up(&mut schedule, 500, 1000));
    }

    #[test]
    fn a_rate_limit_or_a_new_outage_ends_the_last_attempts() {
        let mut schedule = overdue(503);
        schedule.on_other_accepted();
        assert!(!is_given_up(&mut schedule, 429, 1));
        assert!(!is_given_up(&mut schedule, 503, 10));

        schedule.on_other_accepted();
        schedule.on_outage();
        assert!(!is_given_up(&mut schedule, 503, 10));
    }
}
