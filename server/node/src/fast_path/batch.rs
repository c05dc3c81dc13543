//! `POST /v1/batch` on the fast path. The thread polls the same handler that hyper calls, so the
//! connection stays on its thread.
//!
//! Invariant: as with hyper, a batch is the only running request of its connection. So its order,
//! admission and deadline are the same on both paths.

use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use hyper::Method;
use qiang_api::reply::response::Reply;
use qiang_api::request::batch_body::parse_requests;
use qiang_api::{Problem, Route};

use super::http::CallerCache;
use super::http_request::HttpRequest;
use crate::access_log::request_ids::RequestIds;
use crate::access_log::request_trace::RequestTrace;
use crate::serving::panics::catch_async;
use crate::serving::{ServerContext, batches};

/// A batch that has no response yet.
pub(super) struct RunningBatch<'a>(Pin<Box<dyn Future<Output = Reply> + 'a>>);

impl<'a> RunningBatch<'a> {
    /// Authorizes a batch. It starts with the first [poll](RunningBatch::poll).
    pub(super) fn new(
        context: &'a ServerContext,
        cache: &mut CallerCache,
        request: &HttpRequest<'_>,
        started_at: Instant,
    ) -> Self {
        let caller = &request.caller;
        let identity = cache.identify(context, caller).clone();
        let authorized = context.authorize(&identity, Route::Batch, &Method::POST, caller);
        let body = authorized.map(|()| request.body.to_vec());

        let mut trace = RequestTrace {
            ids: RequestIds::new(request.request_id, request.traceparent),
            method: Some("POST"),
            identity,
            ..RequestTrace::default()
        };

        RunningBatch(Box::pin(async move {
            let outcome = match &body {
                Ok(body) => {
                    // A span with the request's ids would take a fifth of a refusal's instructions.
                    // A failure is logged with them below.
                    let served = pin!(batches::serve(context, &trace, started_at, body));
                    catch_async(served).await.flatten()
                }
                Err(problem) => Err(problem.clone()),
            };

            let mut reply = outcome.unwrap_or_else(Problem::into_reply);
            let route = Route::Batch.name();
            if reply.status == 500 {
                trace.ids.log_internal_error(route);
            }
            trace.ids.echo(&mut reply);

            let response = (reply.status, reply.code);
            let took = started_at.elapsed().into();
            context.record_request(Some(&trace), route, response, took, |_, log| {
                let body = body.as_deref().unwrap_or_default();
                log.batch_orders(|| parse_requests(body, &context.service))
            });
            reply
        }))
    }

    /// Returns the response if the batch has completed. Otherwise, `waker` is called when the batch
    /// can continue.
    pub(super) fn poll(&mut self, waker: &Waker) -> Option<Reply> {
        match self.0.as_mut().poll(&mut Context::from_waker(waker)) {
            Poll::Ready(reply) => Some(reply),
            Poll::Pending => None,
        }
    }
}
