//! `POST /v1/grabs` and `POST /v1/grabs/batch`.
//!
//! Invariant: every grab that is let in passes the gate first and is counted
//! once in metrics by its outcome.

use qiang_engine::Refusal;
use qiang_engine::command::{Grab, Granted};

use crate::api::grabs::{as_told, enter, reply_to_grab, word};
use crate::api::reply::order_view::write_granted;
use crate::api::reply::response::{Media, Outcome, Reply};
use crate::api::request::Asked;
use crate::api::request::grab_body::{parse_batch, parse_grab};
use crate::api::request::query::Query;
use crate::api::{Http, Problem};
use crate::auth::Caller;

/// Bytes of the answer to one grab, roughly: what the buffer starts with.
const RESULT_BYTES: usize = 256;

/// One grab.
pub(crate) async fn grab(http: &Http, asked: Asked<'_>) -> Outcome {
    let read = || {
        Query::parse(asked.query)?.finish()?;
        parse_grab(asked.body)
    };
    let outcome = match read() {
        Ok(grab) => grant_one(http, grab).await,
        Err(problem) => Err(problem),
    };
    let to_admin = || http.door.is_admin(&Caller::of(asked.headers));
    let mut body = Vec::with_capacity(RESULT_BYTES);
    let reply = reply_to_grab(http, outcome, to_admin, &mut body);
    let body = body.into();
    Ok(Reply { body, ..reply })
}

/// Asks for a grab that came alone, if there is room for it.
async fn grant_one(http: &Http, grab: Grab) -> Result<Granted, Problem> {
    let _permit = enter(http, 1)?;
    Ok(http.service.grab(grab).await?)
}

/// Up to 8,192 independent grabs.
pub(crate) async fn grab_batch(http: &Http, asked: Asked<'_>) -> Outcome {
    Query::parse(asked.query)?.finish()?;
    let batch = parse_batch(asked.body)?;
    let to_admin = http.door.is_admin(&Caller::of(asked.headers));
    let count = batch.len();
    let _permit = enter(http, batch.grabs.len()).inspect_err(|problem| {
        (0..count).for_each(|_| http.metrics.on_grab(problem.code()));
    })?;
    let mut wrong = batch.wrong.into_iter().peekable();
    let mut results = http.service.grab_batch(batch.grabs).await;
    let mut out = Vec::with_capacity(16 + RESULT_BYTES * count);
    out.extend_from_slice(b"{\"results\":[");
    for position in 0..count {
        if position > 0 {
            out.push(b',');
        }
        let result = match wrong.next_if(|(at, _)| *at == position) {
            Some((_, problem)) => Err(problem),
            None => result_of(results.next()).map_err(|problem| as_told(problem, to_admin)),
        };
        http.metrics.on_grab(write_result(result, &mut out));
    }
    out.extend_from_slice(b"]}");
    Ok(Reply::new(200, Media::Json, out))
}

fn result_of(result: Option<Result<Granted, Refusal>>) -> Result<Granted, Problem> {
    result
        .unwrap_or(Err(Refusal::OutcomeUnknown))
        .map_err(Problem::from)
}

/// Appends one result of a batch; returns what metrics count it as.
fn write_result(result: Result<Granted, Problem>, out: &mut Vec<u8>) -> &'static str {
    match result {
        Ok(granted) => {
            out.extend_from_slice(b"{\"status\":200,");
            write_granted(&granted, out);
            word(&granted)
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
    fn results_of_a_batch_say_their_status_themselves() {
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
