//! The access log: one JSON line for each selected request, of either protocol.
//!
//! Invariant: a line never contains a token, a pin or an IP address. Paths, queries and error
//! details can contain these, so a line has only the route's name and the error code.

mod writer;

use std::io;
use std::time::Duration;

use qiang_api::reply::time::Time;
use qiang_engine::{OrderId, UnixMs};
use serde::Serialize;

use self::writer::AccessLogWriter;
use super::request_ids::RequestIds;
use crate::settings::node_config::LogSection;

/// An open access log.
#[derive(Clone)]
pub(crate) struct AccessLog {
    writer: AccessLogWriter,
    /// One in this many ordinary requests is logged. 0 means none.
    sample: u32,
    slow: Duration,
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
}

impl LoggedOrders {
    /// For a request that is about at most one order.
    pub(crate) fn one(order_id: Option<OrderId>) -> Self {
        let order_ids = Vec::new();
        LoggedOrders {
            order_id,
            order_ids,
        }
    }
}

/// A completed request.
#[derive(Debug)]
pub(crate) struct AccessEntry<'a> {
    /// The HTTP method, or `None` for a Redis command.
    pub(crate) method: Option<&'a str>,
    /// The route's name in the metrics.
    pub(crate) route: &'static str,
    /// Whether the route is a long poll.
    pub(crate) may_wait: bool,
    pub(crate) status: u16,
    pub(crate) code: &'a str,
    pub(crate) took: Duration,
    pub(crate) token_name: Option<&'a str>,
    pub(crate) ids: &'a RequestIds,
}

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
            slow: Duration::from_millis(section.access_slow_ms),
            batch_orders_max: section.access_batch_orders_max,
        }))
    }

    /// Logs a request if it is slow, has failed or is sampled. `orders` is called only for a
    /// logged request.
    pub(crate) fn record(&self, entry: &AccessEntry<'_>, orders: impl FnOnce() -> LoggedOrders) {
        let is_sampled = || self.sample != 0 && rand::random_ratio(1, self.sample);
        if !(entry.has_failed() || entry.is_slower_than(self.slow) || is_sampled()) {
            return;
        }
        let now = jiff::Timestamp::now().as_millisecond();
        let line = AccessLine {
            at: Time(UnixMs(u64::try_from(now).unwrap_or(0))),
            protocol: entry.method.map_or("redis", |_| "http"),
            method: entry.method,
            route: entry.route,
            status: entry.status,
            code: entry.code,
            duration_ms: entry.took.as_micros() as f64 / 1000.0,
            token_name: entry.token_name,
            orders: orders(),
            request_id: entry.ids.request_id.as_deref(),
            trace_id: entry.ids.trace_id.as_deref(),
        };
        let line = serde_json::to_vec(&line).expect("all keys are strings");
        self.writer.push(line);
    }

    /// The orders that the line of a batch names. `parse` is called only if it names any.
    pub(crate) fn batch_orders<I: Iterator<Item = OrderId>>(
        &self,
        parse: impl FnOnce() -> I,
    ) -> LoggedOrders {
        let mut orders = LoggedOrders::default();
        if self.batch_orders_max > 0 {
            orders.order_ids.extend(parse().take(self.batch_orders_max));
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

impl AccessEntry<'_> {
    /// Refusals by the rules of a sale, such as `sold_out`, are not failures. At peak load, most
    /// responses are such refusals.
    fn has_failed(&self) -> bool {
        self.status >= 400 && self.status != 409 && self.code != "rate_limited"
    }

    /// A long poll is never slow, because its client asked it to wait.
    fn is_slower_than(&self, limit: Duration) -> bool {
        self.took >= limit && !self.may_wait
    }
}

#[cfg(test)]
mod tests {
    use qiang_api::Route;

    use super::*;

    /// How many of `count` such requests a log with this sample rate writes.
    fn logged(sample: u32, count: usize, request: (Route<'_>, u16, &str, u64)) -> usize {
        let file = tempfile::NamedTempFile::new().unwrap();
        let section = LogSection {
            access: file.path().to_owned(),
            access_sample: sample,
            ..LogSection::default()
        };
        let log = AccessLog::open(&section).unwrap().unwrap();
        let (route, status, code, ms) = request;
        let entry = AccessEntry {
            method: None,
            route: route.name(),
            may_wait: route.may_wait(),
            status,
            code,
            took: Duration::from_millis(ms),
            token_name: None,
            ids: &RequestIds::default(),
        };
        (0..count).for_each(|_| log.record(&entry, LoggedOrders::default));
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
