//! `POST /v1/pins/{pin}/erase`: erases a buyer.
//!
//! Invariant: no response repeats the pin, because gateways may log responses.

use qiang_api::reply::order_view::ErasureJson;
use qiang_api::reply::response::{ApiResult, Reply};
use qiang_api::request::json::check_no_body;
use qiang_api::request::query::{Query, path_id};
use qiang_engine::Pin;

use crate::serving::{ApiRequest, ServerContext};

/// Erases the account in the path segment `pin`.
pub(crate) async fn erase(
    context: &ServerContext,
    pin: &str,
    request: ApiRequest<'_>,
) -> ApiResult {
    let pin: Pin = path_id("pin", pin)?;
    Query::parse(request.query)?.finish()?;
    check_no_body(request.body)?;

    let by = request.identity.name();
    let erasure = context.service.erase_pin(&pin, by).await?;
    let body = ErasureJson { erased_orders: erasure.orders, done: erasure.is_done };
    Ok(Reply::json(200, &body))
}
