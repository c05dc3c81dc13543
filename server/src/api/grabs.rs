//! The steps of a grab that all protocols share: admission control, and what a refusal may reveal.

use qiang_engine::Refusal;

use super::{Problem, ServerContext};
use crate::service::GrabPermit;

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

/// Hides order ids from callers that are not admins. A refusal for the per-IP limit lists the
/// orders from that IP address, which may belong to other buyers.
pub(crate) fn redact(problem: Problem, to_admin: bool) -> Problem {
    if to_admin {
        problem
    } else {
        problem.without_orders_of_ip()
    }
}
