//! Decides when the next request may start.
//!
//! Invariant: in an open loop, latency is measured from a request's scheduled time, even if it is
//! sent late. A stall of the server or of the generator therefore shows up in the latencies. This
//! avoids coordinated omission.

use std::time::{Duration, Instant};

/// How requests are scheduled.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Pace {
    /// Each connection sends its next request when it gets a response.
    Closed,
    /// A fixed request rate over all connections, regardless of responses.
    Open {
        /// Requests per second.
        rate: f64,
    },
}

/// What a connection may do now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PaceDecision {
    /// Start a request, and measure its latency from this time.
    Start(Instant),
    /// No request is due yet.
    Wait,
    /// The run is over.
    Finished,
}

/// The request schedule of one worker.
#[derive(Debug)]
pub struct Pacer {
    from: Instant,
    until: Option<Instant>,
    /// The interval between this worker's requests. `None` in a closed loop.
    interval: Option<Duration>,
    started: u64,
    over: bool,
}

impl Pacer {
    /// Creates the schedule for worker number `worker` of `workers`, from `from` until `until`.
    pub fn new(
        pace: Pace,
        worker: u64,
        workers: u64,
        from: Instant,
        until: Option<Instant>,
    ) -> Self {
        let interval = match pace {
            Pace::Closed => None,
            Pace::Open { rate } => Some(Duration::from_secs_f64(workers as f64 / rate)),
        };

        // Stagger the workers, so that they do not all send at the same time.
        let offset = interval
            .map_or(Duration::ZERO, |interval| interval.mul_f64(worker as f64 / workers as f64));
        Self { from: from + offset, until, interval, started: 0, over: false }
    }

    /// Whether a request may start now. Call [`Self::on_start`] after starting one.
    pub fn decide(&self, now: Instant) -> PaceDecision {
        match (self.until, self.next_due()) {
            _ if self.over => PaceDecision::Finished,
            // A request that was due before the end is still sent once a connection is free.
            (Some(until), Some(due)) if due >= until => PaceDecision::Finished,
            (Some(until), None) if now >= until => PaceDecision::Finished,
            (_, Some(due)) if due > now => PaceDecision::Wait,
            (_, Some(due)) => PaceDecision::Start(due),
            (_, None) => PaceDecision::Start(now),
        }
    }

    /// Records that a request was started.
    pub fn on_start(&mut self) {
        self.started += 1;
    }

    /// Prevents further requests from starting.
    pub fn end(&mut self) {
        self.over = true;
    }

    /// When the next request is due; `None` in a closed loop.
    fn next_due(&self) -> Option<Instant> {
        let interval = self.interval?;
        // Compute from the start of the run, so that a late request does not delay later ones.
        let nanos = interval.as_nanos() * u128::from(self.started);
        Some(self.from + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)))
    }

    /// The first moment after `now` at which a request becomes due; `None` in a closed loop.
    pub fn next_after(&self, now: Instant) -> Option<Instant> {
        let interval = self.interval?.as_nanos().max(1);
        let Some(passed) = now.checked_duration_since(self.from) else {
            return Some(self.from);
        };
        let nanos = (passed.as_nanos() / interval + 1) * interval;
        Some(self.from + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)))
    }

    /// The number of requests that are due by `now` and have not started.
    pub fn due(&self, now: Instant) -> u64 {
        let Some(interval) = self.interval else {
            return 0;
        };

        let end = self.until.map_or(now, |until| until.min(now));
        let Some(passed) = end.checked_duration_since(self.from) else {
            return 0;
        };

        let due = passed.as_nanos() / interval.as_nanos().max(1) + 1;
        u64::try_from(due).unwrap_or(u64::MAX).saturating_sub(self.started)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_loop_measures_from_the_scheduled_time() {
        let from = Instant::now();
        let at = |ms| from + Duration::from_millis(ms);
        let mut pacer = Pacer::new(Pace::Open { rate: 100.0 }, 0, 1, from, Some(at(40)));
        assert_eq!(pacer.decide(at(0)), PaceDecision::Start(at(0)));
        pacer.on_start();
        assert_eq!(pacer.decide(at(5)), PaceDecision::Wait);
        // After a stall of 25 ms, overdue requests start late but keep their scheduled times.
        assert_eq!(pacer.due(at(30)), 3);
        assert_eq!(pacer.decide(at(30)), PaceDecision::Start(at(10)));
        pacer.on_start();
        assert_eq!(pacer.decide(at(30)), PaceDecision::Start(at(20)));
        pacer.on_start();
        assert_eq!(pacer.decide(at(50)), PaceDecision::Start(at(30)));
        pacer.on_start();
        assert_eq!(pacer.decide(at(50)), PaceDecision::Finished);
    }

    #[test]
    fn workers_share_a_rate() {
        let from = Instant::now();
        let pace = Pace::Open { rate: 1_000.0 };
        let second = Pacer::new(pace, 1, 2, from, None);
        let at = |ms| from + Duration::from_millis(ms);
        assert_eq!(second.next_after(from), Some(at(1)));
        assert_eq!(second.next_after(at(1)), Some(at(3)));
        assert_eq!(second.next_after(at(4)), Some(at(5)));
        assert_eq!(second.due(at(10)), 5);
    }

    #[test]
    fn a_closed_loop_runs_until_the_end() {
        let from = Instant::now();
        let until = from + Duration::from_secs(1);
        let mut pacer = Pacer::new(Pace::Closed, 0, 1, from, Some(until));
        assert_eq!(pacer.decide(from), PaceDecision::Start(from));
        assert_eq!(pacer.decide(until), PaceDecision::Finished);
        pacer.end();
        assert_eq!(pacer.decide(from), PaceDecision::Finished);
    }
}
