//! The steps of a grab that all protocols share: admission control and the JSON response.

use bytes::Bytes;
use qiang_engine::Refusal;
use qiang_engine::command::Granted;

use super::reply::order_view::write_granted;
use super::reply::response::{Media, Reply};
use super::{Problem, ServerContext};
use crate::service::GrabPermit;

/// What metrics count it as.
pub(crate) fn result_label(granted: &Granted) -> &'static str {
    if granted.replayed {
        "replayed"
    } else {
        "granted"
    }
}

/// Lets so many grabs in that came together.
///
/// # Errors
/// 429 where there are too many.
pub(crate) fn admit(context: &ServerContext, grabs: usize) -> Result<GrabPermit<'_>, Problem> {
    let detail =
        "as many grabs are in flight on this node as its configuration allows; nothing was done";
    context
        .admission
        .try_acquire(grabs as u64, context.service.grabs_max())
        .ok_or_else(|| {
            let refusals = context.service.refusal_counter();
            refusals.count(&Refusal::Overloaded, grabs);
            Problem::overloaded(detail)
        })
}

/// The answer to a grab, which is counted with it. Its body is appended to `body`, so that whoever
/// answers many needs one buffer for all.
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

/// Whose orders come from an ip only admins are told.
pub(crate) fn redact(problem: Problem, to_admin: bool) -> Problem {
    if to_admin {
        problem
    } else {
        problem.without_orders_of_ip()
    }
}
