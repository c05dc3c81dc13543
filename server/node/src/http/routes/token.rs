//! `GET /v1/token`: the name, the roles and the permissions of the client's own token.

use qiang_api::reply::response::{ApiResult, Reply};
use qiang_api::request::query::Query;
use serde::Serialize;

use crate::auth::Permission;
use crate::frontend::ApiRequest;

#[derive(Debug, Serialize)]
struct TokenJson<'a> {
    /// Null on a node without tokens.
    name: Option<&'a str>,
    roles: Vec<&'static str>,
    permissions: Vec<Permission>,
}

/// Describes the token of the request.
pub(crate) fn get(request: ApiRequest<'_>) -> ApiResult {
    Query::parse(request.query)?.finish()?;

    let identity = request.identity;
    let token = TokenJson {
        name: identity.name(),
        roles: identity.roles().names(),
        permissions: Permission::ALL
            .into_iter()
            .filter(|permission| identity.may(*permission))
            .collect(),
    };
    Ok(Reply::json(200, &token))
}
