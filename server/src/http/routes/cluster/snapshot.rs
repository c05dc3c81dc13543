//! `POST /v1/cluster/snapshot`: a backup of the whole cluster, streamed while it is made.
//!
//! Invariant: what can be refused is refused before the first byte; what goes wrong afterwards
//! breaks the answer off, and a backup that broke off has no end and is no backup.

use qiang_raft::backup::TakeError;

use crate::api::reply::response::{ApiResult, Media, Reply};
use crate::api::reply::streamed::stream;
use crate::api::request::query::Query;
use crate::api::{Problem, ServerContext};
use crate::http::routes::orders::check_no_body;

/// Takes a backup and streams it.
pub(super) async fn take(context: &ServerContext, query: Option<&str>, body: &[u8]) -> ApiResult {
    Query::parse(query)?.finish()?;
    check_no_body(body)?;
    // A caller that leaves meanwhile leaves nothing half done: nothing is changed.
    let started = context.service.node().begin_backup().await;
    let backup = started.map_err(|error| problem_of(&error))?;
    Ok(Reply::streamed(
        200,
        Media::Bytes,
        stream(move |out| backup.write(out)),
    ))
}

fn problem_of(error: &TakeError) -> Problem {
    let message = error.to_string();
    match error {
        TakeError::Busy | TakeError::NotHeld { .. } => {
            Problem::new(409, "snapshot_refused", "No snapshot from here", message)
        }
        TakeError::NotFounded | TakeError::NoLeader(_) | TakeError::Behind(_) => {
            Problem::new(503, "unavailable", "Unavailable", message)
        }
        TakeError::Read { .. } => {
            tracing::error!(%error, "no backup could be begun");
            Problem::internal(message)
        }
    }
}
