//! HTTP on the fast path. It serves only `POST /v1/grabs`, and leaves unusual requests to hyper.
//!
//! Invariant: clients get the same responses as from hyper. Only the latency differs.

use std::time::Duration;

use hyper::Method;
use hyper::header::HeaderValue;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;
use qiang_engine::command::Granted;

use super::http_request;
use super::protocol::{Parsed, ReplyFormat};
use crate::api::grabs::reply_to_grab;
use crate::api::request::grab_body::parse_grab;
use crate::api::{Problem, Route, ServerContext};

/// Header values shared by all responses of one event-loop iteration.
#[derive(Debug, Default)]
pub(super) struct HeaderCache {
    /// The value of `Date`.
    date: String,
    second: i64,
    /// The leader's address, if another node is the leader.
    leader: Option<HeaderValue>,
    /// Scratch buffer that holds a body until its length is known.
    body: Vec<u8>,
}

impl HeaderCache {
    pub(super) fn refresh(&mut self, context: &ServerContext) {
        self.leader = context.leader_elsewhere();
        let now = Timestamp::now();
        if now.as_second() != self.second {
            self.second = now.as_second();
            let date = DateTimePrinter::new().timestamp_to_rfc9110_string(&now);
            self.date = date.expect("a clock's year has four digits");
        }
    }
}

/// Parses the first request in `input`, which must not be empty.
pub(super) fn parse(context: &ServerContext, input: &[u8]) -> Parsed {
    // While the node drains, hyper serves the request and tells the client to reconnect elsewhere.
    if context.service.draining() {
        return Parsed::Other;
    }
    let request = match http_request::parse(input) {
        http_request::HttpParse::Grab(request) => request,
        http_request::HttpParse::Incomplete => return Parsed::Incomplete,
        http_request::HttpParse::Other => return Parsed::Other,
    };
    let caller = &request.caller;
    let admitted = context.authorize(Route::Grabs, &Method::POST, caller);
    let to_admin = context.auth.is_admin(caller);
    Parsed::Grab {
        length: request.length,
        grab: admitted.and_then(|()| parse_grab(request.body)),
        format: ReplyFormat::Http { to_admin },
    }
}

/// Appends the response to a grab to `out` and counts it in the metrics. With `closes`, the
/// response has `Connection: close`.
pub(super) fn write_response(
    context: &ServerContext,
    outcome: Result<Granted, Problem>,
    to_admin: bool,
    closes: bool,
    took: Duration,
    headers: &mut HeaderCache,
    out: &mut Vec<u8>,
) {
    headers.body.clear();
    let mut reply = reply_to_grab(context, outcome, || to_admin, &mut headers.body);
    reply.leader.clone_from(&headers.leader);
    reply.close |= closes;
    let route = Route::Grabs.name();
    context
        .metrics
        .on_request(route, reply.status, reply.code, took);
    reply.write(&headers.date, &headers.body, out);
}
