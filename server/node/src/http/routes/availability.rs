//! Serves an [availability request](crate::serving::availability) that the fast path left to
//! hyper.

use hyper::header::{HeaderValue, IF_NONE_MATCH};
use qiang_api::Route;
use qiang_api::reply::response::ApiResult;

use crate::serving::availability::{AvailabilityRequest, ServerTime};
use crate::serving::{ApiRequest, ServerContext};

pub(crate) async fn get(
    context: &ServerContext,
    route: Route<'_>,
    request: ApiRequest<'_>,
) -> ApiResult {
    let lists: Vec<&[u8]> =
        request.headers.get_all(IF_NONE_MATCH).iter().map(HeaderValue::as_bytes).collect();
    let known_tags = lists.join(&b',');

    let parsed = AvailabilityRequest::parse(
        context,
        request.identity,
        route,
        request.query,
        &known_tags,
        ServerTime::at(context.service.now()),
    )?;
    parsed.reply().await
}
