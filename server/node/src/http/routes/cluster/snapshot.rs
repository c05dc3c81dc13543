//! `POST /v1/cluster/snapshot`: a backup of the whole cluster, streamed while it is created.
//!
//! Invariant: all refusals happen before the first byte. A later error aborts the response. An
//! aborted backup has no end marker and is invalid.

use hyper::header::HeaderValue;
use qiang_api::Problem;
use qiang_api::reply::response::{ApiResult, Media, Reply};
use qiang_api::reply::streamed::stream;
use qiang_api::request::json::check_no_body;
use qiang_api::request::query::Query;
use qiang_raft::backup::TakeError;

use crate::serving::ServerContext;

/// Takes a backup and streams it.
pub(super) async fn take(context: &ServerContext, query: Option<&str>, body: &[u8]) -> ApiResult {
    Query::parse(query)?.finish()?;
    check_no_body(body)?;

    // Taking a backup changes nothing, so the client may safely disconnect at any time.
    let backup = context.service.node().begin_backup().await.map_err(|error| problem_of(&error))?;

    let history = HeaderValue::from_str(backup.history()).ok();
    let body = stream(move |out| backup.write(out));
    let mut reply = Reply::streamed(200, Media::Bytes, body);
    reply.history = history;
    Ok(reply)
}

fn problem_of(error: &TakeError) -> Problem {
    let message = error.to_string();
    match error {
        TakeError::Busy | TakeError::NotHeld { .. } => {
            Problem::new(409, "snapshot_refused", "Snapshot not available", message)
        }
        TakeError::NotFounded
        | TakeError::NoLeader(_)
        | TakeError::Behind(_)
        | TakeError::NoMemory => Problem::new(503, "unavailable", "Service unavailable", message),
        TakeError::Read { .. } => {
            tracing::error!(%error, "cannot start a backup");
            Problem::internal(message)
        }
    }
}
