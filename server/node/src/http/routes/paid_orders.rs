//! `POST /v1/paid-orders`: books the orders that a shop has sold, and that the cluster has lost.

use std::iter::zip;

use qiang_api::Problem;
use qiang_api::reply::paid_orders::{BookingJson, BookingOutcome, BookingsJson};
use qiang_api::reply::response::{ApiResult, Reply};
use qiang_api::request::paid_orders_body::parse_paid_orders;
use qiang_api::request::query::Query;
use qiang_engine::protocol;
use qiang_raft::TakeOver;

use crate::serving::{ApiRequest, ServerContext};

pub(crate) async fn book(context: &ServerContext, request: ApiRequest<'_>) -> ApiResult {
    let service = &context.service;
    Query::parse(request.query)?.finish()?;
    let paid = parse_paid_orders(request.body, service.config().document.order_retention_ms)?;
    context.require_protocol(protocol::RECOVERY)?;

    // The engine would ignore the holds, and cannot say why.
    match service.node().take_over() {
        TakeOver::Unknown => return Err(Problem::unavailable()),
        TakeOver::NotAwaited if !paid.expire.is_empty() => {
            let what = "is allowed only while the cluster waits for its take-over";
            return Err(Problem::invalid("expire", what));
        }
        _ => {}
    }

    let order_ids: Vec<_> = paid.orders.iter().map(|order| order.order_id.clone()).collect();
    let results = service.book_paid_orders(paid, request.identity.name()).await?;
    let results = zip(order_ids, results)
        .map(|(order_id, result)| BookingJson { order_id, outcome: BookingOutcome::of(result) })
        .collect();
    Ok(Reply::json(200, &BookingsJson { results }))
}
