//! The request data that the fast path keeps, to echo the request's ids and to write the access
//! log.
//!
//! Invariant: if the access log is off and a request has no ids, no `RequestTrace` is created. Such
//! a request therefore causes no allocation and no write to shared memory here.

use std::time::Duration;

use qiang_engine::OrderId;

use super::ServerContext;
use super::access_log::{AccessEntry, LoggedOrders};
use super::request_ids::RequestIds;
use crate::auth::ClientIdentity;

#[derive(Debug, Default)]
pub(crate) struct RequestTrace {
    pub(crate) ids: RequestIds,
    /// The HTTP method, or `None` for a Redis command.
    method: Option<&'static str>,
    identity: ClientIdentity,
    order_id: Option<OrderId>,
}

impl RequestTrace {
    /// Returns `None` if nothing needs to be kept.
    #[inline]
    pub(crate) fn start(
        context: &ServerContext,
        ids: RequestIds,
        method: Option<&'static str>,
        identity: &ClientIdentity,
        order_id: impl FnOnce() -> Option<OrderId>,
    ) -> Option<Box<Self>> {
        if context.access_log.is_none() {
            return (!ids.is_empty()).then(|| {
                Box::new(RequestTrace {
                    ids,
                    ..RequestTrace::default()
                })
            });
        }
        Some(Box::new(RequestTrace {
            ids,
            method,
            identity: identity.clone(),
            order_id: order_id(),
        }))
    }

    /// Passes the finished request to the access log, if that is on.
    pub(crate) fn log(
        &self,
        context: &ServerContext,
        route: &'static str,
        status: u16,
        code: &str,
        took: Duration,
    ) {
        let Some(log) = &context.access_log else {
            return;
        };
        let entry = AccessEntry {
            method: self.method,
            route,
            may_wait: false,
            status,
            code,
            took,
            token_name: self.identity.name(),
            ids: &self.ids,
        };
        log.record(&entry, || LoggedOrders::one(self.order_id.clone()));
    }
}
