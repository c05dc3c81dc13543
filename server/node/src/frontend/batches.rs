//! `POST /v1/grabs/batch` and `POST /v1/batch`. hyper and the fast path both call [`mixed`].
//!
//! Invariant: every grab passes admission control before it is executed, and is counted once in the
//! metrics, by outcome. Confirms and cancels are not counted as grabs.

use qiang_api::Problem;
use qiang_api::reply::response::{ApiResult, Media, Reply};
use qiang_api::request::batch_body::{ParsedBatch, parse_requests};
use qiang_api::request::grab_body::parse_batch;
use qiang_api::request::query::Query;
use qiang_api::request::sale_request::BatchRequest;
use qiang_engine::{Answer, Command, Refusal, UnixMs};

use super::access_log::{AccessLog, LoggedOrders};
use super::authorization::authorize_element;
use super::grabs::redact;
use super::sale::{RESULT_BYTES, success_status, write_answer};
use super::{ApiRequest, ServerContext};
use crate::auth::{ClientIdentity, Permission};

/// The start of a successful result in a batch response. The remaining fields are the same as in
/// the response to a single request.
const SUCCESS_START: &[u8] = b"{\"status\":200";

/// Handles a batch of up to 8,192 independent grabs.
pub(crate) async fn grabs(context: &ServerContext, request: ApiRequest<'_>) -> ApiResult {
    Query::parse(request.query)?.finish()?;
    let mut batch = parse_batch(request.body, &context.service)?;
    if !context.has_fair_sales() {
        batch = batch.checked(|grab| context.check_protocol(&Command::Grab(grab.clone())));
    }
    let count = batch.count();
    let admitted = context.service.admit(batch.valid.len());
    let _permit = admitted.map_err(Problem::from).inspect_err(|problem| {
        (0..count).for_each(|_| context.metrics.on_grab(problem.code()));
    })?;
    let results = context.service.execute_grabs(batch.valid).await;
    let results = merge(count, batch.invalid, results.map(|result| Ok(result?)));
    Ok(reply(context, request.identity, results, |_| true))
}

/// Handles a batch of up to 8,192 grabs, confirms and cancels.
pub(crate) async fn mixed(
    context: &ServerContext,
    identity: &ClientIdentity,
    body: &[u8],
) -> ApiResult {
    let mut elements = parse_requests(body, &context.service)?;
    let is_grab: Vec<bool> = elements.iter().map(|element| element.is_grab).collect();
    let has_fair_sales = context.has_fair_sales();
    let check = |valid: &BatchRequest| {
        authorize_element(identity, valid)?;
        let withdraws = matches!(valid, BatchRequest::Cancel(cancel) if cancel.missing.is_some());
        if withdraws || !has_fair_sales {
            context.check_protocol(&valid.to_command())?;
        }
        Ok::<(), Problem>(())
    };
    for element in &mut elements {
        if let Ok(valid) = &element.request
            && let Err(refused) = check(valid)
        {
            element.request = Err(refused);
        }
    }
    let batch = ParsedBatch::of(elements.into_iter().map(|element| element.request));
    let by = identity.name();
    let results = context.service.execute_batch(&batch.valid, by).await;
    let results = merge(batch.count(), batch.invalid, results.into_iter());
    Ok(reply(context, identity, results, |at| is_grab[at]))
}

/// The orders of a mixed batch's valid elements, for the access log.
pub(crate) fn mixed_orders(context: &ServerContext, body: &[u8], log: &AccessLog) -> LoggedOrders {
    log.batch_orders(|| {
        let elements = parse_requests(body, &context.service).into_iter().flatten();
        elements.filter_map(|element| Some(element.request.ok()?.order_id().clone()))
    })
}

/// Merges the errors of the invalid elements and the results of the executed elements. Returns all
/// `count` results in request order.
fn merge(
    count: usize,
    invalid: Vec<(usize, Problem)>,
    mut executed: impl Iterator<Item = Result<Answer, Problem>>,
) -> impl ExactSizeIterator<Item = Result<Answer, Problem>> {
    let mut invalid = invalid.into_iter().peekable();
    (0..count).map(move |position| {
        if let Some((_, problem)) = invalid.next_if(|(at, _)| *at == position) {
            return Err(problem);
        }
        let missing = || Err(Refusal::OutcomeUnknown.into());
        executed.next().unwrap_or_else(missing)
    })
}

/// Builds the response to a batch, and counts the results of its grabs in the metrics.
fn reply(
    context: &ServerContext,
    identity: &ClientIdentity,
    results: impl ExactSizeIterator<Item = Result<Answer, Problem>>,
    is_grab: impl Fn(usize) -> bool,
) -> Reply {
    let to_admin = identity.may(Permission::Administer);
    let now = context.service.now();
    let mut out = Vec::with_capacity(16 + RESULT_BYTES * results.len());
    out.extend_from_slice(b"{\"results\":[");
    for (position, result) in results.enumerate() {
        if position > 0 {
            out.push(b',');
        }
        let result = result.map_err(|problem| redact(problem, to_admin));
        let label = write_result(result, now, &mut out);
        if is_grab(position) {
            context.metrics.on_grab(label);
        }
    }
    out.extend_from_slice(b"]}");
    Reply::new(200, Media::Json, out)
}

/// Appends one result of a batch, and returns its metric label.
fn write_result(result: Result<Answer, Problem>, now: UnixMs, out: &mut Vec<u8>) -> &'static str {
    let start = out.len();
    out.extend_from_slice(SUCCESS_START);
    match result.and_then(|answer| write_answer(&answer, || now, out)) {
        Ok(label) => {
            // Replace the answer's opening brace, so that its fields continue this object.
            let end = start + SUCCESS_START.len();
            out[end] = b',';
            if success_status(label) == 202 {
                out[end - 3..end].copy_from_slice(b"202");
            }
            label
        }
        Err(problem) => {
            out.truncate(start);
            problem.write(out);
            problem.code()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use qiang_engine::command::Granted;
    use qiang_engine::order::{GrantedItem, Prices};
    use qiang_engine::{OrderId, PromotionId};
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
        assert_eq!(
            write_result(Ok(Answer::Granted(granted)), UnixMs(0), &mut out),
            "replayed"
        );
        let read: Value = serde_json::from_slice(&out).unwrap();
        assert_eq!(
            (&read["status"], &read["order_id"], &read["replayed"]),
            (&200.into(), &"o-1".into(), &true.into())
        );
        out.clear();
        let missing = merge(1, Vec::new(), std::iter::empty()).next().unwrap();
        assert_eq!(
            write_result(missing, UnixMs(0), &mut out),
            "outcome_unknown"
        );
        let read: Value = serde_json::from_slice(&out).unwrap();
        assert_eq!(
            (&read["status"], &read["code"]),
            (&504.into(), &"outcome_unknown".into())
        );
    }
}
