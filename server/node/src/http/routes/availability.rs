//! `GET /v1/availability`: a promotion as a product page shows it, cacheable by a CDN.
//!
//! Invariant: the `ETag` depends only on the promotion's fields, so it is the same on every node
//! and changes only when a field changes. Errors are never cacheable.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use hyper::HeaderMap;
use hyper::header::IF_NONE_MATCH;
use qiang_api::reply::promotion_view::AvailabilityJson;
use qiang_api::reply::response::{ApiResult, Media, Reply};
use qiang_api::reply::time::{Time, write_time};
use qiang_api::request::query::Query;
use qiang_api::{Problem, Route};
use qiang_engine::command::Code;
use qiang_engine::{PromotionId, Rejection};
use ring::digest::{SHA256, digest};
use serde::Serialize;

use crate::auth::{Auth, Caller};
use crate::frontend::{ApiRequest, ServerContext};

/// The header that repeats `server_time`. After a 304, a cache keeps its old body but updates its
/// headers, so only this header has the current time.
const SERVER_TIME: &str = "qiang-server-time";

/// The response headers that a page of another origin may read.
const EXPOSED_HEADERS: &str = "age, etag, qiang-server-time, retry-after";

/// How many bytes of the hash an `ETag` contains: enough to rule out accidental collisions.
const TAG_BYTES: usize = 12;

#[derive(Debug, Serialize)]
struct TimedAvailability<'a> {
    #[serde(flatten)]
    availability: AvailabilityJson<'a>,
    server_time: Time,
}

/// Reads a promotion's availability, or responds with 304 if the client already has it.
pub(crate) async fn get(context: &ServerContext, request: ApiRequest<'_>) -> ApiResult {
    let mut query = Query::parse(request.query)?;
    let id: Option<PromotionId> = query.take_id("promotion_id")?;
    query.finish()?;
    let id = id.ok_or_else(|| Problem::invalid("promotion_id", "this parameter is required"))?;
    let read = context.service.recent_availability(&id).await?;
    let (view, availability, now) =
        read.ok_or_else(|| Rejection::new(Code::PromotionNotFound, Some(id)))?;
    let availability = AvailabilityJson::new(&view, availability, now);
    let tag = entity_tag(&availability);
    let mut reply = if client_has(request.headers, &tag) {
        Reply::new(304, Media::Json, Bytes::new())
    } else {
        let body = TimedAvailability {
            availability,
            server_time: Time(now),
        };
        Reply::json(200, &body)
    };
    // The tag is weak, because bodies with the same tag differ in `server_time`.
    reply.add_header("etag", &format!("W/{tag}"));
    reply.add_header(SERVER_TIME, &String::from_utf8_lossy(&write_time(now)));
    // A shared cache also serves clients without a token, so allow it only if the route is public.
    reply.headers = if context.auth.availability_public {
        &[("cache-control", "public, max-age=1")]
    } else {
        &[("cache-control", "private, max-age=1")]
    };
    Ok(reply)
}

/// Responds to a CORS preflight request. The response permits nothing unless
/// [`add_shared_headers`] also allows the origin.
pub(crate) fn preflight() -> Reply {
    Reply {
        allow: Some(Route::Availability.allow()),
        headers: &[
            ("access-control-allow-methods", "GET, HEAD"),
            (
                "access-control-allow-headers",
                "authorization, if-none-match",
            ),
            ("access-control-max-age", "600"),
        ],
        ..Reply::new(204, Media::Text, Bytes::new())
    }
}

/// Adds the CORS and cache headers. Error responses need them too, so that a page can read errors.
pub(crate) fn add_shared_headers(auth: &Auth, caller: &Caller<'_>, reply: &mut Reply) {
    let origins = &auth.availability_origins;
    if let Some(origin) = origins.allow(caller.origin) {
        reply.add_header("access-control-allow-origin", origin);
        reply.add_header("access-control-expose-headers", EXPOSED_HEADERS);
    }
    // Send `Vary` even if the origin is not allowed. Otherwise a cache could serve this response,
    // which has no CORS headers, to an allowed origin.
    if origins.varies() {
        reply.add_header("vary", "origin");
    }
    if reply.status >= 400 {
        reply.add_header("cache-control", "no-store");
    }
}

/// The quoted hash of the fields.
fn entity_tag(availability: &AvailabilityJson<'_>) -> String {
    let fields = serde_json::to_vec(availability).expect("all keys are strings");
    let hash = digest(&SHA256, &fields);
    let text = URL_SAFE_NO_PAD.encode(&hash.as_ref()[..TAG_BYTES]);
    format!("\"{text}\"")
}

/// Whether `If-None-Match` matches `tag`, by the weak comparison of RFC 9110, section 13.1.2.
fn client_has(headers: &HeaderMap, tag: &str) -> bool {
    let values = headers.get_all(IF_NONE_MATCH).iter();
    let lists = values.filter_map(|value| value.to_str().ok());
    let mut given = lists.flat_map(|list| list.split(',')).map(str::trim);
    given.any(|given| given == "*" || given.strip_prefix("W/").unwrap_or(given) == tag)
}
