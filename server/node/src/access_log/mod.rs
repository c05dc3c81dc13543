//! The access log: one JSON line for each selected request, of either protocol.
//!
//! Invariant: a line never contains a token, a pin or an IP address. Paths, queries and error
//! details can contain these, so a line has only the route's name and the error code.
//!
//! Redis commands that read no data, such as `PING` and `AUTH`, have no line. In a transaction, a
//! command gets its line when `EXEC` executes it. A request may have no line if its client
//! disconnects before the response is ready.

pub(crate) mod request_ids;
pub(crate) mod request_trace;
mod writer;

use std::io;

use qiang_api::reply::time::Time;
use qiang_api::request::sale_request::{Operation, SaleRequest};
use qiang_api::{Problem, Route};
use qiang_engine::{OrderId, UnixMs};
use serde::Serialize;

use self::request_trace::RequestTrace;
use self::writer::AccessLogWriter;
use crate::metrics::Latency;
use crate::settings::node_config::LogSection;

/// An open access log.
#[derive(Clone)]
pub(crate) struct AccessLog {
    writer: AccessLogWriter,
    /// One in this many ordinary requests is logged. 0 means none.
    sample: u32,
    slow_ms: u64,
    batch_orders_max: usize,
}

/// The orders that a line names.
#[derive(Debug, Default, Serialize)]
pub(crate) struct LoggedOrders {
    #[serde(skip_serializing_if = "Option::is_none")]
    order_id: Option<OrderId>,
    /// The orders of a batch's valid elements.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    order_ids: Vec<OrderId>,
    /// Whether the line is about one element of a batch.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    in_batch: bool,
}

impl LoggedOrders {
    /// For a request whose trace has its order.
    pub(crate) fn traced(request: &RequestTrace, _: &AccessLog) -> Self {
        Self::one(request.order_id.clone())
    }

    /// For a request that is about at most one order.
    pub(crate) fn one(order_id: Option<OrderId>) -> Self {
        LoggedOrders { order_id, ..LoggedOrders::default() }
    }
}

/// The status and the code of a response.
pub(crate) type ResponseCode = (u16, &'static str);

#[derive(Serialize)]
struct AccessLine<'a> {
    at: Time,
    protocol: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    method: Option<&'a str>,
    route: &'static str,
    status: u16,
    code: &'a str,
    duration_ms: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    token_name: Option<&'a str>,
    #[serde(flatten)]
    orders: LoggedOrders,
    #[serde(skip_serializing_if = "Option::is_none")]
    request_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    trace_id: Option<&'a str>,
}

impl AccessLog {
    /// Opens the access log, or returns `None` if it is off.
    ///
    /// # Errors
    /// The file cannot be opened, or the writer thread cannot start.
    pub(crate) fn open(section: &LogSection) -> io::Result<Option<Self>> {
        if section.access.as_os_str().is_empty() {
            return Ok(None);
        }

        Ok(Some(AccessLog {
            writer: AccessLogWriter::start(&section.access)?,
            sample: section.access_sample,
            slow_ms: section.access_slow_ms,
            batch_orders_max: section.access_batch_orders_max,
        }))
    }

    /// Logs a request if it is slow, has failed or is sampled. `orders` is called only for a
    /// logged request.
    pub(crate) fn record(
        &self,
        request: &RequestTrace,
        route: &'static str,
        response: ResponseCode,
        took: Latency,
        orders: impl FnOnce() -> LoggedOrders,
    ) {
        // A long poll is never slow, because its client asked it to wait.
        let is_slow = took.us / 1000 >= self.slow_ms && !request.may_wait;
        let is_sampled = || self.sample != 0 && rand::random_ratio(1, self.sample);
        if has_failed(response) || is_slow || is_sampled() {
            self.write(request, route, response, took, orders());
        }
    }

    /// Logs an element of a batch if it has failed, under the route of the same single request.
    pub(crate) fn record_element(
        &self,
        batch: &RequestTrace,
        operation: Operation,
        order_id: Option<&OrderId>,
        problem: &Problem,
        took: Latency,
    ) {
        let response = (problem.status(), problem.code());
        if !has_failed(response) {
            return;
        }

        let route = match operation {
            Operation::Grab => Route::Grabs,
            Operation::Confirm => Route::OrderConfirm(""),
            Operation::Cancel => Route::OrderCancel(""),
            Operation::Settle => Route::OrderSettle(""),
            Operation::Change | Operation::Other => Route::Batch,
        };

        let mut orders = LoggedOrders::one(order_id.cloned());
        orders.in_batch = true;
        self.write(batch, route.name(), response, took, orders);
    }

    fn write(
        &self,
        request: &RequestTrace,
        route: &'static str,
        (status, code): ResponseCode,
        took: Latency,
        orders: LoggedOrders,
    ) {
        let now = jiff::Timestamp::now().as_millisecond();
        let line = AccessLine {
            at: Time(UnixMs(u64::try_from(now).unwrap_or(0))),
            protocol: request.method.map_or("redis", |_| "http"),
            method: request.method,
            route,
            status,
            code,
            duration_ms: took.us as f64 / 1000.0,
            token_name: request.identity.name(),
            orders,
            request_id: request.ids.request_id.as_deref(),
            trace_id: request.ids.trace_id.as_deref(),
        };

        let line = serde_json::to_vec(&line).expect("all keys are strings");
        self.writer.push(line);
    }

    /// The orders that the line of a batch names. `parse` is called only if it names any.
    pub(crate) fn batch_orders(
        &self,
        parse: impl FnOnce() -> Result<Vec<SaleRequest>, Problem>,
    ) -> LoggedOrders {
        let mut orders = LoggedOrders::default();
        if self.batch_orders_max > 0 {
            let requests = parse().unwrap_or_default();
            orders.order_ids.extend(
                requests.iter().filter_map(SaleRequest::order_id).take(self.batch_orders_max),
            );
        }
        orders
    }

    /// Reopens the file, so that it can be rotated.
    pub(crate) fn reopen(&self) {
        self.writer.reopen();
    }

    /// Blocks until the queued lines are written, or for a short time if the file is stalled.
    pub(crate) fn flush(&self) {
        self.writer.flush();
    }
}

/// Refusals by the rules of a sale, such as `sold_out`, are not failures. At peak load, most
/// responses are such refusals.
fn has_failed((status, code): ResponseCode) -> bool {
    status >= 400 && status != 409 && code != "rate_limited"
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// How many of `count` such requests a log with this sample rate writes.
    fn logged(sample: u32, count: usize, request: (Route<'_>, u16, &'static str, u64)) -> usize {
        let file = tempfile::NamedTempFile::new().unwrap();
        let section = LogSection {
            access: file.path().to_owned(),
            access_sample: sample,
            ..LogSection::default()
        };
        let log = AccessLog::open(&section).unwrap().unwrap();
        let (route, status, code, ms) = request;
        let trace = RequestTrace { may_wait: route.may_wait(), ..RequestTrace::default() };
        let took = Duration::from_millis(ms).into();
        for _ in 0..count {
            log.record(&trace, route.name(), (status, code), took, LoggedOrders::default);
        }
        log.flush();
        std::fs::read_to_string(&file).unwrap().lines().count()
    }

    #[test]
    fn slow_and_failed_requests_are_logged_whatever_the_sample_rate() {
        for (request, expected) in [
            ((Route::Grabs, 200, "granted", 999), 0),
            ((Route::Grabs, 200, "granted", 1000), 1),
            ((Route::Flows, 200, "ok", 30_000), 0),
            ((Route::Grabs, 409, "sold_out", 1), 0),
            ((Route::Grabs, 429, "rate_limited", 1), 0),
            ((Route::Grabs, 429, "overloaded", 1), 1),
            ((Route::Grabs, 401, "unauthorised", 1), 1),
            ((Route::Flows, 503, "unavailable", 1), 1),
        ] {
            assert_eq!(logged(0, 1, request), expected, "{request:?}");
        }
    }

    #[test]
    fn other_requests_are_sampled() {
        let request = (Route::Grabs, 200, "granted", 1);
        assert_eq!(logged(1, 100, request), 100);
        // The mean is 400, and the bounds are ten standard deviations away.
        let sampled = logged(10, 4000, request);
        assert!((210..590).contains(&sampled), "{sampled}");
    }
}
