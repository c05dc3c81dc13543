//! Waits until something has not happened for a while, such as a slow sync or a snapshot.
//!
//! Invariant: every wait has a timeout, and its result says whether it ended by that timeout.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde::Serialize;

use super::process::interrupted;
use crate::error::LoadTestError;

/// The rule of a wait.
#[derive(Debug, Clone, Copy)]
pub struct QuietWait {
    /// The wait ends when no poll has seen an event for this long.
    pub quiet_period: Duration,
    /// The wait ends after this time at the latest.
    pub timeout: Duration,
    /// The pause between two polls.
    pub poll_interval: Duration,
}

/// How a wait ended.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct WaitResult {
    /// Seconds until the last event, or 0 if there was none. The quiet period is not included.
    pub waited_s: f64,
    /// Whether the wait ended by its timeout, without a quiet period.
    pub timed_out: bool,
}

impl QuietWait {
    /// Polls `has_event` until the wait ends.
    ///
    /// # Errors
    /// A poll failed, or `stop` was set.
    pub fn run(
        self,
        stop: &AtomicBool,
        mut has_event: impl FnMut() -> Result<bool, LoadTestError>,
    ) -> Result<WaitResult, LoadTestError> {
        let started = Instant::now();
        let mut last_event = Duration::ZERO;

        while !stop.load(Ordering::Relaxed) {
            if has_event()? {
                last_event = started.elapsed();
            }
            if let Some(result) = self.result(last_event, started.elapsed()) {
                return Ok(result);
            }
            sleep(self.poll_interval);
        }

        Err(interrupted())
    }

    /// The result, or `None` to keep waiting. Both times count from the start of the wait.
    fn result(self, last_event: Duration, now: Duration) -> Option<WaitResult> {
        let is_quiet = now >= last_event + self.quiet_period;
        if !is_quiet && now < self.timeout {
            return None;
        }
        Some(WaitResult { waited_s: last_event.as_secs_f64(), timed_out: !is_quiet })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT: QuietWait = QuietWait {
        quiet_period: Duration::from_secs(3),
        timeout: Duration::from_mins(1),
        poll_interval: Duration::ZERO,
    };

    fn result(last_event_s: u64, now_s: u64) -> Option<WaitResult> {
        WAIT.result(Duration::from_secs(last_event_s), Duration::from_secs(now_s))
    }

    #[test]
    fn a_wait_lasts_a_whole_quiet_period_after_the_last_event() {
        assert_eq!(result(0, 2), None);
        assert_eq!(result(0, 3), Some(WaitResult { waited_s: 0.0, timed_out: false }));
        assert_eq!(result(20, 22), None);
        assert_eq!(result(20, 23), Some(WaitResult { waited_s: 20.0, timed_out: false }));
    }

    #[test]
    fn a_wait_without_a_quiet_period_times_out() {
        assert_eq!(result(58, 59), None);
        assert_eq!(result(58, 60), Some(WaitResult { waited_s: 58.0, timed_out: true }));
        assert_eq!(result(57, 60), Some(WaitResult { waited_s: 57.0, timed_out: false }));
    }

    #[test]
    fn each_event_restarts_the_quiet_period() {
        let wait = QuietWait { timeout: Duration::from_millis(1), ..WAIT };
        let slow_event = || {
            sleep(wait.timeout);
            Ok(true)
        };

        let result = wait.run(&AtomicBool::new(false), slow_event).unwrap();
        assert!(result.waited_s >= 0.001, "{result:?}");
    }

    #[test]
    fn the_user_can_interrupt_a_wait() {
        let error = WAIT.run(&AtomicBool::new(true), || Ok(true)).unwrap_err();
        assert!(error.to_string().contains("interrupted"), "{error}");
    }
}
