//! Parses and encodes `POST /v1/batch`, for hyper and the fast path.

use std::time::Instant;

use qiang_api::Problem;
use qiang_api::reply::response::{ApiResult, Media, Reply};
use qiang_api::request::batch_body::parse_requests;
use qiang_engine::Answer;
use qiang_engine::availability::Conditions;

use super::ServerContext;
use super::sale::{result_bytes, success_status, write_answer};
use crate::access_log::request_trace::RequestTrace;
use crate::sale::SaleList;

/// The start of a successful result in a batch response. The remaining fields are the same as in
/// the response to a single request.
const SUCCESS_START: &[u8] = b"{\"status\":200";

/// Serves a batch.
pub(crate) async fn serve(
    context: &ServerContext,
    trace: &RequestTrace,
    started_at: Instant,
    body: &[u8],
) -> ApiResult {
    let requests = parse_requests(body, &context.service)?;

    let result_sizes = requests.iter().map(|request| result_bytes(request.operation));
    let mut out = Vec::with_capacity(16 + result_sizes.sum::<usize>());
    out.extend_from_slice(b"{\"results\":[");

    let encode = |result| {
        write_result(result, || context.service.conditions(), &mut out);
        out.push(b',');
    };
    context.sale.serve(trace, started_at, SaleList::Mixed, requests.into(), encode).await?;

    out.pop_if(|last| *last == b',');
    out.extend_from_slice(b"]}");
    Ok(Reply::new(200, Media::Json, out))
}

/// Appends one result of a batch.
fn write_result(
    result: Result<Answer, Problem>,
    conditions: impl FnOnce() -> Conditions,
    out: &mut Vec<u8>,
) {
    let start = out.len();
    out.extend_from_slice(SUCCESS_START);
    match result.and_then(|answer| write_answer(&answer, conditions, out)) {
        Ok(label) => {
            // Replace the answer's opening brace, so that its fields continue this object.
            let end = start + SUCCESS_START.len();
            out[end] = b',';
            if success_status(label) == 202 {
                out[end - 3..end].copy_from_slice(b"202");
            }
        }
        Err(problem) => {
            out.truncate(start);
            problem.write(out);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use qiang_engine::command::Granted;
    use qiang_engine::order::{GrantedItem, Prices};
    use qiang_engine::{OrderId, PromotionId, UnixMs};
    use serde_json::Value;

    #[test]
    fn each_batch_result_has_its_own_status() {
        let item =
            GrantedItem { promotion_id: PromotionId::new("A").unwrap(), quantity: 1, remaining: 9 };
        let granted = Granted {
            order_id: OrderId::new("o-1").unwrap(),
            replayed: true,
            pay_by: UnixMs(0),
            items: vec![item].into(),
            prices: Prices::new(),
            current: None,
        };
        let mut out = Vec::new();
        write_result(Ok(Answer::Granted(granted)), Conditions::default, &mut out);
        let read: Value = serde_json::from_slice(&out).unwrap();
        assert_eq!(
            (&read["status"], &read["order_id"], &read["replayed"]),
            (&200.into(), &"o-1".into(), &true.into())
        );
        out.clear();
        write_result(Err(Problem::outcome_unknown()), Conditions::default, &mut out);
        let read: Value = serde_json::from_slice(&out).unwrap();
        assert_eq!((&read["status"], &read["code"]), (&504.into(), &"outcome_unknown".into()));
    }
}
