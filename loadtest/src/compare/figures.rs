//! The figures of single measurements, and their aggregation. A figure that was not measured is NaN
//! and is printed as a dash.

use serde::Serialize;

use super::disk::DiskLatency;
use super::quiet::WaitResult;
use super::restart::RestartFigures;
use super::running::Sample;
use super::snapshots::SnapshotTimes;
use super::whole_sale::WholeSaleFigures;
use crate::client::ResponseCode;
use crate::opening::OpeningSummary;
use crate::run::{ServerUsage, rate};
use crate::workload::WorkloadKind;

/// The figures of one measurement.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Figures {
    /// The main result of the benchmark, such as throughput or latency. Its unit depends on the
    /// benchmark.
    pub value: f64,
    /// Responses per second, without the failed ones. For purchases, only settles count.
    pub rate: f64,
    /// The length of the measurement, in seconds.
    pub measured_s: f64,
    /// The number of failed responses: all except successes, `sold_out` and `not_started`. A server
    /// that sheds load or returns errors must not look fast.
    pub failed: u64,
    /// The number of connections.
    pub connections: usize,
    /// The results of an opening.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub opening: Option<OpeningSummary>,
    /// The servers' snapshots, if the measurement waited for them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshots: Option<SnapshotTimes>,
    /// The results of a whole sale.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub whole_sale: Option<WholeSaleFigures>,
    /// The restart after a whole sale.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart: Option<RestartFigures>,
    /// Median latency, in milliseconds.
    pub p50_ms: f64,
    /// 99th percentile latency, in milliseconds.
    pub p99_ms: f64,
    /// Maximum latency, in milliseconds.
    pub max_ms: f64,
    /// Server CPU time per response, in microseconds (equal to seconds per million responses).
    pub server_cpu_us: f64,
    /// Generator CPU time per response, in microseconds.
    pub client_cpu_us: f64,
    /// Bytes written to the disk per response. This includes writes by other processes.
    pub written_bytes: f64,
    /// The disk's sync latency just before the measurement.
    pub disk: DiskLatency,
    /// The wait for a calm disk before the measurement. `None` with `--no-wait`.
    pub disk_wait: Option<WaitResult>,
    /// The share of the machine's CPU time that its host took during the load, in percent.
    pub steal_percent: f64,
}

impl Figures {
    /// Computes the figures of a sample, with throughput as the main figure.
    pub fn of(sample: &Sample) -> Self {
        let record = &sample.load.record;
        let latency = record.latency();
        let ms = |us: u64| us as f64 / 1000.0;
        let responses = record.responses();

        let served_codes = [
            ResponseCode::GRANTED,
            ResponseCode::REPLAYED,
            ResponseCode::OK,
            ResponseCode::SOLD_OUT,
            ResponseCode::of(b"not_started"),
        ];
        let served: u64 = served_codes.into_iter().map(|code| responses.of(code)).sum();
        let completed = match sample.plan.workload.name {
            WorkloadKind::Purchase => responses.of(ResponseCode::OK),
            _ => served,
        };
        let rate = rate(completed, sample.load.measured);

        let per_response = |total: f64| total / record.responses_total as f64;
        let server = |figure: fn(&ServerUsage) -> f64| {
            sample.server.as_ref().map_or(f64::NAN, |usage| per_response(figure(usage)))
        };

        Self {
            value: rate,
            rate,
            measured_s: sample.load.measured.as_secs_f64(),
            failed: responses.total() - served,
            connections: sample.plan.connections,
            opening: OpeningSummary::of(&sample.plan.workload, record),
            snapshots: None,
            whole_sale: None,
            restart: None,
            p50_ms: ms(latency.value_at_quantile(0.5)),
            p99_ms: ms(latency.value_at_quantile(0.99)),
            max_ms: ms(latency.max()),
            server_cpu_us: server(|usage| usage.cpu_seconds * 1e6),
            client_cpu_us: per_response(sample.client_cpu_seconds * 1e6),
            written_bytes: server(|usage| usage.disk_bytes.map_or(f64::NAN, |bytes| bytes as f64)),
            disk: sample.disk,
            disk_wait: None,
            steal_percent: sample.server.and_then(|usage| usage.steal_percent).unwrap_or(f64::NAN),
        }
    }
}

/// The minimum, median and maximum of several numbers.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct MinMedianMax {
    /// The minimum.
    pub min: f64,
    /// The median. For an even count, the mean of the two middle values.
    pub median: f64,
    /// The maximum.
    pub max: f64,
}

impl MinMedianMax {
    /// Summarizes the numbers, ignoring NaN. All fields are NaN if no number remains.
    pub fn of(numbers: impl Iterator<Item = f64>) -> Self {
        let mut sorted: Vec<f64> = numbers.filter(|number| !number.is_nan()).collect();
        sorted.sort_by(f64::total_cmp);
        let (Some(&min), Some(&max)) = (sorted.first(), sorted.last()) else {
            return Self { min: f64::NAN, median: f64::NAN, max: f64::NAN };
        };

        let half = sorted.len() / 2;
        let median = if sorted.len().is_multiple_of(2) {
            f64::midpoint(sorted[half - 1], sorted[half])
        } else {
            sorted[half]
        };
        Self { min, median, max }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_the_middle() {
        let spread = |numbers: &[f64]| MinMedianMax::of(numbers.iter().copied());
        let odd = spread(&[3.0, 1.0, 2.0]);
        assert_eq!((odd.min, odd.median, odd.max), (1.0, 2.0, 3.0));
        assert!((spread(&[4.0, 1.0, 2.0, 3.0]).median - 2.5).abs() < 1e-9);
        assert!(spread(&[]).median.is_nan());
        assert!((spread(&[f64::NAN, 5.0]).median - 5.0).abs() < 1e-9);
    }
}
