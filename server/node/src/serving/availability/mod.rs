//! `GET /v1/availability` and `GET /v1/availability/list`: promotions as product pages show them,
//! cacheable by a CDN. The fast path serves a request if the replica can answer it at once, and
//! hyper serves all others.
//!
//! Invariants:
//! - The `ETag` depends only on the fields that the caller sees. So it is the same on every node,
//!   and reveals no hidden change.
//! - Only a response that shows no more than the public may see is allowed in a shared cache.

mod encoded;
mod page;

use bytes::Bytes;
use qiang_api::reply::availability_view::{AvailabilityView, Disclosure};
use qiang_api::reply::json_writer::write_json;
use qiang_api::reply::response::{ComputedHeaders, HeaderText, Media, Reply};
use qiang_api::reply::time::{TIME_BYTES, write_time};
use qiang_api::request::availability_query::AvailabilityQuery;
use qiang_api::{Problem, Route};
use qiang_engine::command::Code;
use qiang_engine::{PromotionId, Rejection, UnixMs};
use smallvec::SmallVec;

use self::encoded::{Encoded, Fingerprint};
use super::ServerContext;
use crate::auth::{Auth, Caller, ClientIdentity, Permission};
use crate::service::{AvailabilityList, SalesPage, Service, Storefront};

/// The header that repeats `server_time`. After a 304, a cache keeps its old body but updates its
/// headers, so only this header has the current time.
const SERVER_TIME: &str = "qiang-server-time";

/// The response headers that a page of another origin may read.
const EXPOSED_HEADERS: &str = "age, etag, qiang-server-time, retry-after";

const CACHE_CONTROL: &str = "cache-control";

/// For five minutes, a CDN may hide the errors of an outage behind its last response.
const CACHE_PUBLIC: &str = "public, max-age=1, stale-if-error=300";
const CACHE_PUBLIC_NOT_FOUND: &str = "public, max-age=1";
const CACHE_PRIVATE: &str = "private, max-age=1";

/// The cluster's time, with its text.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ServerTime {
    pub(crate) now: UnixMs,
    text: [u8; TIME_BYTES],
}

impl ServerTime {
    pub(crate) fn at(now: UnixMs) -> Self {
        ServerTime { now, text: write_time(now) }
    }
}

impl Default for ServerTime {
    fn default() -> Self {
        ServerTime::at(UnixMs::default())
    }
}

/// What a request asks for.
enum Target<'a> {
    One(PromotionId),
    List(AvailabilityQuery<'a>),
    All(&'a Service, AvailabilityQuery<'a>),
}

/// A valid request to either route.
pub(crate) struct AvailabilityRequest<'a> {
    storefront: Storefront<'a>,
    target: Target<'a>,
    /// Whether the caller gets the public view.
    is_public: bool,
    /// The value of `If-None-Match`, or nothing.
    known_tags: &'a [u8],
    time: ServerTime,
}

impl<'a> AvailabilityRequest<'a> {
    /// Parses a request. The caller has already authorized its route.
    ///
    /// # Errors
    /// 400, naming the parameter; 401 for a list with an unknown token; 401 or 403 for `all=true`
    /// without a token that may read promotions.
    pub(crate) fn parse(
        context: &'a ServerContext,
        identity: &ClientIdentity,
        route: Route<'_>,
        query: Option<&'a str>,
        known_tags: &'a [u8],
        time: ServerTime,
    ) -> Result<Self, Problem> {
        let (target, channel) = if route == Route::Availability {
            let (id, channel) = AvailabilityQuery::parse_one(query, &context.service)?;
            (Target::One(id), channel)
        } else if *identity == ClientIdentity::UnknownToken {
            // The public view may be empty. A shop whose token was revoked must not take that for
            // the end of its sales.
            return Err(Problem::unknown_token());
        } else {
            let query = AvailabilityQuery::parse_list(query, &context.service)?;
            let channel = query.channel;
            if !query.is_all {
                (Target::List(query), channel)
            } else if gets_public_view(&context.auth, identity) {
                return Err(Problem::no_token());
            } else {
                // On a public route, nothing has checked the token's roles yet.
                identity.check(Permission::ReadPromotions)?;
                (Target::All(&context.service, query), channel)
            }
        };

        let is_public = gets_public_view(&context.auth, identity);
        let disclosure = if is_public { context.auth.availability_public } else { None };
        let storefront = context
            .service
            .storefront_at(disclosure.unwrap_or(Disclosure::FULL), time.now)
            .on_channel(channel);
        Ok(AvailabilityRequest { storefront, target, is_public, known_tags, time })
    }

    /// Responds from the replica. It fills `body` and `headers`, which must be empty. Returns
    /// `None` if the request must wait for another node, or would hold up the grabs of its thread.
    pub(crate) fn try_reply(&self, body: &mut Vec<u8>, headers: ComputedHeaders) -> Option<Reply> {
        let tag = match &self.target {
            Target::One(id) => self.write_one(&self.storefront.try_one(id)?, body),
            Target::List(query) => self.write_list(query, &self.storefront.try_list(query)?, body),
            Target::All(..) => return None,
        };
        Some(self.head(tag, &self.time.text, body, headers))
    }

    /// Responds, after asking the leader if necessary.
    ///
    /// # Errors
    /// 404 for a single unknown promotion; 503 if neither the leader nor the replica can answer.
    pub(crate) async fn reply(&self) -> Result<Reply, Problem> {
        let mut body = Vec::new();
        let tag = match &self.target {
            Target::One(id) => {
                let not_found = || Rejection::new(Code::PromotionNotFound, Some(id.clone()));
                let view = self.storefront.one(id).await?.ok_or_else(not_found)?;
                self.write_one(&view, &mut body)
            }
            Target::List(query) => {
                self.write_list(query, &self.storefront.list(query).await?, &mut body)
            }
            Target::All(service, query) => {
                return Ok(self.reply_page(&service.sales_page(query).await?));
            }
        };

        let reply = self.head(tag, &self.time.text, &mut body, Vec::new());
        Ok(Reply { body: body.into(), ..reply })
    }

    /// Writes the body, and returns its entity tag.
    fn write_one(&self, view: &AvailabilityView, body: &mut Vec<u8>) -> HeaderText {
        let tag = Encoded::with(view, self.is_public, |encoded| {
            body.extend_from_slice(&encoded.fields);
            encoded.entity_tag.clone()
        });
        end_object(&self.time.text, body);
        tag
    }

    /// Writes the body, and returns its entity tag.
    fn write_list(
        &self,
        query: &AvailabilityQuery<'_>,
        list: &AvailabilityList,
        body: &mut Vec<u8>,
    ) -> HeaderText {
        let mut fingerprint = Fingerprint::default().then(1 + u128::from(list.is_stale));

        body.extend_from_slice(b"{\"promotions\":[");
        for (number, (view, sku_positions)) in list.entries.iter().enumerate() {
            if number > 0 {
                body.push(b',');
            }

            let view_fingerprint = Encoded::with(view, self.is_public, |encoded| {
                body.extend_from_slice(&encoded.fields);
                encoded.fingerprint
            });
            // A tag belongs to one URL, so the positions of the SKUs stand for their ids.
            fingerprint = fingerprint.then(view_fingerprint.0).then(sku_positions.0);

            let mut sku_ids = SmallVec::<&str, 8>::new();
            for sku_id in sku_positions.iter().map(|position| &*query.sku_ids[position]) {
                if !sku_ids.contains(&sku_id) {
                    sku_ids.push(sku_id);
                }
            }

            body.extend_from_slice(b",\"sku_ids\":");
            write_json(sku_ids.as_slice(), body);
            end_object(&self.time.text, body);
        }

        body.extend_from_slice(b"],\"stale\":");
        write_json(&list.is_stale, body);
        end_object(&self.time.text, body);
        fingerprint.entity_tag()
    }

    fn reply_page(&self, page: &SalesPage) -> Reply {
        let time = write_time(page.now);
        let mut body = Vec::new();
        let reply = self.head(page::fingerprint(page).entity_tag(), &time, &mut body, Vec::new());
        if reply.status == 200 {
            page::write(page, &time, &mut body);
        }
        Reply { body: body.into(), ..reply }
    }

    /// The status and the headers. If the client already has the body, it is dropped.
    fn head(
        &self,
        tag: HeaderText,
        time: &[u8],
        body: &mut Vec<u8>,
        computed_headers: ComputedHeaders,
    ) -> Reply {
        let mut reply = Reply { computed_headers, ..Reply::new(200, Media::Json, Bytes::new()) };
        if has_tag(self.known_tags, &tag) {
            reply.status = 304;
            body.clear();
        }

        reply.computed_headers.push(("etag", tag));
        reply.computed_headers.push((SERVER_TIME, time.into()));
        reply
    }
}

/// Whether the caller is one of the public. On a public node without tokens, every caller is.
fn gets_public_view(auth: &Auth, identity: &ClientIdentity) -> bool {
    auth.availability_public.is_some() && !matches!(identity, ClientIdentity::Token(_))
}

/// Appends `server_time` and the closing brace.
fn end_object(time: &[u8], body: &mut Vec<u8>) {
    body.extend_from_slice(b",\"server_time\":\"");
    body.extend_from_slice(time);
    body.extend_from_slice(b"\"}");
}

/// Whether `If-None-Match` matches `tag`, by the weak comparison of RFC 9110, section 13.1.2.
fn has_tag(known_tags: &[u8], tag: &[u8]) -> bool {
    fn opaque(tag: &[u8]) -> &[u8] {
        tag.trim_prefix(b"W/")
    }
    known_tags
        .split(|byte| *byte == b',')
        .map(<[u8]>::trim_ascii)
        .any(|known| known == b"*" || opaque(known) == opaque(tag))
}

/// Responds to a CORS preflight request. The response permits nothing unless
/// [`add_shared_headers`] also allows the origin.
pub(crate) fn preflight() -> Reply {
    Reply {
        allow: Some(Route::Availability.allow()),
        headers: &[
            ("access-control-allow-methods", "GET, HEAD"),
            ("access-control-allow-headers", "authorization, if-none-match"),
            ("access-control-max-age", "600"),
        ],
        ..Reply::new(204, Media::Text, Bytes::new())
    }
}

/// Adds the CORS and cache headers. Error responses need them too, so that a page can read errors.
pub(crate) fn add_shared_headers(
    auth: &Auth,
    identity: &ClientIdentity,
    caller: &Caller<'_>,
    reply: &mut Reply,
) {
    let origins = &auth.availability_origins;
    if let Some(origin) = origins.allow(caller.origin) {
        reply.add_header("access-control-allow-origin", origin);
        reply.add_header("access-control-expose-headers", EXPOSED_HEADERS);
    }

    // Vary by origin even if this one is not allowed. Otherwise a cache could serve this response,
    // which has no CORS headers, to an allowed origin. Likewise, a caller with a token must not get
    // the public view from a cache.
    let has_two_views = auth.availability_public.is_some() && auth.needs_tokens();
    let vary = match (origins.varies(), has_two_views) {
        (true, true) => Some("origin, authorization"),
        (true, false) => Some("origin"),
        (false, true) => Some("authorization"),
        (false, false) => None,
    };

    let cache_control = match (reply.status, gets_public_view(auth, identity)) {
        (204, _) => None,
        (200 | 304, true) => Some(CACHE_PUBLIC),
        (404, true) => Some(CACHE_PUBLIC_NOT_FOUND),
        (200 | 304 | 404, false) => Some(CACHE_PRIVATE),
        _ => Some("no-store"),
    };

    for (name, value) in [("vary", vary), (CACHE_CONTROL, cache_control)] {
        let header = value.map(|value| (name, value.as_bytes().into()));
        reply.computed_headers.extend(header);
    }
}
