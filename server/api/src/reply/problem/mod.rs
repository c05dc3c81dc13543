//! Error responses in the RFC 9457 format, `application/problem+json`.
//!
//! Invariant: each error code always has the same HTTP status and title. `code` is for client
//! software, and `detail` is for people.

mod encode;

use std::borrow::Cow;

use qiang_engine::order::Order;
use qiang_engine::{OrderId, PromotionId};
use serde::Serialize;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem(Box<ProblemDetails>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct ProblemDetails {
    title: &'static str,
    status: u16,
    code: &'static str,
    detail: Cow<'static, str>,
    field: String,
    promotion_id: Option<PromotionId>,
    remaining: Option<u64>,
    order: Option<Box<Order>>,
    holders: Vec<OrderId>,
    key: Option<Box<str>>,
    version: Option<u64>,
    oldest: Option<String>,
    history: Option<String>,
    shards: Vec<ShardProblem>,
    sheets: Vec<String>,
    /// Additional fields as JSON text. Each is preceded by a comma.
    members: Vec<u8>,
    retry_after_ms: Option<u64>,
    allow: Option<&'static str>,
    close: bool,
}

/// Why one shard makes a node not ready.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ShardProblem {
    /// The shard's number, or `meta`.
    pub shard: String,
    pub reason: String,
}

impl Problem {
    /// Creates a problem with only the mandatory fields.
    pub fn new(
        status: u16,
        code: &'static str,
        title: &'static str,
        detail: impl Into<Cow<'static, str>>,
    ) -> Self {
        Problem(Box::new(ProblemDetails {
            title,
            status,
            code,
            detail: detail.into(),
            field: String::new(),
            promotion_id: None,
            remaining: None,
            order: None,
            holders: Vec::new(),
            key: None,
            version: None,
            oldest: None,
            history: None,
            shards: Vec::new(),
            sheets: Vec::new(),
            members: Vec::new(),
            retry_after_ms: None,
            allow: None,
            close: false,
        }))
    }

    /// 400: `field` is invalid, and `what` explains why. `field` is a path, or empty if the error
    /// concerns no single field.
    pub fn invalid(field: &str, what: &str) -> Self {
        let detail = match field {
            "" => what.to_owned(),
            _ => format!("{field}: {what}"),
        };
        let mut problem = Self::new(400, "invalid_request", "Invalid request", detail);
        field.clone_into(&mut problem.0.field);
        problem
    }

    /// 400: the body is larger than `max` bytes; the connection is closed.
    pub fn body_too_large(max: usize) -> Self {
        let detail = format!("a body may have at most {max} bytes: split it into several requests");
        Self::new(400, "body_too_large", "Request body too large", detail).closing()
    }

    /// 408: the body did not arrive in time; the connection is closed.
    pub fn body_too_slow() -> Self {
        let detail = "the body did not arrive in time; nothing was done";
        Self::new(408, "request_timeout", "Request timeout", detail).closing()
    }

    /// 400: plain HTTP on a TLS port.
    pub fn tls_required() -> Self {
        let detail = "this port requires TLS: use https:// instead of http://";
        Self::new(400, "tls_required", "TLS required", detail).closing()
    }

    /// 401: the request has no token.
    pub fn no_token() -> Self {
        Self::unauthorised("a token is needed, in the header `Authorization: Bearer TOKEN`")
    }

    /// 401: the token is unknown.
    pub fn unknown_token() -> Self {
        Self::unauthorised("this node does not know the token")
    }

    fn unauthorised(detail: &'static str) -> Self {
        Self::new(401, "unauthorised", "Authentication required", detail)
    }

    /// 403: the token is valid, but lacks a required role. `held` lists the token's roles. Any role
    /// in `needed` would be enough.
    pub fn forbidden(needed: &[&str], held: &[&str]) -> Self {
        let detail = format!(
            "a token with the role `{}` is needed; this one has `{}`",
            needed.join("` or `"),
            held.join("` and `")
        );
        Self::new(403, "forbidden", "Permission denied", detail)
    }

    /// 403: a proxy forwarded the request to a node without tokens.
    pub fn proxied_request() -> Self {
        let detail = "the request has a Forwarded, X-Forwarded-For or X-Real-IP header, and a node without tokens serves only its own machine; configure http.tokens, or set http.gateway_authenticates if the proxy authenticates every client";
        Self::new(403, "proxied_request", "Proxied request not allowed", detail)
    }

    /// 403: a cross-origin request was rejected (CSRF, DNS rebinding).
    pub fn foreign_page() -> Self {
        let detail = "the request came from a page of another site, or its Host is a domain name; a node without tokens must be addressed by IP address or as localhost, and a browser may change it only from the node's own console";
        Self::new(403, "foreign_page", "Cross-origin request not allowed", detail)
    }

    /// 404: no such route.
    pub fn no_route(path: &str) -> Self {
        let detail = format!("there is no route {path:?}");
        Self::new(404, "not_found", "Route not found", detail)
    }

    /// 405: the route exists, the method does not.
    pub fn method_not_allowed(allow: &'static str) -> Self {
        let detail = format!("this route allows {allow}");
        let mut problem = Self::new(405, "method_not_allowed", "Method not allowed", detail);
        problem.0.allow = Some(allow);
        problem
    }

    /// 429: the node is overloaded and rejected the request without applying it.
    pub fn overloaded(detail: &'static str) -> Self {
        Self::new(429, "overloaded", "Server overloaded", detail).with_retry_after_ms(1000)
    }

    /// 503: the request was not applied.
    pub fn unavailable() -> Self {
        Self::unavailable_because(
            "there is currently no leader or no quorum, or another cluster sells instead (see /readyz); \
             nothing was done, try again",
        )
    }

    /// 503: the request was not applied, and `detail` gives the reason.
    pub fn unavailable_because(detail: impl Into<Cow<'static, str>>) -> Self {
        Self::new(503, "unavailable", "Service unavailable", detail).with_retry_after_ms(1000)
    }

    /// 503: this node should get no traffic.
    pub fn not_ready(detail: String, shards: Vec<ShardProblem>) -> Self {
        let mut problem = Self::new(503, "not_ready", "Node not ready", detail);
        problem.0.shards = shards;
        problem
    }

    /// 504: the request may or may not have been applied.
    pub fn outcome_unknown() -> Self {
        let detail = "timed out waiting for the commit: the request may have been applied";
        Self::new(504, "outcome_unknown", "Outcome unknown", detail)
    }

    /// 500: an internal error on this node.
    pub fn internal(detail: String) -> Self {
        Self::new(500, "internal", "Internal error", detail)
    }

    /// 409: the configuration was changed concurrently. `current` is its current version.
    pub fn version_conflict(expected: u64, current: u64) -> Self {
        let detail = format!(
            "expected version {expected}, but the current version is {current}: read it again and retry"
        );
        Self::new(409, "version_conflict", "Version conflict", detail).at_version(current)
    }

    pub(super) fn at_version(mut self, version: u64) -> Self {
        self.0.version = Some(version);
        self
    }

    /// 410: the pagination cursor is no longer valid, because the leader changed.
    pub fn orders_moved() -> Self {
        let detail = "the leader changed during this listing, and the new leader stores orders in a different sequence: start again from the first page";
        Self::new(410, "orders_moved", "List cursor expired", detail)
    }

    /// 404: this configuration version is not in the history.
    pub fn version_not_found(version: u64) -> Self {
        let detail = format!("version {version} is not in the history");
        Self::new(404, "version_not_found", "Version not found", detail)
    }

    /// 410: all nodes have deleted the flows that follow the cursor. The retained flows start after
    /// `oldest`.
    pub fn flows_forgotten(oldest: String) -> Self {
        let detail = format!(
            "all nodes have deleted the flows right after this cursor; the retained flows start after {oldest}"
        );
        let mut problem = Self::new(410, "flows_forgotten", "Feed cursor expired", detail);
        problem.0.oldest = Some(oldest);
        problem
    }

    /// 409: the cursor belongs to a different change feed. `history` is the id of the current feed.
    pub fn other_history(detail: String, history: String) -> Self {
        let mut problem = Self::new(409, "other_history", "Feed history mismatch", detail);
        problem.0.history = Some(history);
        problem
    }

    /// Adds the retry delay. It is also written to the body, because a result in a batch has no
    /// `Retry-After` header.
    #[must_use]
    pub fn with_retry_after_ms(mut self, after_ms: u64) -> Self {
        self.0.retry_after_ms = Some(after_ms);
        self
    }

    #[must_use]
    pub fn with_remaining(mut self, remaining: u64) -> Self {
        self.0.remaining = Some(remaining);
        self
    }

    /// Adds the sheet names of a workbook, for the client to choose from.
    #[must_use]
    pub fn with_sheets(mut self, names: Vec<String>) -> Self {
        self.0.sheets = names;
        self
    }

    /// Adds a field whose type this crate does not know, such as the columns of a spreadsheet.
    #[must_use]
    pub fn with_member(mut self, name: &str, value: &impl Serialize) -> Self {
        encode::write_json_field(name, value, &mut self.0.members);
        self
    }

    pub(super) fn with_detail(mut self, detail: &'static str) -> Self {
        self.0.detail = detail.into();
        self
    }

    /// Adds the order that caused the refusal.
    pub(super) fn with_order(mut self, order: Box<Order>) -> Self {
        self.0.order = Some(order);
        self
    }

    /// Adds the ids of up to ten orders that count towards the exceeded limit.
    pub(super) fn with_holders(mut self, order_ids: Vec<OrderId>) -> Self {
        self.0.holders = order_ids;
        self
    }

    /// Adds the name of the key that is missing or has reached its limit.
    pub(super) fn with_key(mut self, name: String) -> Self {
        self.0.key = Some(name.into());
        self
    }

    /// Removes the order ids from an `ip_limit` error. They name other orders from the same IP
    /// address, so only admins may see them.
    #[must_use]
    pub fn without_orders_of_ip(mut self) -> Self {
        if self.0.code == "ip_limit" {
            self.0.holders.clear();
        }
        self
    }

    #[must_use]
    pub fn about(mut self, promotion_id: Option<PromotionId>) -> Self {
        self.0.promotion_id = promotion_id;
        self
    }

    fn closing(mut self) -> Self {
        self.0.close = true;
        self
    }

    pub fn detail(&self) -> &str {
        &self.0.detail
    }

    /// The path of the invalid field, or an empty string.
    pub fn field(&self) -> &str {
        &self.0.field
    }

    pub fn status(&self) -> u16 {
        self.0.status
    }

    pub fn code(&self) -> &'static str {
        self.0.code
    }
}
