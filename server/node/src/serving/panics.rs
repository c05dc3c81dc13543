//! Turns a panic in a request's handler into `500 internal`, so that the client gets a response and
//! other requests are not affected. The panic hook has already logged the cause, although
//! perhaps without the request's id, which a message shortly after it has.
//!
//! Unwinding is safe here, because handlers do not own the state of sales. A panic in a shard actor
//! is not caught, and stops the shards on this node.

use std::panic::{AssertUnwindSafe, catch_unwind};

use futures::FutureExt;
use qiang_api::Problem;

/// Calls a handler, or one stage of it.
///
/// # Errors
/// 500 if it panics.
#[inline]
pub(crate) fn catch<T>(handler: impl FnOnce() -> T) -> Result<T, Problem> {
    catch_unwind(AssertUnwindSafe(handler)).map_err(|_| problem())
}

/// Like [`catch`], for an async handler. Pass a large future as a pinned reference, because each
/// wrapper copies it.
///
/// # Errors
/// 500 if it panics.
pub(crate) fn catch_async<T>(
    handler: impl Future<Output = T>,
) -> impl Future<Output = Result<T, Problem>> {
    AssertUnwindSafe(handler).catch_unwind().map(|result| result.map_err(|_| problem()))
}

#[cold]
fn problem() -> Problem {
    let detail = "the request failed because of a bug, and may have been applied; the node's log has the cause";
    Problem::internal(detail.to_owned())
}

/// Lets a test provoke a panic at `stage`, with a request about the order `panic-in-STAGE`.
#[cfg(test)]
pub(crate) fn fail_point(stage: &str, order_id: Option<&qiang_engine::OrderId>) {
    let provoked = order_id.and_then(|id| id.as_str().strip_prefix("panic-in-"));
    assert!(provoked != Some(stage), "a test provoked this panic");
}
