//! Turns the requests that TigerBeetle acknowledged into the measurements and the ledger of a run.
//!
//! Invariant: the same recorder as for qiang decides which requests count, and for how much.

use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use crate::client::{ResponseCode, ResponseStatus};
use crate::drive::{DriveResult, RunLimit};
use crate::ledger::{GrabResult, RequestResult, RunLedger, WorkerLedger};
use crate::record::{MeasuredWindow, MeasurementRecorder, SecondStats, TimeSeries};
use crate::workload::RequestKind;

/// Reads the output of `buyers buy`.
#[derive(Debug)]
pub struct LoadRecorder {
    /// The time that stands for the first request. Only differences from it matter.
    start: Instant,
    window: MeasuredWindow,
    last_response: Instant,
    recorder: MeasurementRecorder,
    seconds: Receiver<SecondStats>,
    ledger: WorkerLedger,
    responses: Vec<ResponseStatus>,
}

impl LoadRecorder {
    pub fn new(warm_up: Duration, limit: RunLimit) -> Self {
        let start = Instant::now();
        let window = MeasuredWindow {
            from: start + warm_up,
            until: match limit {
                RunLimit::Duration(duration) => Some(start + warm_up + duration),
                RunLimit::Orders(_) => None,
            },
            by_due: false,
        };

        let (sender, seconds) = channel();
        Self {
            start,
            window,
            last_response: start,
            recorder: MeasurementRecorder::new(window, sender),
            seconds,
            ledger: WorkerLedger::new(0, 1),
            responses: Vec::new(),
        }
    }

    /// Records one request. Returns `None` if the line is not one.
    pub fn on_line(&mut self, word: &str, numbers: &[u64]) -> Option<()> {
        let [first, count, sent_us, answered_us] = numbers.try_into().ok()?;
        let (kind, code) = match word {
            "reserve" => (RequestKind::Reserve, ResponseCode::GRANTED),
            "post" => (RequestKind::Settle, ResponseCode::OK),
            _ => return None,
        };

        // Sessions answer in any order.
        while self.ledger.begun() < first + count {
            self.ledger.begin();
        }
        for order in first..first + count {
            let entry = self.ledger.entry(order);
            match kind {
                RequestKind::Reserve => entry.on_grab(GrabResult::Granted),
                _ => entry.on_confirm(RequestResult::Done),
            }
        }

        let sent = self.start + Duration::from_micros(sent_us);
        let answered = self.start + Duration::from_micros(answered_us);
        self.last_response = self.last_response.max(answered);
        self.responses.clear();
        self.responses.resize(count as usize, ResponseStatus::new(200, code));
        self.recorder.on_responses(kind, sent, answered, &self.responses);
        Some(())
    }

    pub fn finish(self) -> DriveResult {
        let record = self.recorder.finish();
        let mut seconds = TimeSeries::default();
        for second in self.seconds {
            seconds.add(second);
        }

        DriveResult {
            ledger: RunLedger::new(vec![self.ledger]),
            record,
            seconds,
            measured: self.window.until.unwrap_or(self.last_response) - self.window.from,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three batches of 32 purchases, whose posts are answered after 0.9, 1.5 and 3.1 s.
    fn load(warm_up: Duration, limit: RunLimit) -> DriveResult {
        let mut recorder = LoadRecorder::new(warm_up, limit);
        for (first, end_ms) in [(32, 900), (0, 1_500), (64, 3_100)] {
            for (word, at_ms) in [("reserve", end_ms - 10), ("post", end_ms)] {
                let numbers = [first, 32, (at_ms - 10) * 1_000, at_ms * 1_000];
                recorder.on_line(word, &numbers).unwrap();
            }
        }
        recorder.finish()
    }

    #[test]
    fn only_posts_inside_the_window_count_but_all_are_in_the_ledger() {
        let duration = Duration::from_secs(2);
        let load = load(Duration::from_secs(1), RunLimit::Duration(duration));
        assert_eq!(load.record.responses().of(ResponseCode::OK), 32);
        assert_eq!(load.measured, duration);
        assert_eq!(load.record.latency().max() / 1_000, 10);
        let orders = load.ledger.orders();
        let paid = orders.filter(|(_, entry)| entry.confirm() == RequestResult::Done);
        assert_eq!(paid.count(), 96);
    }

    #[test]
    fn a_run_of_a_number_of_orders_lasts_until_its_last_response() {
        let load = load(Duration::ZERO, RunLimit::Orders(96));
        assert_eq!(load.record.responses().of(ResponseCode::OK), 96);
        assert_eq!(load.measured, Duration::from_millis(3_100));
    }
}
