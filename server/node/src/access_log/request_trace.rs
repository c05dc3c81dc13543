//! The request data that is kept to echo the request's ids and to write the access log.
//!
//! Invariant: if the access log is off and a request has no ids, the fast path creates no
//! `RequestTrace`. Such a request causes no allocation and no write to shared memory here.

use qiang_engine::OrderId;

use super::AccessLog;
use super::request_ids::RequestIds;
use crate::auth::{ClientIdentity, Intent};

#[derive(Debug, Default)]
pub(crate) struct RequestTrace {
    pub(crate) ids: RequestIds,
    /// The HTTP method, or `None` for a Redis command.
    pub(crate) method: Option<&'static str>,
    pub(crate) identity: ClientIdentity,
    pub(crate) intent: Intent,
    /// Whether the route is a long poll.
    pub(crate) may_wait: bool,
    pub(crate) order_id: Option<OrderId>,
}

impl RequestTrace {
    /// Returns `None` if nothing needs to be kept.
    #[inline]
    pub(crate) fn start(
        log: Option<&AccessLog>,
        ids: RequestIds,
        method: Option<&'static str>,
        identity: &ClientIdentity,
        order_id: impl FnOnce() -> Option<OrderId>,
    ) -> Option<Box<Self>> {
        if log.is_none() {
            return (!ids.is_empty())
                .then(|| Box::new(RequestTrace { ids, ..RequestTrace::default() }));
        }

        Some(Box::new(RequestTrace {
            ids,
            method,
            identity: identity.clone(),
            intent: Intent::Sale,
            may_wait: false,
            order_id: order_id(),
        }))
    }
}
