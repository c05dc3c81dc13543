//! The steps of a grab that all protocols share: admission control and the JSON response.

use bytes::Bytes;
use qiang_engine::Refusal;
use qiang_engine::command::Granted;

use super::reply::order_view::write_granted;
use super::reply::response::{Media, Reply};
use super::{Problem, ServerContext};
use crate::service::GrabPermit;

/// The metric label of a successful grab.
pub(crate) fn result_label(granted: &Granted) -> &'static str {
    if granted.replayed {
        "replayed"
    } else {
        "granted"
    }
}

/// Applies admission control to `grabs` grabs that arrived together.
///
/// # Errors
/// 429 if too many grabs are in flight.
pub(crate) fn admit(context: &ServerContext, grabs: usize) -> Result<GrabPermit<'_>, Problem> {
    let detail = "this node has reached its limit of grabs in flight; nothing was done";
    context
        .admission
        .try_acquire(grabs as u64, context.service.grabs_max())
        .ok_or_else(|| {
            let refusals = context.service.refusal_counter();
            refusals.count(&Refusal::Overloaded, grabs);
            Problem::overloaded(detail)
        })
}

/// Builds the response to a grab and counts it in the metrics. The body is appended to `body`, so
/// one buffer can serve many responses.
pub(crate) fn reply_to_grab(
    context: &ServerContext,
    outcome: Result<Granted, Problem>,
    to_admin: impl FnOnce() -> bool,
    body: &mut Vec<u8>,
) -> Reply {
    let reply = match outcome {
        Ok(granted) => {
            body.push(b'{');
            write_granted(&granted, body);
            Reply {
                code: result_label(&granted),
                ..Reply::new(200, Media::Json, Bytes::new())
            }
        }
        Err(problem) => {
            let problem = redact(problem, to_admin());
            problem.write(body);
            problem.head()
        }
    };
    context.metrics.on_grab(reply.code);
    reply
}

/// Hides order ids from callers that are not admins. A refusal for the per-IP limit lists the
/// orders from that IP address, which may belong to other buyers.
pub(crate) fn redact(problem: Problem, to_admin: bool) -> Problem {
    if to_admin {
        problem
    } else {
        problem.without_orders_of_ip()
    }
}
