//! Serves one request from hyper: authorization, the body, the handler, metrics and the access log.
//!
//! Invariant: when a reload revokes a token, the pending reads and streamed responses of that token
//! end at once. A write that has reached its handler is never interrupted. So a write that gets 401
//! has had no effect.

use std::pin::pin;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use hyper::body::{Bytes, Incoming};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response};
use qiang_api::reply::response::{ApiResult, Reply};
use qiang_api::reply::streamed::{ReplyBody, abort_on};
use qiang_api::request::RECOVERY_HEADER;
use qiang_api::request::batch_body::parse_requests;
use qiang_api::request::grab_body::parse_grab;
use qiang_api::request::sale_request::Operation;
use qiang_api::{Problem, Route};
use tracing::Instrument;

use super::router::{check_method, dispatch};
use crate::access_log::request_ids::RequestIds;
use crate::access_log::request_trace::RequestTrace;
use crate::access_log::{AccessLog, LoggedOrders};
use crate::auth::{Caller, Intent, TokenCache, host};
use crate::sale::Failure;
use crate::serving::availability;
use crate::serving::body::{discard, read_body};
use crate::serving::connection::idle::OpenConnection;
use crate::serving::panics::catch_async;
use crate::serving::sale::{is_sale_request, order_in_path};
use crate::serving::{ApiRequest, ServerContext};

/// Produces the response to a request. `tracker` and `token_cache` belong to its connection.
pub(super) async fn respond(
    context: &ServerContext,
    request: Request<Incoming>,
    tracker: &OpenConnection,
    token_cache: &Mutex<TokenCache>,
) -> Response<ReplyBody> {
    let started = Instant::now();
    let (head, body) = request.into_parts();
    let route = Route::of(head.uri.path());
    let caller = Caller::of(&head.headers);

    let identify = || {
        let mut cache = token_cache.lock().unwrap_or_else(PoisonError::into_inner);
        context.auth.identify(caller.token(), &mut cache).clone()
    };
    let authorize = |identity: &_| context.authorize(identity, route, &head.method, &caller);

    let mut identity = identify();
    let body = match check_head(route, &head).and_then(|()| authorize(&identity)) {
        // These requests need no body. Never buffer one, because some of these routes are open to
        // clients without a token.
        Ok(()) if only_reads(&head.method) => {
            discard(body);
            Ok(Bytes::new())
        }
        Ok(()) => {
            let body = read_body(body, context.settings.body_timeout).await;
            // The token may have been revoked while the body arrived.
            identity = identify();
            authorize(&identity).and(body)
        }
        Err(problem) => {
            discard(body);
            Err(problem)
        }
    };

    let mut trace = RequestTrace {
        ids: RequestIds::of(&head.headers),
        method: Some(method_name(&head.method)),
        identity,
        intent: intent_of(&head),
        may_wait: route.may_wait(),
        order_id: None,
    };

    let outcome = match &body {
        Ok(body) => {
            let request = ApiRequest {
                method: &head.method,
                path: head.uri.path(),
                query: head.uri.query(),
                headers: &head.headers,
                body,
                tracker,
                identity: &trace.identity,
                trace: &trace,
                started_at: started,
            };
            let dispatched = pin!(dispatch_until_revoked(context, route, request));
            catch_async(dispatched).instrument(trace.ids.span()).await.flatten()
        }
        Err(problem) => {
            finish_rejected_sale(context, route, &head, problem, started);
            Err(problem.clone())
        }
    };

    let mut reply = outcome.unwrap_or_else(Problem::into_reply);
    complete_headers(context, route, &caller, &mut trace, &mut reply);

    let response = (reply.status, reply.code);
    let took = started.elapsed().into();
    context.record_request(Some(&trace), route.name(), response, took, |_, log| {
        orders(context, route, body.as_deref().unwrap_or_default(), log)
    });
    reply.into_response()
}

/// Counts a request that was rejected before its handler ran, if it is a sale request.
fn finish_rejected_sale(
    context: &ServerContext,
    route: Route<'_>,
    head: &Parts,
    problem: &Problem,
    started: Instant,
) {
    if is_sale_request(route, &head.method, head.uri.query()) {
        let operation = Operation::of(route, &head.method);
        let failure = Err(Failure::Problem(problem.clone()));
        let completion = context.sale.completion(started, false);
        drop(context.sale.finish(operation, failure, &completion, None));
    }
}

/// Adds the headers that do not come from the handler. Also logs an internal error, because that
/// may generate the request id that the response echoes.
fn complete_headers(
    context: &ServerContext,
    route: Route<'_>,
    caller: &Caller<'_>,
    trace: &mut RequestTrace,
    reply: &mut Reply,
) {
    if route.is_availability() {
        // These responses may reach the public, so they do not name the leader's address.
        availability::add_shared_headers(&context.auth, &trace.identity, caller, reply);
    } else {
        reply.leader = context.leader_elsewhere();
    }

    let has_failed = reply.status == 500;
    if has_failed {
        trace.ids.log_internal_error(route.name());
    }

    // Do not echo ids on a public route, because a shared cache would pass them to other clients. A
    // 500 response is never cached, so it does include them.
    if has_failed || !context.is_made_public(route) {
        trace.ids.echo(reply);
    }
}

/// Checks the `Host` header, the route and the method.
fn check_head(route: Route<'_>, head: &Parts) -> Result<(), Problem> {
    // Simple health checkers and scrapers send no `Host`.
    let is_probe = matches!(route, Route::Livez | Route::Readyz | Route::Metrics);
    host::check(head.version, &head.headers, is_probe)
        .map_err(|why| Problem::invalid("Host", why))?;
    check_method(route, &head.method, head.uri.path())
}

fn intent_of(head: &Parts) -> Intent {
    match head.headers.get(RECOVERY_HEADER) {
        Some(value) if value.as_bytes().eq_ignore_ascii_case(b"true") => Intent::Recovery,
        _ => Intent::Sale,
    }
}

fn only_reads(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}

/// Calls the handler. If the token loses its permission meanwhile, a read request or a streamed
/// response is aborted.
async fn dispatch_until_revoked(
    context: &ServerContext,
    route: Route<'_>,
    request: ApiRequest<'_>,
) -> ApiResult {
    let revocation = || context.revocation(request.identity, route, request.method);
    let revoked = async {
        if only_reads(request.method)
            && let Some(revoked) = revocation()
        {
            revoked.await
        } else {
            std::future::pending().await
        }
    };

    // `select!` would copy this large future.
    let dispatched = pin!(dispatch(context, route, request));
    let mut reply = tokio::select! {
        // A revocation wins over a result that is ready at the same time.
        biased;
        denied = revoked => return Err(denied.into()),
        outcome = dispatched => outcome?,
    };

    reply.streamed = reply.streamed.map(|body| match revocation() {
        Some(revoked) => abort_on(revoked, body),
        None => body,
    });
    Ok(reply)
}

/// The method for the access log. A client can send any word as the method, so unusual methods are
/// logged as `OTHER`.
fn method_name(method: &Method) -> &'static str {
    let known = ["GET", "POST", "HEAD", "OPTIONS", "PUT", "PATCH", "DELETE"];
    known.into_iter().find(|name| method == name).unwrap_or("OTHER")
}

/// The orders that a request is about, for the access log.
fn orders(context: &ServerContext, route: Route<'_>, body: &[u8], log: &AccessLog) -> LoggedOrders {
    let service = &context.service;
    match route {
        Route::Grabs => LoggedOrders::one(parse_grab(body, service).ok().map(|grab| grab.order_id)),
        Route::Batch => log.batch_orders(|| parse_requests(body, service)),
        _ => LoggedOrders::one(order_in_path(route)),
    }
}
