//! `GET /v1/token`: the name, the roles and the permissions of the client's own token.
//!
//! Every role may call it, so it also reports what all staff must know: a hold of expiry, the wait
//! for a take-over, a default rate limit of 0, and that the node is out of its cluster.

use qiang_api::reply::cluster_view::ExpiryHoldView;
use qiang_api::reply::response::{ApiResult, Reply};
use qiang_api::request::query::Query;
use qiang_raft::{Cause, TakeOver};
use serde::Serialize;

use super::cluster::expiry_hold_view;
use crate::auth::Permission;
use crate::serving::{ApiRequest, ServerContext};

#[derive(Debug, Serialize)]
struct TokenJson<'a> {
    /// Null on a node without tokens.
    name: Option<&'a str>,
    roles: Vec<&'static str>,
    permissions: Vec<Permission>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiry_hold: Option<ExpiryHoldView>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    awaits_take_over: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    default_rate_is_zero: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    out_of_cluster: bool,
}

/// Describes the token of the request.
pub(crate) fn get(context: &ServerContext, request: ApiRequest<'_>) -> ApiResult {
    Query::parse(request.query)?.finish()?;

    let identity = request.identity;
    let config = context.service.config();
    let not_selling = context.service.node().status().why_not_selling();
    let token = TokenJson {
        name: identity.name(),
        roles: identity.roles().names(),
        permissions: Permission::ALL
            .into_iter()
            .filter(|permission| identity.may(*permission))
            .collect(),
        expiry_hold: context.service.node().expiry_hold().map(expiry_hold_view),
        awaits_take_over: context.service.node().take_over() == TakeOver::Awaited,
        default_rate_is_zero: config.document.is_rate_zero(),
        out_of_cluster: not_selling.is_some_and(|stop| stop.cause == Cause::OutOfCluster),
    };
    Ok(Reply::json(200, &token))
}
