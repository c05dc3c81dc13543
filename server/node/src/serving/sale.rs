//! Sale requests: grab, confirm, cancel, settle, order lookup and promotion read. They are nearly
//! all the traffic of a sale, so the fast path serves them.
//!
//! Invariant: hyper and the fast path parse them with [`parse`] and respond with [`reply`].

use bytes::Bytes;
use hyper::Method;
use qiang_api::reply::json_writer::write_json;
use qiang_api::reply::order_view::{GrantedJson, OrderJson, WaitingJson};
use qiang_api::reply::promotion_view::PromotionJson;
use qiang_api::reply::response::{ApiResult, Media, Reply};
use qiang_api::reply::settlement_view::SettlementJson;
use qiang_api::request::RECOVERY_HEADER;
use qiang_api::request::grab_body::parse_grab;
use qiang_api::request::order_body::{parse_cancel, parse_confirm, parse_order_target};
use qiang_api::request::query::{Query, path_id};
use qiang_api::request::sale_request::{Operation, SaleRequest};
use qiang_api::request::settle_body::parse_settle;
use qiang_api::{Problem, Route};
use qiang_engine::availability::Conditions;
use qiang_engine::command::{Code, Rejection};
use qiang_engine::order::{Order, OrderState};
use qiang_engine::{Answer, Command, OrderId};

use super::{ApiRequest, ServerContext};
use crate::sale::{SaleList, success_label};

/// Maximum request size on the fast path. It is enough for a grab of 32 items with the longest ids,
/// or for a batch of about 100 grabs. Larger requests go to hyper, so that they delay no others.
pub(crate) const REQUEST_BYTES_MAX: usize = 16 << 10;

/// Estimated size of one result, used as the initial buffer capacity.
pub(crate) fn result_bytes(operation: Operation) -> usize {
    match operation {
        Operation::Grab => 256,
        // The other results contain the whole order.
        _ => 704,
    }
}

/// Whether an HTTP request is a sale request.
pub(crate) fn is_sale_request(route: Route<'_>, method: &Method, query: Option<&str>) -> bool {
    let reads = matches!(*method, Method::GET | Method::HEAD);
    match route {
        Route::Grabs | Route::OrderConfirm(_) | Route::OrderCancel(_) | Route::OrderSettle(_) => {
            method == Method::POST
        }
        Route::Order(_) => reads,
        // A read with a query string is a stale read. Its response has a different format, so it is
        // not a sale request.
        Route::Promotion(_) => reads && query.is_none_or(Query::is_empty),
        _ => false,
    }
}

/// Whether the fast path serves such requests: sale requests, mixed batches and reads of
/// availability.
pub(crate) fn is_for_fast_path(route: Route<'_>, method: &Method, query: Option<&str>) -> bool {
    match route {
        Route::Batch => method == Method::POST && query.is_none(),
        Route::Availability | Route::AvailabilityList => method == Method::GET,
        _ => is_sale_request(route, method, query),
    }
}

/// Whether a header makes a request unsuitable for the fast path, because it changes how the body
/// is framed or how the connection continues, or because it is rare.
pub(crate) fn needs_hyper(name: &str, value: &[u8]) -> bool {
    let is = |known: &str| name.eq_ignore_ascii_case(known);
    is("transfer-encoding")
        || is("expect")
        || is("upgrade")
        || is(RECOVERY_HEADER)
        || is("connection") && !value.eq_ignore_ascii_case(b"keep-alive")
}

/// The order that a route names in its path.
pub(crate) fn order_in_path(route: Route<'_>) -> Option<OrderId> {
    match route {
        Route::Order(id)
        | Route::OrderConfirm(id)
        | Route::OrderCancel(id)
        | Route::OrderSettle(id) => path_id("order_id", id).ok(),
        _ => None,
    }
}

/// Parses a [sale request](is_sale_request).
///
/// # Errors
/// 400 for an invalid field or parameter, which the error names.
pub(crate) fn parse(
    context: &ServerContext,
    route: Route<'_>,
    query: Option<&str>,
    body: &[u8],
) -> Result<Command, Problem> {
    Ok(match route {
        Route::Grabs => {
            Query::parse(query)?.finish()?;
            let grab = Command::Grab(parse_grab(body, &context.service)?);
            #[cfg(test)]
            super::panics::fail_point("parse", grab.order_id());
            grab
        }

        Route::OrderConfirm(id) => {
            let (order_id, promotion_hint) = parse_order_target(id, query)?;
            parse_confirm(order_id, promotion_hint, body)?
        }
        Route::OrderCancel(id) => {
            let (order_id, promotion_id) = parse_order_target(id, query)?;
            parse_cancel(order_id, promotion_id, body)?.into_command()
        }
        Route::OrderSettle(id) => {
            Query::parse(query)?.finish()?;
            parse_settle(path_id("order_id", id)?, body)?
        }

        Route::Order(id) => {
            let (order_id, promotion_hint) = parse_order_target(id, query)?;
            Command::GetOrder { order_id, promotion_hint }
        }
        Route::Promotion(id) => {
            Command::GetPromotion { promotion_id: path_id("promotion_id", id)? }
        }
        _ => unreachable!("the caller checked that this is a sale request"),
    })
}

/// Serves a single request that hyper has received.
pub(crate) async fn serve(
    context: &ServerContext,
    route: Route<'_>,
    request: ApiRequest<'_>,
    command: Result<Command, Problem>,
) -> ApiResult {
    let operation = Operation::of(route, request.method);
    let list = [SaleRequest { operation, command }].into();

    let mut head = None;
    let mut body = Vec::with_capacity(result_bytes(operation));
    let encode = |result| head = Some(reply(context, result, &mut body));
    context.sale.serve(request.trace, request.started_at, SaleList::Single, list, encode).await?;

    let head = head.expect("a request has a result");
    Ok(Reply { body: body.into(), ..head })
}

/// Builds the HTTP response to a sale request. The body is appended to `body`, so that one buffer
/// can serve many responses.
#[inline]
pub(crate) fn reply(
    context: &ServerContext,
    outcome: Result<Answer, Problem>,
    body: &mut Vec<u8>,
) -> Reply {
    let conditions = || context.service.conditions();
    match outcome.and_then(|answer| write_answer(&answer, conditions, body)) {
        Ok(code) => Reply { code, ..Reply::new(success_status(code), Media::Json, Bytes::new()) },
        Err(problem) => {
            problem.write(body);
            problem.head()
        }
    }
}

/// Appends an answer as a JSON object, and returns its metric label.
///
/// # Errors
/// The answer has no JSON view. Nothing was appended.
pub(crate) fn write_answer(
    answer: &Answer,
    conditions: impl FnOnce() -> Conditions,
    out: &mut Vec<u8>,
) -> Result<&'static str, Problem> {
    match answer {
        Answer::Granted(granted) => {
            #[cfg(test)]
            super::panics::fail_point("reply", Some(&granted.order_id));
            write_json(&GrantedJson::from(granted), out);
        }
        Answer::Waiting(waiting) => write_json(&WaitingJson::from(waiting), out),
        Answer::Order(order) => write_json(&order_json(order)?, out),
        Answer::Settled(settlement) => write_json(&SettlementJson::from(&**settlement), out),
        Answer::Promotion { view, .. } => write_json(&PromotionJson::live(view, conditions()), out),
        _ => return Err(Problem::outcome_unknown()),
    }
    Ok(success_label(answer))
}

/// The HTTP status of a successful request with this metric label.
#[inline]
pub(crate) fn success_status(label: &str) -> u16 {
    if label == "waiting" { 202 } else { 200 }
}

/// The JSON view of an order.
///
/// # Errors
/// 404 for an order that an old log left in the tentative state.
fn order_json(order: &Order) -> Result<OrderJson<'_>, Problem> {
    if order.state == OrderState::Tentative {
        return Err(Rejection::new(Code::OrderNotFound, None).into());
    }
    Ok(OrderJson::from(order))
}
