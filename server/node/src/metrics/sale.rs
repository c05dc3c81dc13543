//! The results and the latency of sale requests by operation, however they arrived.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use qiang_api::request::sale_request::Operation;
use qiang_engine::PromotionId;
use qiang_engine::command::UnsoldReason;

use super::count::Count;
use super::labelled::{Label, Labelled};
use super::{Durations, Latency};

/// The labels of the counted operations, in the order of [`Operation`].
const OPERATIONS: [&str; 5] = ["grab", "confirm", "cancel", "settle", "change"];

/// The results that alerts watch. They are exported from the start, so that `rate()` does not miss
/// the first burst.
const FAILURES: [&str; 3] = ["overloaded", "unavailable", "outcome_unknown"];

/// All other results of a grab, which are exported from the start for the same reason.
const GRAB_RESULTS: &[&str] = &[
    "granted",
    "replayed",
    "waiting",
    "sold_out",
    "rate_limited",
    "promotion_not_found",
    "not_started",
    "ended",
    "stopped",
    "deleted",
    "channel_closed",
    "draw_pending",
    "waiting_list_full",
    "order_limit",
    "pin_limit",
    "ip_limit",
    "key_limit",
    "unpaid_limit",
    "sku_mismatch",
    "price_changed",
    "stale_revision",
    "order_mismatch",
    "order_returned",
    "order_confirmed",
    "order_waiting",
    "ambiguous_order",
    "memory_full",
    "disk_full",
    "invalid_request",
    "body_too_large",
    "request_timeout",
    "unauthorised",
    "forbidden",
    "foreign_page",
    "proxied_request",
    "internal",
];

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct GrabLabels {
    result: Label,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct UpdateLabels {
    operation: Label,
    result: Label,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct UnsoldLabels {
    reason: Label,
}

pub(crate) struct SaleMetrics {
    grabs: Labelled<GrabLabels, Count>,
    updates: Labelled<UpdateLabels, Count>,
    unsold: Labelled<UnsoldLabels, Count>,
    latency: Family<[(&'static str, &'static str); 1], Durations>,
    /// The members of `latency`, by operation.
    durations: [Durations; OPERATIONS.len()],
}

impl Default for SaleMetrics {
    fn default() -> Self {
        let latency = Family::<_, Durations>::default();
        SaleMetrics {
            grabs: Labelled::default(),
            updates: Labelled::default(),
            unsold: Labelled::default(),
            durations: OPERATIONS.map(|name| latency.get_or_create_owned(&[("operation", name)])),
            latency,
        }
    }
}

impl SaleMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        // The family creates these, so that results which never occur do not slow down a lookup.
        let grabs = self.grabs.family();
        for result in GRAB_RESULTS.iter().chain(&FAILURES) {
            grabs.get_or_create_owned(&GrabLabels { result: Label(result) });
        }
        for result in ["ok"].into_iter().chain(FAILURES) {
            self.with_count(Operation::Confirm, result, |_| {});
            self.with_count(Operation::Cancel, result, |_| {});
            self.with_count(Operation::Settle, result, |_| {});
        }
        for reason in UnsoldReason::ALL {
            self.with_unsold_count(reason, |_| {});
        }

        let help = "Grabs completed, by result; each grab of a batch counts";
        registry.register("grabs", help, grabs);
        let help = "Confirms, settles, cancels and changes of orders, by result; each one of a batch counts";
        registry.register("order_updates", help, self.updates.family());
        let help = "Settles that left a paid line unsold, by reason; a settle counts once for each of its reasons";
        registry.register("unsold_settles", help, self.unsold.family());
        let help = "Latency of grabs and order updates; each one of a batch counts";
        registry.register("sale_duration_seconds", help, self.latency.clone());
    }

    /// Records a completed request. Reads are never batched, so the metrics by route cover them.
    #[inline]
    pub(crate) fn on_result(&self, operation: Operation, result: &'static str, took: Latency) {
        if let Some(durations) = self.durations.get(operation as usize) {
            durations.observe(took);
            self.with_count(operation, result, Count::add_one);
        }
    }

    /// Records a settle with unsold lines. Several lines with the same reason count once.
    #[cold]
    pub(crate) fn on_unsold(&self, reasons: &[(PromotionId, UnsoldReason)]) {
        for reason in UnsoldReason::ALL {
            if reasons.iter().any(|(_, found)| *found == reason) {
                self.with_unsold_count(reason, Count::add_one);
            }
        }
    }

    fn with_unsold_count(&self, reason: UnsoldReason, act: impl FnOnce(&Count)) {
        let reason = Label(reason.as_str());
        self.unsold.with(&UnsoldLabels { reason }, act);
    }

    #[inline]
    fn with_count(&self, operation: Operation, result: &'static str, act: impl FnOnce(&Count)) {
        let result = Label(result);
        if operation == Operation::Grab {
            return self.grabs.with(&GrabLabels { result }, act);
        }

        let operation = Label(OPERATIONS[operation as usize]);
        self.updates.with(&UpdateLabels { operation, result }, act);
    }
}
