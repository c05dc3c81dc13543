//! Probes this node's disk every few seconds, with a sync that needs no log entry. Under load, a
//! probe shares the sync of the log, so it measures what every write waits for.
//!
//! Invariant: the time in which the process was frozen does not count as a wait for the disk.

// Raft's heartbeats do not touch the disk. A periodic log entry would, but it would grow the log
// and wake every reader. A stalled node does not exit, because product pages would go down with a
// storage system that all nodes share.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use qiang_storage::Store;
use tokio::time::Instant;

use crate::base::health_state::{DiskHealth, GRAB_TIMEOUT};
use crate::base::options::Timing;

/// The pause between two probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// A disk is stalled once a sync has waited this long.
const STALLED_AFTER: Duration = Duration::from_secs(10);

/// It is healthy again after this long without such a wait.
const HEALTHY_AFTER: Duration = Duration::from_secs(30);

/// A disk is blocked while a sync takes this long, which is the timeout of an append.
const BLOCKED_AFTER: Duration = Duration::from_secs(2);

/// A disk is slow after this many slow probes in a row. Every disk has a slow sync now and then.
const SLOW_PROBES: u32 = 3;

/// A slow or blocked disk counts as slow for this much longer, which is enough for three probes.
/// So a disk that hangs now and then does not look healthy in between.
const FAST_AFTER: Duration = Duration::from_secs(12);

/// The most that one round adds to a wait. Rounds are further apart only in a frozen process.
const ROUND_MAX: Duration = Duration::from_secs(1);

/// The state of the probes.
pub struct DiskProbe {
    /// A longer sync is slow. A vote is synced before it is sent, and must arrive within an
    /// election timeout.
    slow_after: Duration,
    running: Option<RunningProbe>,
    next_at: Instant,
    last_took: Duration,
    /// The longest single sync that the last probe waited for.
    last_sync: Duration,
    /// The store's count of syncs in the last round.
    syncs: u64,
    slow_probes: u32,
    /// When the disk was last slow or blocked. `None` once it is fast again.
    slow_at: Option<Instant>,
    /// When a wait of [`STALLED_AFTER`] was last observed. `None` once the disk is healthy again.
    stalled_at: Option<Instant>,
    results: (Sender<ProbeResult>, Receiver<ProbeResult>),
}

/// When a submitted probe ended, and whether it passed.
type ProbeResult = (Instant, bool);

struct RunningProbe {
    /// The wait up to `observed_at`.
    waited: Duration,
    observed_at: Instant,
    /// Under load, a probe first waits for the sync before its own. This is the part of `waited`
    /// that went to finished syncs.
    queued: Duration,
    longest_sync: Duration,
    /// False after the store has failed or refused the probe. It is then submitted again.
    is_submitted: bool,
}

impl RunningProbe {
    fn observe(&mut self, now: Instant) {
        self.waited += now.duration_since(self.observed_at).min(ROUND_MAX);
        self.observed_at = now;
        self.longest_sync = self.longest_sync.max(self.waited.saturating_sub(self.queued));
    }
}

impl DiskProbe {
    pub fn new(timing: Timing, now: Instant) -> Self {
        DiskProbe {
            slow_after: timing.lease() / 2,
            running: None,
            next_at: now + PROBE_INTERVAL,
            last_took: Duration::ZERO,
            last_sync: Duration::ZERO,
            syncs: 0,
            slow_probes: 0,
            slow_at: None,
            stalled_at: None,
            results: channel(),
        }
    }

    /// Starts a probe if one is due, and logs when the disk stalls or recovers. Call it several
    /// times a second. `log_wait` is how long a log entry has been waiting for its sync.
    pub fn observe(&mut self, store: &Store, log_wait: Duration) -> DiskHealth {
        if let Ok((at, has_passed)) = self.results.1.try_recv() {
            self.finish(at, has_passed);
        }

        let was_stalled = self.stalled_at.is_some();
        if self.run_round(Instant::now(), log_wait, store.stats().syncs) {
            let results = self.results.0.clone();
            let done = move |has_passed| _ = results.send((Instant::now(), has_passed));
            store.test_disk(Box::new(done));
        }

        let dir = store.dir().display();
        match (was_stalled, self.stalled_at.is_some()) {
            (false, true) => tracing::warn!(
                %dir,
                "the disk is stalled: a sync has waited 10 s; repair the disk, and restart no other node meanwhile"
            ),
            (true, false) => {
                tracing::info!(%dir, "the disk is healthy again: no sync has stalled for 30 s");
            }
            _ => {}
        }

        self.health()
    }

    fn health(&self) -> DiskHealth {
        let waited = self.running.as_ref().map(|probe| probe.waited);
        let sync = self.running.as_ref().map(|probe| probe.longest_sync);
        DiskHealth {
            is_slow: self.slow_at.is_some(),
            is_blocked: waited.unwrap_or_default().max(self.last_took) >= BLOCKED_AFTER,
            is_hanging: sync.unwrap_or_default().max(self.last_sync) >= GRAB_TIMEOUT,
            is_stalled: self.stalled_at.is_some(),
        }
    }

    /// Returns whether a probe must be submitted.
    fn run_round(&mut self, now: Instant, log_wait: Duration, syncs: u64) -> bool {
        let has_synced = std::mem::replace(&mut self.syncs, syncs) != syncs;

        // A waiting log entry starts the probe early, so that the whole wait of its sync counts.
        if self.running.is_none() && (now >= self.next_at || log_wait >= ROUND_MAX / 2) {
            self.running = Some(RunningProbe {
                waited: log_wait.min(ROUND_MAX),
                observed_at: now,
                queued: Duration::ZERO,
                longest_sync: Duration::ZERO,
                is_submitted: false,
            });
        }

        let mut is_due = false;
        if let Some(probe) = &mut self.running {
            probe.observe(now);
            if has_synced {
                probe.queued = probe.waited;
            }

            is_due = !std::mem::replace(&mut probe.is_submitted, true);
            if probe.waited >= probe.queued + STALLED_AFTER {
                self.stalled_at = Some(now);
            }
        }

        if self.slow_probes >= SLOW_PROBES || self.health().is_blocked {
            self.slow_at = Some(now);
        }
        self.slow_at.take_if(|at| now - *at >= FAST_AFTER);
        self.stalled_at.take_if(|at| now - *at >= HEALTHY_AFTER);

        is_due
    }

    fn finish(&mut self, now: Instant, has_passed: bool) {
        let Some(mut probe) = self.running.take() else {
            return;
        };

        if !has_passed {
            probe.is_submitted = false;
            self.running = Some(probe);
            return;
        }

        let was_blocked = self.last_took >= BLOCKED_AFTER;
        probe.observe(now);
        self.last_took = probe.waited;
        self.last_sync = probe.longest_sync;

        self.slow_probes = self.slow_probes.saturating_add(1);
        if self.last_took < self.slow_after {
            self.slow_probes = 0;
        }

        // The end of a hang must show at once. A disk that stays slow gets no extra work.
        let may_have_recovered = self.last_took >= BLOCKED_AFTER && !was_blocked;
        self.next_at = if may_have_recovered { now } else { now + PROBE_INTERVAL };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND: Duration = Duration::from_millis(250);

    /// A disk and a clock for a [`DiskProbe`].
    struct Bench {
        state: DiskProbe,
        now: Instant,
        submitted_at: Option<Instant>,
    }

    impl Bench {
        fn new() -> Self {
            let now = Instant::now();
            Bench { state: DiskProbe::new(Timing::default(), now), now, submitted_at: None }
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
        assert_eq!(bench.run(2, HANGS), [false; 3], "the probe has just begun");
        assert_eq!(bench.run(9, HANGS), [true, true, false]);
        assert_eq!(bench.run(1, HANGS), [true; 3]);
        assert_eq!(bench.run(60, HANGS), [true; 3]);
        assert_eq!(bench.run(1, 1), [true, false, true]);
        assert_eq!(bench.run(28, 1), [false, false, true]);
        assert_eq!(bench.run(1, 1), [false; 3]);
    }

    #[test]
    fn a_disk_is_slow_once_every_probe_takes_half_an_election_timeout() {
        let mut bench = Bench::new();
        assert_eq!(bench.run(20, 99), [false; 3]);
        assert_eq!(bench.run(4, 100), [false; 3]);
        assert_eq!(bench.run(4, 100), [true, false, false]);
        assert_eq!(bench.run(60, 9_000), [true, true, false]);
        assert_eq!(bench.run(5, 1), [true, false, false]);
        assert_eq!(bench.run(10, 1), [false; 3]);
    }

    #[test]
    fn a_disk_stays_slow_for_12_s_after_a_hang() {
        let mut bench = Bench::new();
        assert_eq!(bench.run(6, HANGS), [true, true, false]);
        assert_eq!(bench.run(2, 1), [true, false, false]);
        assert_eq!(bench.run(10, 1), [true, false, false]);
        assert_eq!(bench.run(1, 1), [false; 3]);
    }

    #[test]
    fn the_syncs_before_a_probe_do_not_add_up_to_a_hang_or_a_stall() {
        let after_two_syncs_of = |seconds: u32| {
            let Bench { mut state, now, .. } = Bench::new();
            for round in 0..8 * seconds {
                let syncs = u64::from(round / (4 * seconds));
                state.run_round(now + PROBE_INTERVAL + round * ROUND, Duration::ZERO, syncs);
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
    fn a_probe_that_keeps_failing_counts_as_one_long_wait() {
        let Bench { mut state, now, .. } = Bench::new();
        for round in 8..=48 {
            assert!(state.run_round(now + round * ROUND, Duration::ZERO, 0));
            assert_eq!(state.health().is_stalled, round == 48);
            state.finish(now + round * ROUND, false);
        }
    }
}
