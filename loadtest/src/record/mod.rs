//! The measurements of a run: latencies and response counts by code, in total and per second.
//!
//! Invariant: a response is counted once, and only if it arrives inside the measured time window.
//! In an open loop (a fixed request rate), the request's scheduled time must be inside the window
//! instead.
//!
//! Each worker keeps its own measurements and sends those of each completed second over a channel.
//! So workers share no state while they measure.

mod seconds;

use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

pub use seconds::{SecondStats, SecondSummary, TimeSeries};

use crate::client::{CODES, ResponseCode, ResponseStatus};
use crate::workload::RequestKind;

/// The highest latency that the histogram tracks, in microseconds. Ten minutes covers any timeout.
const LATENCY_MAX_US: u64 = 600_000_000;

/// The significant digits of a recorded latency.
const LATENCY_DIGITS: u8 = 3;

/// Creates an empty histogram of latencies in microseconds.
pub fn latencies() -> Histogram<u64> {
    Histogram::new_with_max(LATENCY_MAX_US, LATENCY_DIGITS).expect("the histogram bounds are valid")
}

/// The period in which responses are counted.
#[derive(Debug, Clone, Copy)]
pub struct MeasuredWindow {
    /// The end of the warm-up.
    pub from: Instant,
    /// The end of the run. `None` if the run ends after a number of orders.
    pub until: Option<Instant>,
    /// Whether a request counts by its scheduled time instead of its response time. If so, a
    /// request that was due inside the window counts however late its response arrives.
    pub by_due: bool,
}

impl MeasuredWindow {
    fn contains(&self, at: Instant) -> bool {
        at >= self.from && self.until.is_none_or(|until| at < until)
    }
}

/// Response counts by code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CodeCounts([u64; CODES]);

impl Default for CodeCounts {
    fn default() -> Self {
        Self([0; CODES])
    }
}

impl CodeCounts {
    /// Counts one response.
    pub fn add(&mut self, code: ResponseCode) {
        self.0[code.index()] += 1;
    }

    /// Adds the counts of `other`.
    pub fn merge(&mut self, other: &CodeCounts) {
        for (count, other) in self.0.iter_mut().zip(other.0) {
            *count += other;
        }
    }

    /// The number of responses with this code.
    pub fn of(&self, code: ResponseCode) -> u64 {
        self.0[code.index()]
    }

    /// The codes that occurred, most frequent first.
    pub fn by_frequency(&self) -> Vec<(ResponseCode, u64)> {
        let mut counts: Vec<_> = ResponseCode::all()
            .map(|code| (code, self.of(code)))
            .filter(|(_, count)| *count > 0)
            .collect();
        counts.sort_by_key(|(code, count)| (std::cmp::Reverse(*count), *code));
        counts
    }

    /// The total number of responses.
    pub fn total(&self) -> u64 {
        self.0.iter().sum()
    }
}

/// The measurements of one kind of request.
#[derive(Debug, Clone)]
pub struct KindMeasurements {
    /// The request latencies.
    pub latency: Histogram<u64>,
    /// The response counts. A batch counts once per grab.
    pub responses: CodeCounts,
    /// When the last response arrived, counted from the start of the measured window.
    pub last: Duration,
}

/// The measurements of one worker, or of all workers.
#[derive(Debug)]
pub struct Measurements {
    /// The measurements per request kind, in the order of [`RequestKind::ALL`]. `None` for a kind
    /// that did not occur.
    pub kinds: [Option<Box<KindMeasurements>>; RequestKind::ALL.len()],
    /// All completed requests, including those outside the measured window.
    pub requests_total: u64,
    /// All responses, including those outside the measured window. A batch counts once per grab.
    pub responses_total: u64,
    /// Lost connections, excluding those that the workload closes on purpose.
    pub connections_lost: u64,
    /// The error of the last invalid response.
    pub broken: Option<String>,
    /// The time of the last response that was counted.
    pub last: Option<Instant>,
}

impl Measurements {
    fn new() -> Self {
        Self {
            kinds: Default::default(),
            requests_total: 0,
            responses_total: 0,
            connections_lost: 0,
            broken: None,
            last: None,
        }
    }

    fn kind(&mut self, kind: RequestKind) -> &mut KindMeasurements {
        self.kinds[kind as usize].get_or_insert_with(|| {
            Box::new(KindMeasurements {
                latency: latencies(),
                responses: CodeCounts::default(),
                last: Duration::ZERO,
            })
        })
    }

    /// Adds another worker's measurements.
    pub fn merge(&mut self, other: Measurements) {
        for (kind, other) in RequestKind::ALL.into_iter().zip(other.kinds) {
            if let Some(other) = other {
                let totals = self.kind(kind);
                totals.latency.add(&other.latency).expect("equal bounds");
                totals.responses.merge(&other.responses);
                totals.last = totals.last.max(other.last);
            }
        }

        self.requests_total += other.requests_total;
        self.responses_total += other.responses_total;
        self.connections_lost += other.connections_lost;
        self.broken = self.broken.take().or(other.broken);
        self.last = self.last.max(other.last);
    }

    /// The latencies of all request kinds.
    pub fn latency(&self) -> Histogram<u64> {
        let mut all = latencies();
        for kind in self.kinds.iter().flatten() {
            all.add(&kind.latency).expect("equal bounds");
        }
        all
    }

    /// The response counts of all request kinds.
    pub fn responses(&self) -> CodeCounts {
        let mut all = CodeCounts::default();
        for kind in self.kinds.iter().flatten() {
            all.merge(&kind.responses);
        }
        all
    }
}

/// Collects the measurements of one worker.
#[derive(Debug)]
pub struct MeasurementRecorder {
    window: MeasuredWindow,
    record: Measurements,
    second: SecondStats,
    completed_seconds: Sender<SecondStats>,
}

impl MeasurementRecorder {
    /// Creates a recorder that sends the measurements of each completed second to the channel
    /// `completed_seconds`.
    pub fn new(window: MeasuredWindow, completed_seconds: Sender<SecondStats>) -> Self {
        Self { window, record: Measurements::new(), second: SecondStats::new(0), completed_seconds }
    }

    /// Records the results of a request that started at `started` and completed at `now`.
    pub fn on_responses(
        &mut self,
        kind: RequestKind,
        started: Instant,
        now: Instant,
        responses: &[ResponseStatus],
    ) {
        self.record.requests_total += 1;
        self.record.responses_total += responses.len() as u64;

        let counts_at = if self.window.by_due { started } else { now };
        if !self.window.contains(counts_at) {
            return;
        }

        let number = (counts_at - self.window.from).as_secs() as usize;
        if number != self.second.number {
            self.flush_second(number);
        }

        let latency_us = micros(now - started);
        let record = self.record.kind(kind);
        record.latency.saturating_record(latency_us);
        record.last = now - self.window.from;
        self.second.latency.saturating_record(latency_us);
        for response in responses {
            record.responses.add(response.code);
            self.second.responses.add(response.code);
        }
        self.record.last = Some(now);
    }

    /// Records a lost connection. `broken` is the error if an invalid response caused it.
    pub fn on_lost(&mut self, broken: Option<String>) {
        self.record.connections_lost += 1;
        self.record.broken = broken.or(self.record.broken.take());
    }

    /// Sends the measurements of the last second and returns the totals.
    pub fn finish(mut self) -> Measurements {
        self.flush_second(0);
        self.record
    }

    fn flush_second(&mut self, next: usize) {
        let second = std::mem::replace(&mut self.second, SecondStats::new(next));
        // The receiver may be gone. The totals of the run do not depend on it.
        if second.responses.total() > 0 {
            drop(self.completed_seconds.send(second));
        }
    }
}

fn micros(latency: Duration) -> u64 {
    u64::try_from(latency.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn granted(count: usize) -> Vec<ResponseStatus> {
        let response = ResponseStatus::new(200, ResponseCode::GRANTED);
        vec![response; count]
    }

    #[test]
    fn only_responses_inside_the_window_count() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let window = MeasuredWindow { from: at(100), until: Some(at(3_100)), by_due: false };
        let (completed_seconds, seconds) = std::sync::mpsc::channel();
        let mut recorder = MeasurementRecorder::new(window, completed_seconds);
        for now in [50, 100, 1_099, 1_100, 3_099, 3_100] {
            recorder.on_responses(RequestKind::Grab, at(now - 10), at(now), &granted(1));
        }
        let record = recorder.finish();
        assert_eq!(record.responses().total(), 4);
        assert_eq!((record.requests_total, record.responses_total), (6, 6));
        assert_eq!(record.latency().len(), 4);
        let seconds: Vec<_> = seconds.iter().collect();
        let counts: Vec<_> =
            seconds.iter().map(|second| (second.number, second.responses.total())).collect();
        assert_eq!(counts, [(0, 2), (1, 1), (2, 1)]);
    }

    #[test]
    fn a_request_due_inside_the_window_counts_despite_a_late_response() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let window = MeasuredWindow { from: start, until: Some(at(1_000)), by_due: true };
        let mut recorder = MeasurementRecorder::new(window, std::sync::mpsc::channel().0);
        recorder.on_responses(RequestKind::Grab, at(900), at(1_500), &granted(1));
        recorder.on_responses(RequestKind::Grab, at(1_000), at(1_100), &granted(1));
        let latency = recorder.finish().latency();
        assert_eq!(latency.len(), 1);
        assert!((599_000..602_000).contains(&latency.max()));
    }

    #[test]
    fn a_batch_has_one_latency_and_many_results() {
        let start = Instant::now();
        let window = MeasuredWindow { from: start, until: None, by_due: false };
        let (completed_seconds, _seconds) = std::sync::mpsc::channel();
        let mut recorder = MeasurementRecorder::new(window, completed_seconds.clone());
        let later = start + Duration::from_micros(1_500);
        recorder.on_responses(RequestKind::Batch, start, later, &granted(1_000));
        let mut record = recorder.finish();
        record.merge(MeasurementRecorder::new(window, completed_seconds).finish());
        assert_eq!(record.latency().len(), 1);
        assert!((1_499..=1_501).contains(&record.latency().max()));
        assert_eq!(record.responses().by_frequency(), [(ResponseCode::GRANTED, 1_000)]);
        assert_eq!(record.last, Some(later));
    }
}
