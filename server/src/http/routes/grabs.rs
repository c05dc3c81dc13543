//! `POST /v1/grabs`.
//!
//! Invariant: every grab passes admission control before it is executed, and is counted once in the
//! metrics, by outcome.

use qiang_engine::command::{Grab, Granted};

use crate::api::grabs::{admit, reply_to_grab};
use crate::api::reply::response::{ApiResult, Reply};
use crate::api::request::ApiRequest;
use crate::api::request::grab_body::parse_grab;
use crate::api::request::query::Query;
use crate::api::{Problem, ServerContext};
use crate::auth::Caller;

/// Estimated size of one grab's result, used as the initial buffer capacity.
pub(super) const RESULT_BYTES: usize = 256;

/// Handles a single grab.
pub(crate) async fn grab(context: &ServerContext, request: ApiRequest<'_>) -> ApiResult {
    let read = || {
        Query::parse(request.query)?.finish()?;
        parse_grab(request.body)
    };
    let outcome = match read() {
        Ok(grab) => grab_one(context, grab).await,
        Err(problem) => Err(problem),
    };
    let to_admin = || context.auth.is_admin(&Caller::of(request.headers));
    let mut body = Vec::with_capacity(RESULT_BYTES);
    let reply = reply_to_grab(context, outcome, to_admin, &mut body);
    let body = body.into();
    Ok(Reply { body, ..reply })
}

/// Applies admission control and executes a single grab.
async fn grab_one(context: &ServerContext, grab: Grab) -> Result<Granted, Problem> {
    let _permit = admit(context, 1)?;
    Ok(context.service.grab(grab).await?)
}
