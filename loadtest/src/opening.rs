//! The start time and the results of the workload `opening`.
//!
//! Invariant: the sale starts when the measured window does, never earlier. So its start time is
//! set only after all connections are open.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use serde::Serialize;
use serde_json::json;
use tokio::runtime::Runtime;

use crate::client::AdminClient;
use crate::drive::ProgressObserver;
use crate::error::LoadTestError;
use crate::ids::RunId;
use crate::record::{Measurements, TimeSeries};
use crate::workload::{OPENING_PROMOTION, RequestKind, Workload, WorkloadKind};

/// The default length of the warm-up, in which buyers are refused with `not_started`, and of the
/// measurement.
pub const PHASE: Duration = Duration::from_secs(2);

/// Sets the start time of the sale when the load starts, and passes all progress on.
pub(crate) struct SaleOpener<'a, P> {
    pub(crate) runtime: &'a Runtime,
    pub(crate) node: &'a AdminClient,
    pub(crate) run: RunId,
    pub(crate) progress: &'a mut P,
    pub(crate) result: Result<(), LoadTestError>,
}

impl<P: ProgressObserver> ProgressObserver for SaleOpener<'_, P> {
    fn on_start(&mut self, from: Instant) {
        // The API truncates to milliseconds, so add one.
        let ahead = from.saturating_duration_since(Instant::now()) + Duration::from_millis(1);
        let change = json!({"starts_at": (Timestamp::now() + ahead).to_string()});
        let path = format!("/v1/promotions/{}", self.run.promotion(OPENING_PROMOTION));
        self.result = self.runtime.block_on(self.node.patch(&path, &change)).map(drop);

        if Instant::now() > from {
            eprintln!(
                "the start time was set too late, which delays the sale; use a longer warm-up"
            );
        }

        self.progress.on_start(from);
    }

    fn on_seconds(&mut self, seconds: &TimeSeries) {
        self.progress.on_seconds(seconds);
    }
}

/// The results of an opening, in milliseconds. A figure that was not measured is NaN.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct OpeningSummary {
    /// From the start time until the last unit's grant arrived.
    pub sold_out_after_ms: f64,
    /// The p99 latency of the sale's grants.
    pub grant_p99_ms: f64,
    /// The p99 latency of the sale's refusals.
    pub refusal_p99_ms: f64,
    /// The p99 latency of the confirms of earlier orders.
    pub confirm_p99_ms: f64,
}

impl OpeningSummary {
    /// Summarizes a run. `None` for any other workload.
    pub fn of(workload: &Workload, record: &Measurements) -> Option<Self> {
        if workload.name != WorkloadKind::Opening {
            return None;
        }

        let of_kind = |kind: RequestKind| record.kinds[kind as usize].as_deref();
        let p99_ms = |kind| {
            let p99_us = of_kind(kind).map(|kind| kind.latency.value_at_quantile(0.99));
            p99_us.map_or(f64::NAN, |us| us as f64 / 1000.0)
        };

        let all_units = of_kind(RequestKind::RushGrant)
            .filter(|grants| grants.latency.len() == u64::from(workload.quantity));

        Some(Self {
            sold_out_after_ms: all_units
                .map_or(f64::NAN, |grants| grants.last.as_secs_f64() * 1000.0),
            grant_p99_ms: p99_ms(RequestKind::RushGrant),
            refusal_p99_ms: p99_ms(RequestKind::RushRefusal),
            confirm_p99_ms: p99_ms(RequestKind::Confirm),
        })
    }
}
