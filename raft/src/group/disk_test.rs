//! Tests this node's disk every few seconds, with a sync that needs no log entry. Under load, a
//! test shares the sync of the log, so it measures what every write waits for.
//!
//! Invariant: the time in which the process was frozen does not count as a wait for the disk.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use qiang_storage::Store;
use tokio::time::Instant;

use crate::health::{DiskHealth, GRAB_TIMEOUT};
use crate::options::Timing;

/// The pause between two tests.
const TEST_INTERVAL: Duration = Duration::from_secs(2);

/// A disk is stalled once a sync has waited this long.
const STALLED_AFTER: Duration = Duration::from_secs(10);

/// It is healthy again after this long without such a wait.
const HEALTHY_AFTER: Duration = Duration::from_secs(30);

/// A disk is blocked while a sync takes this long, which is the timeout of an append.
const BLOCKED_AFTER: Duration = Duration::from_secs(2);

/// A disk is slow after this many slow tests in a row. Every disk has a slow sync now and then.
const SLOW_TESTS: u32 = 3;

/// The most that one round adds to a wait. Rounds are further apart only in a frozen process.
const ROUND_MAX: Duration = Duration::from_secs(1);

/// The state of the tests. Clones share it.
#[derive(Clone)]
pub struct DiskTest(Arc<Mutex<TestState>>);

struct TestState {
    /// A longer sync is slow. A vote is synced before it is sent, and must arrive within an
    /// election timeout.
    slow_after: Duration,
    running: Option<RunningTest>,
    next_at: Instant,
    last_took: Duration,
    /// The longest single sync that the last test waited for.
    last_sync: Duration,
    /// The store's count of syncs in the last round.
    syncs: u64,
    slow_tests: u32,
    /// When a wait of [`STALLED_AFTER`] was last observed. `None` once the disk is healthy again.
    stalled_at: Option<Instant>,
}

struct RunningTest {
    /// The wait up to `observed_at`.
    waited: Duration,
    observed_at: Instant,
    /// Under load, a test first waits for the sync before its own. This is the part of `waited`
    /// that went to finished syncs.
    queued: Duration,
    longest_sync: Duration,
    /// False after the store has failed or refused the test. It is then submitted again.
    is_submitted: bool,
}

impl DiskTest {
    pub fn new(timing: Timing) -> Self {
        DiskTest(Arc::new(Mutex::new(TestState::new(timing, Instant::now()))))
    }

    pub fn health(&self) -> DiskHealth {
        self.lock().health()
    }

    /// Starts a test if one is due, and logs when the disk stalls or recovers. Call it several
    /// times a second. `log_wait` is how long a log entry has been waiting for its sync.
    pub fn run_round(&self, store: &Store, log_wait: Duration) {
        let mut state = self.lock();
        let was_stalled = state.stalled_at.is_some();
        let is_due = state.run_round(Instant::now(), log_wait, store.stats().syncs);
        let is_stalled = state.stalled_at.is_some();
        drop(state);
        let dir = store.dir().display();
        match (was_stalled, is_stalled) {
            (false, true) => tracing::warn!(
                %dir,
                "the disk is stalled: a sync has waited 10 s; repair the disk, and restart no other node meanwhile"
            ),
            (true, false) => {
                tracing::info!(%dir, "the disk is healthy again: no sync has stalled for 30 s");
            }
            _ => {}
        }
        if is_due {
            let test = self.clone();
            store.test_disk(Box::new(move |has_passed| {
                test.lock().finish(Instant::now(), has_passed);
            }));
        }
    }

    fn lock(&self) -> MutexGuard<'_, TestState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RunningTest {
    fn observe(&mut self, now: Instant) {
        self.waited += now.duration_since(self.observed_at).min(ROUND_MAX);
        self.observed_at = now;
        self.longest_sync = self
            .longest_sync
            .max(self.waited.saturating_sub(self.queued));
    }
}

impl TestState {
    fn new(timing: Timing, now: Instant) -> Self {
        TestState {
            slow_after: timing.lease() / 2,
            running: None,
            next_at: now + TEST_INTERVAL,
            last_took: Duration::ZERO,
            last_sync: Duration::ZERO,
            syncs: 0,
            slow_tests: 0,
            stalled_at: None,
        }
    }

    fn health(&self) -> DiskHealth {
        let waited = self.running.as_ref().map(|test| test.waited);
        let sync = self.running.as_ref().map(|test| test.longest_sync);
        DiskHealth {
            is_slow: self.slow_tests >= SLOW_TESTS,
            is_blocked: waited.unwrap_or_default().max(self.last_took) >= BLOCKED_AFTER,
            is_hanging: sync.unwrap_or_default().max(self.last_sync) >= GRAB_TIMEOUT,
            is_stalled: self.stalled_at.is_some(),
        }
    }

    /// Returns whether a test must be submitted.
    fn run_round(&mut self, now: Instant, log_wait: Duration, syncs: u64) -> bool {
        let has_synced = std::mem::replace(&mut self.syncs, syncs) != syncs;
        // A waiting log entry starts the test early, so that the whole wait of its sync counts.
        if self.running.is_none() && (now >= self.next_at || log_wait >= ROUND_MAX / 2) {
            self.running = Some(RunningTest {
                waited: log_wait.min(ROUND_MAX),
                observed_at: now,
                queued: Duration::ZERO,
                longest_sync: Duration::ZERO,
                is_submitted: false,
            });
        }
        let mut is_due = false;
        if let Some(test) = &mut self.running {
            test.observe(now);
            if has_synced {
                test.queued = test.waited;
            }
            is_due = !std::mem::replace(&mut test.is_submitted, true);
            if test.waited >= test.queued + STALLED_AFTER {
                self.stalled_at = Some(now);
            }
        }
        self.stalled_at.take_if(|at| now - *at >= HEALTHY_AFTER);
        is_due
    }

    fn finish(&mut self, now: Instant, has_passed: bool) {
        let Some(mut test) = self.running.take() else {
            return;
        };
        if !has_passed {
            test.is_submitted = false;
            self.running = Some(test);
            return;
        }
        let was_blocked = self.last_took >= BLOCKED_AFTER;
        test.observe(now);
        (self.last_took, self.last_sync) = (test.waited, test.longest_sync);
        let is_slow = self.last_took >= self.slow_after;
        self.slow_tests = u32::from(is_slow) * self.slow_tests.saturating_add(1);
        // The end of a hang must show at once. A disk that stays slow gets no extra work.
        let may_have_recovered = self.last_took >= BLOCKED_AFTER && !was_blocked;
        self.next_at = if may_have_recovered {
            now
        } else {
            now + TEST_INTERVAL
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND: Duration = Duration::from_millis(250);

    /// A disk and a clock for a [`TestState`].
    struct Bench {
        state: TestState,
        now: Instant,
        submitted_at: Option<Instant>,
    }

    impl Bench {
        fn new() -> Self {
            let now = Instant::now();
            Bench {
                state: TestState::new(Timing::default(), now),
                now,
                submitted_at: None,
            }
        }

        /// Runs for `seconds`, in which a sync takes `sync_ms`. Returns whether the disk is then
        /// slow, blocked and stalled.
        fn run(&mut self, seconds: u32, sync_ms: u64) -> [bool; 3] {
            let began = self.now;
            for _ in 0..4 * seconds {
                self.now += ROUND;
                let sync = Duration::from_millis(sync_ms);
                if let Some(at) = self.submitted_at.take_if(|at| *at + sync <= self.now) {
                    self.state.finish(began.max(at + sync), true);
                }
                if self.state.run_round(self.now, Duration::ZERO, 0) {
                    self.submitted_at = Some(self.now);
                }
            }
            let health = self.state.health();
            [health.is_slow, health.is_blocked, health.is_stalled]
        }
    }

    const HANGS: u64 = 1_000_000;

    #[test]
    fn a_disk_is_stalled_after_a_wait_of_10_s_and_healthy_30_s_after_it() {
        let mut bench = Bench::new();
        assert_eq!(bench.run(2, HANGS), [false; 3], "the test has just begun");
        assert_eq!(bench.run(9, HANGS), [false, true, false]);
        assert_eq!(bench.run(1, HANGS), [false, true, true]);
        assert_eq!(bench.run(60, HANGS), [false, true, true]);
        assert_eq!(bench.run(1, 1), [false, false, true]);
        assert_eq!(bench.run(28, 1), [false, false, true]);
        assert_eq!(bench.run(1, 1), [false; 3]);
    }

    #[test]
    fn a_disk_is_slow_only_while_every_test_takes_half_an_election_timeout() {
        let mut bench = Bench::new();
        assert_eq!(bench.run(20, 99), [false; 3]);
        assert_eq!(bench.run(4, 100), [false; 3]);
        assert_eq!(bench.run(4, 100), [true, false, false]);
        assert_eq!(bench.run(60, 9_000), [true, true, false]);
        assert_eq!(bench.run(5, 1), [false; 3]);
    }

    #[test]
    fn the_syncs_before_a_test_do_not_add_up_to_a_hang_or_a_stall() {
        let after_two_syncs_of = |seconds: u32| {
            let Bench { mut state, now, .. } = Bench::new();
            for round in 0..8 * seconds {
                let syncs = u64::from(round / (4 * seconds));
                state.run_round(now + TEST_INTERVAL + round * ROUND, Duration::ZERO, syncs);
            }
            let health = state.health();
            [health.is_blocked, health.is_hanging, health.is_stalled]
        };
        assert_eq!(after_two_syncs_of(4), [true, false, false]);
        assert_eq!(after_two_syncs_of(9), [true, true, false]);
        assert_eq!(after_two_syncs_of(11), [true; 3]);
    }

    #[test]
    fn a_frozen_process_does_not_blame_its_disk() {
        let mut bench = Bench::new();
        bench.run(2, HANGS);
        bench.now += Duration::from_mins(1);
        bench.state.run_round(bench.now, Duration::from_mins(1), 0);
        assert_eq!(bench.state.health(), DiskHealth::default());
    }

    #[test]
    fn a_test_that_keeps_failing_counts_as_one_long_wait() {
        let Bench { mut state, now, .. } = Bench::new();
        for round in 8..=48 {
            assert!(state.run_round(now + round * ROUND, Duration::ZERO, 0));
            assert_eq!(state.health().is_stalled, round == 48);
            state.finish(now + round * ROUND, false);
        }
    }
}
