//! The measurements of a run: latencies and response counts by code, in total and per second.
//!
//! Invariant: a response is counted once, and only if it falls inside the measured window. In an
//! open loop, the request's scheduled time decides that.
//!
//! Each worker records on its own and sends completed seconds over a channel, so workers share no
//! state while they measure.

mod seconds;

use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

pub use seconds::{Point, Second, Seconds};

use crate::client::{Answer, CODES, Code};
use crate::workload::Kind;

/// The highest latency that the histogram tracks, in microseconds. Ten minutes covers any timeout.
const LATENCY_MAX_US: u64 = 600_000_000;

/// The significant digits of a recorded latency.
const LATENCY_DIGITS: u8 = 3;

/// Creates an empty histogram of latencies in microseconds.
pub fn latencies() -> Histogram<u64> {
    Histogram::new_with_max(LATENCY_MAX_US, LATENCY_DIGITS)
        .expect("the histogram bounds are valid")
}

/// The period in which responses are counted.
#[derive(Debug, Clone, Copy)]
pub struct Window {
    /// The end of the warm-up.
    pub from: Instant,
    /// The end of the run. `None` if the run ends after a number of orders.
    pub until: Option<Instant>,
    /// Whether a request counts by its scheduled time instead of its response time. If so, a
    /// request that was due inside the window counts however late its response arrives.
    pub by_due: bool,
}

impl Window {
    fn holds(&self, at: Instant) -> bool {
        at >= self.from && self.until.is_none_or(|until| at < until)
    }
}

/// Response counts by code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counts([u64; CODES]);

impl Default for Counts {
    fn default() -> Self {
        Self([0; CODES])
    }
}

impl Counts {
    /// Counts one response.
    pub fn add(&mut self, code: Code) {
        self.0[code.index()] += 1;
    }

    /// Adds the counts of `other`.
    pub fn merge(&mut self, other: &Counts) {
        for (count, other) in self.0.iter_mut().zip(other.0) {
            *count += other;
        }
    }

    /// The number of responses with this code.
    pub fn of(&self, code: Code) -> u64 {
        self.0[code.index()]
    }

    /// The codes that occurred, most frequent first.
    pub fn by_frequency(&self) -> Vec<(Code, u64)> {
        let mut found: Vec<_> = Code::all()
            .map(|code| (code, self.of(code)))
            .filter(|(_, count)| *count > 0)
            .collect();
        found.sort_by_key(|(code, count)| (std::cmp::Reverse(*count), *code));
        found
    }

    /// The total number of responses.
    pub fn total(&self) -> u64 {
        self.0.iter().sum()
    }
}

/// The measurements of one kind of request.
#[derive(Debug, Clone)]
pub struct KindRecord {
    /// The request latencies.
    pub latency: Histogram<u64>,
    /// The response counts. A batch counts once per grab.
    pub answers: Counts,
}

/// The measurements of one worker, or of all workers.
#[derive(Debug)]
pub struct Record {
    /// The measurements per request kind, in the order of [`RequestKind::ALL`]. `None` for a kind
    /// that did not occur.
    pub kinds: [Option<Box<KindRecord>>; Kind::ALL.len()],
    /// All completed requests, including those outside the measured window.
    pub requests_ever: u64,
    /// All responses, including those outside the measured window. A batch counts once per grab.
    pub answers_ever: u64,
    /// Lost connections, excluding those that the workload closes on purpose.
    pub connections_lost: u64,
    /// The error of the last invalid response.
    pub broken: Option<String>,
    /// The time of the last response that was counted.
    pub last: Option<Instant>,
}

impl Record {
    fn new() -> Self {
        Self {
            kinds: Default::default(),
            requests_ever: 0,
            answers_ever: 0,
            connections_lost: 0,
            broken: None,
            last: None,
        }
    }

    fn kind(&mut self, kind: Kind) -> &mut KindRecord {
        self.kinds[kind as usize].get_or_insert_with(|| {
            Box::new(KindRecord {
                latency: latencies(),
                answers: Counts::default(),
            })
        })
    }

    /// Adds another worker's measurements.
    pub fn merge(&mut self, other: Record) {
        for (kind, other) in Kind::ALL.into_iter().zip(other.kinds) {
            if let Some(other) = other {
                let mine = self.kind(kind);
                mine.latency.add(&other.latency).expect("equal bounds");
                mine.answers.merge(&other.answers);
            }
        }
        self.requests_ever += other.requests_ever;
        self.answers_ever += other.answers_ever;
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
    pub fn answers(&self) -> Counts {
        let mut all = Counts::default();
        for kind in self.kinds.iter().flatten() {
            all.merge(&kind.answers);
        }
        all
    }
}

/// Collects the measurements of one worker.
#[derive(Debug)]
pub struct Recorder {
    window: Window,
    record: Record,
    second: Second,
    past: Sender<Second>,
}

impl Recorder {
    /// Creates a recorder that sends each completed second to `past`.
    pub fn new(window: Window, past: Sender<Second>) -> Self {
        Self {
            window,
            record: Record::new(),
            second: Second::new(0),
            past,
        }
    }

    /// Records the results of a request that started at `started` and completed at `now`.
    pub fn on_answers(&mut self, kind: Kind, started: Instant, now: Instant, answers: &[Answer]) {
        self.record.requests_ever += 1;
        self.record.answers_ever += answers.len() as u64;
        let counts_at = if self.window.by_due { started } else { now };
        if !self.window.holds(counts_at) {
            return;
        }
        let number = (counts_at - self.window.from).as_secs() as usize;
        if number != self.second.number {
            self.hand_over(number);
        }
        let latency_us = micros(now - started);
        let record = self.record.kind(kind);
        record.latency.saturating_record(latency_us);
        self.second.latency.saturating_record(latency_us);
        for answer in answers {
            record.answers.add(answer.code);
            self.second.answers.add(answer.code);
        }
        self.record.last = Some(now);
    }

    /// Records a lost connection. `broken` is the error if an invalid response caused it.
    pub fn on_lost(&mut self, broken: Option<String>) {
        self.record.connections_lost += 1;
        self.record.broken = broken.or(self.record.broken.take());
    }

    /// Sends the last second and returns the totals.
    pub fn finish(mut self) -> Record {
        self.hand_over(0);
        self.record
    }

    fn hand_over(&mut self, next: usize) {
        let past = std::mem::replace(&mut self.second, Second::new(next));
        // The receiver may be gone. The totals of the run do not depend on it.
        if past.answers.total() > 0 {
            drop(self.past.send(past));
        }
    }
}

fn micros(latency: Duration) -> u64 {
    u64::try_from(latency.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn granted(count: usize) -> Vec<Answer> {
        let answer = Answer {
            status: 200,
            code: Code::GRANTED,
        };
        vec![answer; count]
    }

    #[test]
    fn only_answers_inside_the_window_count() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let window = Window {
            from: at(100),
            until: Some(at(3_100)),
            by_due: false,
        };
        let (past, seconds) = std::sync::mpsc::channel();
        let mut recorder = Recorder::new(window, past);
        for now in [50, 100, 1_099, 1_100, 3_099, 3_100] {
            recorder.on_answers(Kind::Grab, at(now - 10), at(now), &granted(1));
        }
        let record = recorder.finish();
        assert_eq!(record.answers().total(), 4);
        assert_eq!((record.requests_ever, record.answers_ever), (6, 6));
        assert_eq!(record.latency().len(), 4);
        let seconds: Vec<_> = seconds.iter().collect();
        let told: Vec<_> = seconds
            .iter()
            .map(|second| (second.number, second.answers.total()))
            .collect();
        assert_eq!(told, [(0, 2), (1, 1), (2, 1)]);
    }

    #[test]
    fn what_was_due_in_time_counts_however_late_it_is_answered() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let window = Window {
            from: start,
            until: Some(at(1_000)),
            by_due: true,
        };
        let mut recorder = Recorder::new(window, std::sync::mpsc::channel().0);
        recorder.on_answers(Kind::Grab, at(900), at(1_500), &granted(1));
        recorder.on_answers(Kind::Grab, at(1_000), at(1_100), &granted(1));
        let latency = recorder.finish().latency();
        assert_eq!(latency.len(), 1);
        assert!((599_000..602_000).contains(&latency.max()));
    }

    #[test]
    fn a_batch_has_one_latency_and_many_answers() {
        let start = Instant::now();
        let window = Window {
            from: start,
            until: None,
            by_due: false,
        };
        let (past, _seconds) = std::sync::mpsc::channel();
        let mut recorder = Recorder::new(window, past.clone());
        let later = start + Duration::from_micros(1_500);
        recorder.on_answers(Kind::Batch, start, later, &granted(1_000));
        let mut record = recorder.finish();
        record.merge(Recorder::new(window, past).finish());
        assert_eq!(record.latency().len(), 1);
        assert!((1_499..=1_501).contains(&record.latency().max()));
        assert_eq!(record.answers().by_frequency(), [(Code::GRANTED, 1_000)]);
        assert_eq!(record.last, Some(later));
    }
}
