//! The summary of a run. The table, the JSON and the HTML page are all rendered from it, so they
//! show the same numbers. The field names are part of the JSON output.

use serde::Serialize;

use crate::audit::Findings;
use crate::drive::{LoadPlan, Pace};
use crate::ledger::{GrabResult, RequestResult};
use crate::opening::OpeningSummary;
use crate::record::{CodeCounts, SecondSummary};
use crate::run::{RunResult, rate};
use crate::workload::{RequestKind, WorkloadKind};

/// Request latency, in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Latency {
    /// The mean.
    pub mean_us: f64,
    /// The median.
    pub p50_us: u64,
    /// The 90th percentile.
    pub p90_us: u64,
    /// The 99th percentile.
    pub p99_us: u64,
    /// The 99.9th percentile.
    pub p999_us: u64,
    /// The maximum.
    pub max_us: u64,
}

impl Latency {
    /// Summarizes a histogram of microseconds.
    pub fn of(histogram: &hdrhistogram::Histogram<u64>) -> Self {
        Self {
            mean_us: histogram.mean(),
            p50_us: histogram.value_at_quantile(0.5),
            p90_us: histogram.value_at_quantile(0.9),
            p99_us: histogram.value_at_quantile(0.99),
            p999_us: histogram.value_at_quantile(0.999),
            max_us: histogram.max(),
        }
    }
}

/// The number of responses with one code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct CodeCount {
    /// The response code.
    pub code: &'static str,
    /// The number of responses.
    pub count: u64,
}

/// The summary of one kind of request.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct KindSummary {
    /// The request kind.
    pub kind: RequestKind,
    /// The number of requests.
    pub requests: u64,
    /// Their latency.
    pub latency: Latency,
    /// Their response counts by code. A batch counts once per grab.
    pub answers: Vec<CodeCount>,
}

/// Order counts as the client saw them, including the warm-up.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct OrderCounts {
    /// Orders whose grab was sent.
    pub begun: u64,
    /// Orders with an acknowledged grant.
    pub granted: u64,
    /// Orders that were refused on every attempt.
    pub refused: u64,
    /// Orders whose outcome is unknown.
    pub unknown: u64,
    /// Orders with an acknowledged cancel.
    pub cancelled: u64,
    /// Orders with an acknowledged confirm.
    pub confirmed: u64,
}

/// The result of the audit.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct AuditSummary {
    /// The number of this run's flows that were read.
    pub flows: u64,
    /// The number of differences found.
    pub differences: u64,
    /// Descriptions of the first differences.
    pub first: Vec<String>,
    /// The duration of the audit, in milliseconds.
    pub took_ms: u64,
}

/// The summary of a run.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct RunSummary {
    /// The run id.
    pub run: String,
    /// When the run ended (RFC 3339).
    pub at: String,
    /// The workload.
    pub workload: WorkloadKind,
    /// The workload's seed.
    pub seed: u64,
    /// The addresses of the target nodes.
    pub targets: Vec<String>,
    /// The number of promotions.
    pub promotions: u32,
    /// The units of each promotion.
    pub quantity: u32,
    /// The number of connections.
    pub connections: usize,
    /// The maximum number of requests in flight on one connection.
    pub pipeline: usize,
    /// The scheduled requests per second. `None` in a closed loop.
    pub rate: Option<f64>,
    /// The length of the measured window, in milliseconds.
    pub measured_ms: u64,
    /// Requests per second.
    pub requests_per_second: f64,
    /// Responses per second. A batch counts once per grab.
    pub answers_per_second: f64,
    /// Granted grabs per second.
    pub granted_per_second: f64,
    /// Latency of all requests.
    pub latency: Latency,
    /// The cumulative latency distribution, as pairs of microseconds and quantile.
    pub distribution: Vec<(u64, f64)>,
    /// The summaries per request kind.
    pub kinds: Vec<KindSummary>,
    /// The results of the workload `opening`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub opening: Option<OpeningSummary>,
    /// The response counts by code.
    pub answers: Vec<CodeCount>,
    /// The number of lost connections.
    pub connections_lost: u64,
    /// The error of an invalid response, if there was one.
    pub broken: Option<String>,
    /// The order counts.
    pub orders: OrderCounts,
    /// The summary of each second.
    pub seconds: Vec<SecondSummary>,
    /// The generator's CPU time per request, in microseconds.
    pub client_cpu_us_per_request: f64,
    /// The result of the audit.
    pub audit: AuditSummary,
}

impl RunSummary {
    /// Summarizes a run.
    pub fn of(plan: &LoadPlan, targets: &[String], result: &RunResult) -> Self {
        let load = &result.load;
        let record = &load.record;
        let measured = load.measured;
        let latency = record.latency();
        let responses = record.responses();
        let unanswered = responses.of(crate::client::ResponseCode::NO_ANSWER);
        let per_second = |count| rate(count, measured);

        Self {
            run: result.run.to_string(),
            at: jiff::Timestamp::now().to_string(),
            workload: plan.workload.name,
            seed: plan.workload.seed,
            targets: targets.to_vec(),
            promotions: plan.workload.promotions,
            quantity: plan.workload.quantity,
            connections: plan.connections,
            pipeline: plan.pipeline,
            rate: match plan.pace {
                Pace::Closed => None,
                Pace::Open { rate } => Some(rate),
            },
            measured_ms: measured.as_millis() as u64,
            requests_per_second: per_second(latency.len()),
            answers_per_second: per_second(responses.total() - unanswered),
            granted_per_second: per_second(responses.of(crate::client::ResponseCode::GRANTED)),
            latency: Latency::of(&latency),
            distribution: distribution(&latency),
            kinds: kinds(result),
            opening: OpeningSummary::of(&plan.workload, record),
            answers: code_counts(&responses),
            connections_lost: record.connections_lost,
            broken: record.broken.clone(),
            orders: orders(result),
            seconds: load.seconds.points(),
            client_cpu_us_per_request: result.client_cpu_seconds * 1e6
                / record.requests_total as f64,
            audit: audit(&result.findings),
        }
    }
}

fn audit(findings: &Findings) -> AuditSummary {
    AuditSummary {
        flows: findings.flows,
        differences: findings.differences.count(),
        first: findings.differences.first().iter().map(ToString::to_string).collect(),
        took_ms: findings.took.as_millis() as u64,
    }
}

fn code_counts(counts: &CodeCounts) -> Vec<CodeCount> {
    counts
        .by_frequency()
        .into_iter()
        .map(|(code, count)| CodeCount { code: code.as_str(), count })
        .collect()
}

fn kinds(result: &RunResult) -> Vec<KindSummary> {
    RequestKind::ALL
        .into_iter()
        .zip(&result.load.record.kinds)
        .filter_map(|(kind, record)| {
            let record = record.as_ref()?;
            Some(KindSummary {
                kind,
                requests: record.latency.len(),
                latency: Latency::of(&record.latency),
                answers: code_counts(&record.responses),
            })
        })
        .collect()
}

fn orders(result: &RunResult) -> OrderCounts {
    let mut orders = OrderCounts::default();
    for (_, entry) in result.load.ledger.orders() {
        orders.begun += u64::from(entry.grab() != GrabResult::Unsent);
        match entry.grab() {
            GrabResult::Granted | GrabResult::Contradicted => orders.granted += 1,
            GrabResult::Refused => orders.refused += 1,
            GrabResult::Unknown => orders.unknown += 1,
            GrabResult::Unsent => {}
        }
        orders.cancelled += u64::from(entry.cancel() == RequestResult::Done);
        orders.confirmed += u64::from(entry.confirm() == RequestResult::Done);
    }
    orders
}

/// Samples the histogram's quantiles at the resolution of a plot.
fn distribution(latency: &hdrhistogram::Histogram<u64>) -> Vec<(u64, f64)> {
    const TICKS_PER_HALF: u32 = 8;

    let mut points: Vec<(u64, f64)> = latency
        .iter_quantiles(TICKS_PER_HALF)
        .map(|step| (step.value_iterated_to(), step.quantile()))
        .collect();

    // Many high quantiles have the same latency. Keep only the highest quantile for each latency.
    points.reverse();
    points.dedup_by_key(|(us, _)| *us);
    points.reverse();
    points
}
