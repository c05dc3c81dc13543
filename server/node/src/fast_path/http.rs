//! HTTP on the fast path. It serves sale requests, small batches and availability reads, and leaves
//! unusual requests to hyper.
//!
//! Invariant: clients get the same responses as from hyper. Only the latency differs.

use std::time::Instant;

use hyper::Method;
use hyper::header::HeaderValue;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;
use qiang_api::Route;
use qiang_api::reply::response::{ComputedHeaders, Reply};
use qiang_api::request::sale_request::Operation;
use qiang_engine::Answer;

use super::http_request::{self, HttpParse, HttpRequest};
use super::parsed::{Parsed, ResponseFormat};
use crate::access_log::LoggedOrders;
use crate::access_log::request_ids::RequestIds;
use crate::access_log::request_trace::RequestTrace;
use crate::auth::host::HostCache;
use crate::auth::{Caller, ClientIdentity, Intent, Permission, TokenCache};
use crate::metrics::Latency;
use crate::sale::{Completion, Failure};
use crate::serving::availability::{AvailabilityRequest, ServerTime, add_shared_headers};
use crate::serving::panics::catch;
use crate::serving::{ServerContext, sale};

/// Header values shared by all responses of one event-loop iteration.
#[derive(Debug, Default)]
pub(super) struct HeaderCache {
    /// The value of `Date`.
    date: String,
    second: i64,
    /// The cluster's time. Reading and formatting it for each response would be costly.
    pub(super) agreed_time: ServerTime,
    /// The leader's address, if another node is the leader.
    leader: Option<HeaderValue>,
    /// Scratch buffer that holds a body until its length is known.
    pub(super) body: Vec<u8>,
    /// An empty list, whose memory each availability read reuses.
    spare_headers: ComputedHeaders,
}

impl HeaderCache {
    pub(super) fn refresh(&mut self, context: &ServerContext) {
        self.leader = context.leader_elsewhere();

        let agreed_time = context.service.now();
        if agreed_time != self.agreed_time.now {
            self.agreed_time = ServerTime::at(agreed_time);
        }

        let now = Timestamp::now();
        if now.as_second() != self.second {
            self.second = now.as_second();
            let date = DateTimePrinter::new().timestamp_to_rfc9110_string(&now);
            self.date = date.expect("a clock's year has four digits");
        }
    }

    /// Appends a response that has its own body to `out`.
    pub(super) fn write(&self, mut reply: Reply, out: &mut Vec<u8>) {
        reply.leader.clone_from(&self.leader);
        reply.write(&self.date, &reply.body, out);
    }
}

/// A connection's last token lookup and `Host` check. Its requests usually repeat these headers.
#[derive(Debug, Default)]
pub(super) struct CallerCache {
    token: TokenCache,
    host: HostCache,
}

impl CallerCache {
    /// The sender of a request.
    #[inline]
    pub(super) fn identify(
        &mut self,
        context: &ServerContext,
        caller: &Caller<'_>,
    ) -> &ClientIdentity {
        context.auth.identify(caller.token(), &mut self.token)
    }
}

/// Parses the first request in `input`, which must not be empty.
pub(super) fn parse<'a>(
    context: &ServerContext,
    cache: &mut CallerCache,
    input: &'a [u8],
) -> Parsed<'a> {
    // While the node drains, hyper serves the request and tells the client to reconnect elsewhere.
    if context.service.draining() {
        return Parsed::Other;
    }

    let request = match http_request::parse(input, &mut cache.host) {
        HttpParse::Sale(request) if request.route.is_availability() => {
            return Parsed::Availability(request);
        }
        HttpParse::Sale(request) if matches!(request.route, Route::Batch) => {
            return Parsed::Batch(request);
        }
        HttpParse::Sale(request) => request,
        HttpParse::Incomplete => return Parsed::Incomplete,
        HttpParse::Other => return Parsed::Other,
    };

    let route = request.route;
    let caller = &request.caller;
    let identity = cache.identify(context, caller);
    let authorized = context.authorize(identity, route, &request.method, caller);
    let parse = || sale::parse(context, route, request.query, request.body);
    let mut command = authorized.and_then(|()| catch(parse).flatten());

    let log = context.access_log.as_ref();
    let ids = RequestIds::new(request.request_id, request.traceparent);
    let method = if request.method == Method::GET { "GET" } else { "POST" };
    let trace = RequestTrace::start(log, ids, Some(method), identity, || match &command {
        Ok(command) => command.order_id().cloned(),
        Err(_) => sale::order_in_path(route),
    });

    context.sale.prepare(identity, Intent::Sale, &mut command);

    let operation = Operation::of(route, &request.method);
    let format = HttpFormat {
        route: route.name(),
        operation,
        // Admins get extra details only when a grab is refused.
        to_admin: operation == Operation::Grab && identity.may(Permission::Administer),
        trace,
    };
    Parsed::Sale { length: request.length, command, format: ResponseFormat::Http(format) }
}

/// Appends the response to an availability request to `out`, and counts it in the metrics. Returns
/// `None` if hyper must serve the request, because it is refused or the replica cannot answer it.
pub(super) fn write_availability(
    context: &ServerContext,
    cache: &mut CallerCache,
    request: &HttpRequest<'_>,
    started_at: Instant,
    headers: &mut HeaderCache,
    out: &mut Vec<u8>,
) -> Option<()> {
    let route = request.route;
    let caller = &request.caller;
    let identity = cache.identify(context, caller);
    context.authorize(identity, route, &Method::GET, caller).ok()?;

    let body = &mut headers.body;
    body.clear();
    let try_reply = || {
        let tags = request.if_none_match.unwrap_or_default();
        AvailabilityRequest::parse(
            context,
            identity,
            route,
            request.query,
            tags,
            headers.agreed_time,
        )
        .ok()?
        .try_reply(body, std::mem::take(&mut headers.spare_headers))
    };
    let mut reply = catch(try_reply).ok()??;
    add_shared_headers(&context.auth, identity, caller, &mut reply);

    // A shared cache would pass the ids to other clients.
    let ids = RequestIds::parse(request.request_id, request.traceparent);
    if !context.is_made_public(route) {
        ids.echo(&mut reply);
    }

    let start_trace =
        |log| RequestTrace::start(Some(log), ids.into_owned(), Some("GET"), identity, || None);
    let trace = context.access_log.as_ref().and_then(start_trace);
    let response = (reply.status, reply.code);
    let took = started_at.elapsed().into();
    let trace = trace.as_deref();
    context.record_request(trace, route.name(), response, took, LoggedOrders::traced);

    reply.write(&headers.date, body, out);
    headers.spare_headers = reply.computed_headers;
    headers.spare_headers.clear();
    Some(())
}

/// How the result of an HTTP request is written and counted.
#[derive(Debug)]
pub(super) struct HttpFormat {
    /// The route's name in the metrics.
    route: &'static str,
    operation: Operation,
    to_admin: bool,
    trace: Option<Box<RequestTrace>>,
}

impl HttpFormat {
    /// Appends the response to `out` and counts it in the metrics. With `closes`, the response has
    /// `Connection: close`.
    pub(super) fn write(
        mut self,
        context: &ServerContext,
        outcome: Result<Answer, Failure>,
        closes: bool,
        took: Latency,
        headers: &mut HeaderCache,
        out: &mut Vec<u8>,
    ) {
        let completion = Completion { took, now: headers.agreed_time.now, to_admin: self.to_admin };
        let outcome = context.sale.finish(self.operation, outcome, &completion, None);

        let body = &mut headers.body;
        let mut reply_to = |outcome| {
            body.clear();
            sale::reply(context, outcome, body)
        };
        let mut reply = catch(|| reply_to(outcome)).unwrap_or_else(|bug| reply_to(Err(bug)));

        if reply.status == 500 {
            let trace = self.trace.get_or_insert_default();
            trace.ids.log_internal_error(self.route);
        }

        reply.leader.clone_from(&headers.leader);
        reply.close |= closes;

        let trace = self.trace.as_deref();
        let response = (reply.status, reply.code);
        context.record_request(trace, self.route, response, took, LoggedOrders::traced);

        if let Some(trace) = trace {
            trace.ids.echo(&mut reply);
        }
        reply.write(&headers.date, body, out);
    }
}
