//! Prometheus metrics: request and grab counters, and node metrics read at scrape time.
//!
//! Invariant: every name starts with `qiang_`, except the standard `process_` metrics. Clients
//! cannot create new label values. The only exception is the ids of the fifty busiest promotions.

mod count;
mod labelled;
mod node;
mod page;
mod process;
mod promotions;
mod redundancy;
mod sale;
mod self_check;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{EncodeLabelSet, EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::info::Info;
use prometheus_client::metrics::{MetricType, TypedMetric};
use prometheus_client::registry::Registry;
use tokio::sync::Semaphore;

use self::count::Count;
use self::labelled::{Label, Labelled};
use self::node::NodeCollector;
use self::process::ProcessCollector;
pub(crate) use self::sale::SaleMetrics;
use crate::service::Service;
use crate::striped::Striped;
use crate::timeline::Timeline;

/// Inclusive upper bounds of the buckets of request durations, in microseconds.
const DURATION_BOUNDS_US: [u64; 16] = [
    100, 250, 500, 1000, 2000, 3000, 5000, 10_000, 20_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 5_000_000,
];

/// The metrics registry, and the counters of the client interface.
pub(crate) struct Metrics {
    registry: Registry,
    requests: Labelled<RequestLabels, Count>,
    durations: Labelled<RouteLabel, Durations>,
    refused_connections: Counter,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    route: Label,
    status: u16,
    code: Label,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RouteLabel {
    route: Label,
}

/// A duration with its histogram bucket, which is found once for all metrics of a request or batch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Latency {
    pub(crate) us: u64,
    bucket: usize,
}

impl From<Duration> for Latency {
    #[inline]
    fn from(took: Duration) -> Self {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let bucket = DURATION_BOUNDS_US.partition_point(|bound| *bound < us);
        Latency { us, bucket }
    }
}

impl Metrics {
    /// Creates and registers all metrics. `connections` has one permit for each connection that may
    /// still be opened.
    pub(crate) fn new(
        service: Service,
        timeline: &'static Timeline,
        connections: Arc<Semaphore>,
        sale: &SaleMetrics,
        grabs_in_flight: Box<dyn Fn() -> u64 + Send + Sync>,
    ) -> Self {
        let mut root = Registry::default();
        root.register_collector(Box::new(ProcessCollector));
        let registry = root.sub_registry_with_prefix("qiang");

        let requests = Labelled::<RequestLabels, Count>::default();
        let durations = Labelled::<RouteLabel, Durations>::default();
        let refused_connections = Counter::default();

        registry.register(
            "requests",
            "Requests completed, by route, status and code",
            requests.family(),
        );
        registry.register(
            "request_duration_seconds",
            "Latency from receiving the request headers to the response, by route",
            durations.family(),
        );
        sale.register(registry);
        registry.register(
            "connections_refused",
            "Connections closed because the connection limit was reached",
            refused_connections.clone(),
        );
        registry.register(
            "build",
            "The running binary",
            Info::new([("version", env!("CARGO_PKG_VERSION"))]),
        );

        let connections_max = connections.available_permits();
        registry.register_collector(Box::new(NodeCollector {
            service,
            timeline,
            connections,
            connections_max,
            grabs_in_flight,
        }));

        Metrics { registry: root, requests, durations, refused_connections }
    }

    /// Records a completed request.
    pub(crate) fn on_request(
        &self,
        route: &'static str,
        status: u16,
        code: &'static str,
        took: Latency,
    ) {
        let route = Label(route);
        let labels = RequestLabels { route, status, code: Label(code) };
        self.requests.with(&labels, Count::add_one);
        self.durations.with(&RouteLabel { route }, |durations| durations.observe(took));
    }

    /// Counts a connection that was closed because of the connection limit.
    pub(crate) fn on_connection_refused(&self) {
        self.refused_connections.inc();
    }

    /// Renders all metrics in the `OpenMetrics` text format.
    pub(crate) fn render(&self) -> String {
        let mut page = String::new();
        encode(&mut page, &self.registry).expect("writing to a string cannot fail");
        page
    }
}

/// A histogram of durations. An observation is two atomic additions, without a lock.
#[derive(Debug, Clone, Default)]
struct Durations(Arc<Striped<Buckets>>);

#[derive(Debug, Default)]
struct Buckets {
    counts: [AtomicU64; DURATION_BOUNDS_US.len() + 1],
    sum_us: AtomicU64,
}

impl Durations {
    #[inline]
    fn observe(&self, Latency { us, bucket }: Latency) {
        let stripe = self.0.local();
        stripe.counts[bucket].fetch_add(1, Ordering::Relaxed);
        stripe.sum_us.fetch_add(us, Ordering::Relaxed);
    }
}

impl TypedMetric for Durations {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for Durations {
    fn encode(&self, encoder: MetricEncoder<'_>) -> fmt::Result {
        let mut counts = [0; DURATION_BOUNDS_US.len() + 1];
        let mut sum_us = 0;
        for part in self.0.parts() {
            for (count, of_part) in counts.iter_mut().zip(&part.counts) {
                *count += of_part.load(Ordering::Relaxed);
            }
            sum_us += part.sum_us.load(Ordering::Relaxed);
        }

        encode_histogram(encoder, &DURATION_BOUNDS_US, &counts, sum_us, 1e6)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

/// Encodes a histogram. The bounds and the sum are divided by `per_unit` to get the metric's unit.
fn encode_histogram(
    mut encoder: MetricEncoder<'_>,
    bounds: &[u64],
    counts: &[u64],
    sum: u64,
    per_unit: f64,
) -> fmt::Result {
    let bounds = bounds.iter().map(|bound| *bound as f64 / per_unit).chain([f64::INFINITY]);
    let buckets: Vec<(f64, u64)> = bounds.zip(counts.iter().copied()).collect();
    encoder.encode_histogram::<NoLabelSet>(
        sum as f64 / per_unit,
        counts.iter().sum(),
        &buckets,
        None,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_fall_into_cumulative_buckets() {
        let mut registry = Registry::with_prefix("qiang");
        let durations = Durations::default();
        registry.register("took_seconds", "How long", durations.clone());
        for us in [0, 100, 101, 5_000_000, 5_000_001] {
            durations.observe(Duration::from_micros(us).into());
        }
        let mut page = String::new();
        encode(&mut page, &registry).unwrap();
        for line in [
            "qiang_took_seconds_bucket{le=\"0.0001\"} 2",
            "qiang_took_seconds_bucket{le=\"0.00025\"} 3",
            "qiang_took_seconds_bucket{le=\"5.0\"} 4",
            "qiang_took_seconds_bucket{le=\"+Inf\"} 5",
            "qiang_took_seconds_count 5",
            "qiang_took_seconds_sum 10.000202",
        ] {
            assert!(page.lines().any(|found| found == line), "no {line:?} in\n{page}");
        }
    }
}
