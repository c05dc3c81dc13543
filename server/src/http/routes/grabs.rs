//! `POST /v1/grabs` and `POST /v1/grabs/batch`.
//!
//! Invariant: every grab passes admission control before it is executed, and is counted once in the
//! metrics, by outcome.

use qiang_engine::Refusal;
use qiang_engine::command::{Grab, Granted};

use crate::api::grabs::{admit, redact, reply_to_grab, result_label};
use crate::api::reply::order_view::write_granted;
use crate::api::reply::response::{ApiResult, Media, Reply};
use crate::api::request::ApiRequest;
use crate::api::request::grab_body::{parse_batch, parse_grab};
use crate::api::request::query::Query;
use crate::api::{Problem, ServerContext};
use crate::auth::Caller;

/// Estimated size of one grab's result, used as the initial buffer capacity.
const RESULT_BYTES: usize = 256;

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

/// Handles a batch of up to 8,192 independent grabs.
pub(crate) async fn grab_batch(context: &ServerContext, request: ApiRequest<'_>) -> ApiResult {
    Query::parse(request.query)?.finish()?;
    let batch = parse_batch(request.body)?;
    let to_admin = context.auth.is_admin(&Caller::of(request.headers));
    let count = batch.len();
    let _permit = admit(context, batch.grabs.len()).inspect_err(|problem| {
        (0..count).for_each(|_| context.metrics.on_grab(problem.code()));
    })?;
    let mut invalid = batch.invalid.into_iter().peekable();
    let mut results = context.service.grab_batch(batch.grabs).await;
    let mut out = Vec::with_capacity(16 + RESULT_BYTES * count);
    out.extend_from_slice(b"{\"results\":[");
    for position in 0..count {
        if position > 0 {
            out.push(b',');
        }
        let result = match invalid.next_if(|(at, _)| *at == position) {
            Some((_, problem)) => Err(problem),
            None => result_of(results.next()).map_err(|problem| redact(problem, to_admin)),
        };
        context.metrics.on_grab(write_result(result, &mut out));
    }
    out.extend_from_slice(b"]}");
    Ok(Reply::new(200, Media::Json, out))
}

fn result_of(result: Option<Result<Granted, Refusal>>) -> Result<Granted, Problem> {
    result
        .unwrap_or(Err(Refusal::OutcomeUnknown))
        .map_err(Problem::from)
}

/// Appends one result of a batch, and returns its metric label.
fn write_result(result: Result<Granted, Problem>, out: &mut Vec<u8>) -> &'static str {
    match result {
        Ok(granted) => {
            out.extend_from_slice(b"{\"status\":200,");
            write_granted(&granted, out);
            result_label(&granted)
        }
        Err(problem) => {
            problem.write(out);
            problem.code()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use qiang_engine::order::{GrantedItem, Prices};
    use qiang_engine::{OrderId, PromotionId, UnixMs};
    use serde_json::Value;

    #[test]
    fn each_batch_result_has_its_own_status() {
        let item = GrantedItem {
            promotion_id: PromotionId::new("A").unwrap(),
            quantity: 1,
            remaining: 9,
        };
        let granted = Granted {
            order_id: OrderId::new("o-1").unwrap(),
            replayed: true,
            pay_by: UnixMs(0),
            items: vec![item].into(),
            prices: Prices::new(),
        };
        let mut out = Vec::new();
        assert_eq!(write_result(Ok(granted), &mut out), "replayed");
        let read: Value = serde_json::from_slice(&out).unwrap();
        assert_eq!(
            (&read["status"], &read["order_id"], &read["replayed"]),
            (&200.into(), &"o-1".into(), &true.into())
        );
        out.clear();
        assert_eq!(write_result(result_of(None), &mut out), "outcome_unknown");
        let read: Value = serde_json::from_slice(&out).unwrap();
        assert_eq!(
            (&read["status"], &read["code"]),
            (&504.into(), &"outcome_unknown".into())
        );
    }
}
