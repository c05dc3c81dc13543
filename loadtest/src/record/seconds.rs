//! The per-second measurements of all workers. A worker reports a second only if it received
//! responses in it. Seconds that no worker reported are shown with zero responses.

use hdrhistogram::Histogram;

use super::{CodeCounts, LATENCY_MAX_US};
use crate::client::ResponseCode;

/// The significant digits of a per-second latency. A plot cannot show more.
const SECOND_DIGITS: u8 = 2;

/// One worker's measurements for one second.
#[derive(Debug)]
pub struct SecondStats {
    /// Seconds since the end of the warm-up.
    pub number: usize,
    /// The request latencies, in microseconds.
    pub latency: Histogram<u32>,
    /// The response counts by code.
    pub responses: CodeCounts,
}

impl SecondStats {
    /// Creates empty measurements for second `number`.
    pub fn new(number: usize) -> Self {
        Self {
            number,
            latency: Histogram::new_with_max(LATENCY_MAX_US, SECOND_DIGITS)
                .expect("the histogram bounds are valid"),
            responses: CodeCounts::default(),
        }
    }
}

/// The summary of one second of the run.
#[derive(Debug, Clone, Copy, PartialEq, serde::Serialize)]
pub struct SecondSummary {
    /// Seconds since the end of the warm-up.
    pub second: usize,
    /// Requests that completed in this second. In an open loop, requests that were due in it.
    pub requests: u64,
    /// Responses. A batch counts once per grab.
    pub answers: u64,
    /// Grabs granted.
    pub granted: u64,
    /// Median latency, in microseconds.
    pub p50_us: u64,
    /// 99th percentile latency, in microseconds.
    pub p99_us: u64,
    /// Maximum latency, in microseconds.
    pub max_us: u64,
}

/// The per-second measurements, merged over all workers.
#[derive(Debug, Default)]
pub struct TimeSeries(Vec<Option<SecondStats>>);

impl TimeSeries {
    /// Adds one worker's measurements for one second.
    pub fn add(&mut self, second: SecondStats) {
        if self.0.len() <= second.number {
            self.0.resize_with(second.number + 1, || None);
        }

        match &mut self.0[second.number] {
            Some(all) => {
                all.latency.add(&second.latency).expect("equal bounds");
                all.responses.merge(&second.responses);
            }
            slot => *slot = Some(second),
        }
    }

    /// The latest second that has data.
    pub fn last(&self) -> Option<SecondSummary> {
        self.0.iter().flatten().last().map(point)
    }

    /// The number of responses so far.
    pub fn responses(&self) -> u64 {
        self.0.iter().flatten().map(|second| second.responses.total()).sum()
    }

    /// A summary of every second, including empty ones.
    pub fn points(&self) -> Vec<SecondSummary> {
        self.0
            .iter()
            .enumerate()
            .map(|(number, second)| {
                second.as_ref().map_or_else(|| point(&SecondStats::new(number)), point)
            })
            .collect()
    }
}

fn point(second: &SecondStats) -> SecondSummary {
    let latency = &second.latency;
    SecondSummary {
        second: second.number,
        requests: latency.len(),
        answers: second.responses.total(),
        granted: second.responses.of(ResponseCode::GRANTED),
        p50_us: latency.value_at_quantile(0.5),
        p99_us: latency.value_at_quantile(0.99),
        max_us: latency.max(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_are_merged_and_gaps_are_reported_as_zero() {
        let mut seconds = TimeSeries::default();
        for (number, latency_us) in [(0, 100), (2, 300), (0, 200)] {
            let mut second = SecondStats::new(number);
            second.latency.record(latency_us).unwrap();
            second.responses.add(ResponseCode::GRANTED);
            seconds.add(second);
        }
        let points = seconds.points();
        let counts: Vec<_> = points.iter().map(|p| (p.second, p.granted)).collect();
        assert_eq!(counts, [(0, 2), (1, 0), (2, 1)]);
        assert!(points[0].max_us >= 199 && points[1].max_us == 0);
        assert_eq!(seconds.last(), Some(points[2]));
    }
}
