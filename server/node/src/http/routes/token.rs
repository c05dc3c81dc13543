//! `GET /v1/token`: the name, the roles and the permissions of the client's own token.
//!
//! Every role may call it, so it also reports a hold of expiry, which customer service must know.

use qiang_api::reply::cluster_view::ExpiryHoldView;
use qiang_api::reply::response::{ApiResult, Reply};
use qiang_api::request::query::Query;
use serde::Serialize;

use super::cluster::expiry_hold_view;
use crate::auth::Permission;
use crate::frontend::{ApiRequest, ServerContext};

#[derive(Debug, Serialize)]
struct TokenJson<'a> {
    /// Null on a node without tokens.
    name: Option<&'a str>,
    roles: Vec<&'static str>,
    permissions: Vec<Permission>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiry_hold: Option<ExpiryHoldView>,
}

/// Describes the token of the request.
pub(crate) fn get(context: &ServerContext, request: ApiRequest<'_>) -> ApiResult {
    Query::parse(request.query)?.finish()?;

    let identity = request.identity;
    let token = TokenJson {
        name: identity.name(),
        roles: identity.roles().names(),
        permissions: Permission::ALL
            .into_iter()
            .filter(|permission| identity.may(*permission))
            .collect(),
        expiry_hold: context.service.node().expiry_hold().map(expiry_hold_view),
    };
    Ok(Reply::json(200, &token))
}
