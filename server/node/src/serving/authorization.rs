//! The permission that each operation requires. [`Permission`] lists the roles that have each
//! permission. A batch element or a Redis command requires the same permission as its equivalent
//! HTTP request.
//!
//! Invariant: one exhaustive match lists every route, so a new route does not compile until its
//! permission is chosen.

use hyper::Method;
use qiang_api::request::route::ClusterRoute;
use qiang_api::{Problem, Route};

use super::ServerContext;
use crate::auth::{Caller, ClientIdentity, Denied, Permission};

/// The permission that a request needs, or `None` if the route is public.
fn required_permission(route: Route<'_>, method: &Method) -> Option<Permission> {
    let reads = matches!(*method, Method::GET | Method::HEAD);
    Some(match route {
        Route::Grabs => Permission::Grab,
        Route::OrderConfirm(_) | Route::OrderSettle(_) => Permission::ConfirmOrders,
        Route::Order(_) if reads => Permission::ReadOrder,
        // For a batch or an order change, this is only a first check. Every role that may send one
        // has `CancelOrders`. `Sale::prepare` then authorizes each command.
        Route::Batch | Route::OrderCancel(_) | Route::Order(_) => Permission::CancelOrders,
        Route::Orders | Route::OrdersCsv => Permission::FindOrders,
        Route::PinErase(_) => Permission::EraseBuyers,
        // Browsers send no token with a CORS preflight request.
        Route::Availability | Route::AvailabilityList if method == Method::OPTIONS => return None,
        Route::Promotions | Route::Promotion(_) | Route::Plan(_) if reads => {
            Permission::ReadPromotions
        }
        Route::PromotionsCsv | Route::Availability | Route::AvailabilityList | Route::Events => {
            Permission::ReadPromotions
        }
        // A deletion cannot be undone.
        Route::Promotion(_) if method == Method::DELETE => Permission::Administer,
        Route::Promotions
        | Route::Promotion(_)
        | Route::PromotionStop(_)
        | Route::PromotionResume(_)
        | Route::PromotionDiscard(_)
        | Route::Plan(_)
        | Route::SheetPreview => Permission::ChangePromotions,
        Route::Timeline => Permission::ReadTimeline,
        Route::Changes
        | Route::ChangesSnapshot
        | Route::Flows
        | Route::Cluster(ClusterRoute::Sinks) => Permission::ReadFeed,
        Route::Metrics => Permission::ReadMetrics,
        // Every role passes this check. The audit handler then checks the permission for the
        // entries that the query selects.
        Route::Audit | Route::Token => Permission::ReadToken,
        Route::Cluster(ClusterRoute::Snapshot | ClusterRoute::Log | ClusterRoute::Archivers) => {
            Permission::Backup
        }
        Route::Config
        | Route::ConfigHistory
        | Route::Cluster(ClusterRoute::Status | ClusterRoute::Checks | ClusterRoute::Moves)
            if reads =>
        {
            Permission::ReadCluster
        }
        Route::PaidOrders
        | Route::PromotionCallOff(_)
        | Route::Config
        | Route::ConfigHistory
        | Route::ConfigRollback
        | Route::Cluster(_) => Permission::Administer,
        // Load balancers have no token, the API description is not secret, and the console prompts
        // for a token itself. An unknown route has nothing to protect.
        Route::Livez | Route::Readyz | Route::OpenApi | Route::Console(_) | Route::Unknown => {
            return None;
        }
    })
}

/// Checks that a client of any protocol may use this route.
///
/// # Errors
/// 401 or 403.
pub(crate) fn authorize_route(
    identity: &ClientIdentity,
    route: Route<'_>,
    method: &Method,
) -> Result<(), Problem> {
    let needed = required_permission(route, method);
    Ok(needed.map_or(Ok(()), |needed| identity.check(needed))?)
}

impl ServerContext {
    /// Checks that the sender of an HTTP request may use this route.
    ///
    /// # Errors
    /// 401 or 403.
    pub(crate) fn authorize(
        &self,
        identity: &ClientIdentity,
        route: Route<'_>,
        method: &Method,
        caller: &Caller<'_>,
    ) -> Result<(), Problem> {
        // A public route skips all checks, including those for cross-origin and proxied requests.
        if self.is_made_public(route) {
            return Ok(());
        }

        let is_health_check = matches!(route, Route::Livez | Route::Readyz);
        self.auth.check_local(method, caller, is_health_check)?;
        authorize_route(identity, route, method)
    }

    /// Returns a future that completes when a token reload revokes the permission for this request.
    /// Returns `None` if the route is public or the client has no known token.
    pub(crate) fn revocation(
        &self,
        identity: &ClientIdentity,
        route: Route<'_>,
        method: &Method,
    ) -> Option<impl Future<Output = Denied> + use<>> {
        if self.is_made_public(route) {
            return None;
        }

        let needed = required_permission(route, method)?;
        self.auth.revocation(identity, needed)
    }

    /// Whether a setting opens this route to everybody.
    pub(crate) fn is_made_public(&self, route: Route<'_>) -> bool {
        route.is_availability() && self.auth.availability_public.is_some()
    }
}

impl From<Denied> for Problem {
    fn from(denied: Denied) -> Self {
        match denied {
            Denied::NoToken => Problem::no_token(),
            Denied::UnknownToken => Problem::unknown_token(),
            Denied::Forbidden { needed, held } => {
                Problem::forbidden(&needed.names(), &held.names())
            }
            Denied::ForeignPage => Problem::foreign_page(),
            Denied::Proxied => Problem::proxied_request(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::{Auth, TokenCache};
    use hyper::Request;

    const CLIENT: &str = "client-0123456789abcdef0123456789";
    const ADMIN: &str = "admin-0123456789abcdef0123456789ab";

    fn auth() -> Auth {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = format!("shop checkout,support,monitor,feed {CLIENT}\nops admin {ADMIN}");
        std::fs::write(&file, lines).unwrap();
        let section = format!("tokens = \"@{}\"", file.path().display());
        Auth::load(&toml::from_str(&section).unwrap()).unwrap()
    }

    fn status_of(method: &str, path: &str, authorization: Option<&str>) -> u16 {
        let mut request = Request::builder().method(method).uri(path);
        if let Some(value) = authorization {
            request = request.header("authorization", value);
        }
        let (head, ()) = request.body(()).unwrap().into_parts();
        let mut cache = TokenCache::default();
        let identity = auth().identify(Caller::of(&head.headers).token(), &mut cache);
        let checked = authorize_route(identity, Route::of(path), &head.method);
        checked.map_or_else(|problem| problem.status(), |()| 200)
    }

    #[test]
    fn a_token_has_the_routes_of_its_roles_and_an_admin_does_everything() {
        let cases = [
            ("POST", "/v1/grabs", 200),
            ("POST", "/v1/batch", 200),
            ("GET", "/v1/orders/o-1", 200),
            ("PATCH", "/v1/orders/o-1", 200),
            ("POST", "/v1/orders/o-1/confirm", 200),
            ("POST", "/v1/orders/o-1/cancel", 200),
            ("POST", "/v1/orders/o-1/settle", 200),
            ("GET", "/v1/promotions", 200),
            ("HEAD", "/v1/promotions/A", 200),
            ("GET", "/v1/availability", 200),
            ("GET", "/v1/flows", 200),
            ("GET", "/v1/config", 200),
            ("GET", "/v1/config/history", 200),
            ("GET", "/v1/cluster", 200),
            ("GET", "/v1/cluster/moves", 200),
            ("GET", "/metrics", 200),
            ("POST", "/v1/promotions", 403),
            ("PATCH", "/v1/promotions/A", 403),
            ("POST", "/v1/sheets/preview", 403),
            ("GET", "/v1/promotions.csv", 200),
            ("GET", "/v1/orders.csv", 200),
            ("DELETE", "/v1/promotions/A", 403),
            ("POST", "/v1/promotions/A/stop", 403),
            ("POST", "/v1/promotions/A/resume", 403),
            ("POST", "/v1/promotions/A/call-off", 403),
            ("POST", "/v1/promotions/A/discard", 403),
            ("PUT", "/v1/config", 403),
            ("POST", "/v1/config/rollback", 403),
            ("POST", "/v1/cluster/nodes", 403),
            ("DELETE", "/v1/cluster/nodes/5", 403),
            ("POST", "/v1/cluster/snapshot", 200),
        ];
        let (client, admin) = (format!("Bearer {CLIENT}"), format!("Bearer {ADMIN}"));
        for (method, path, for_client) in cases {
            assert_eq!(status_of(method, path, None), 401, "{method} {path}");
            let status = status_of(method, path, Some(&client));
            assert_eq!(status, for_client, "{method} {path}");
            assert_eq!(status_of(method, path, Some(&admin)), 200, "{method} {path}");
        }
        for path in ["/livez", "/readyz", "/nowhere"] {
            assert_eq!(status_of("GET", path, None), 200, "{path}");
        }
    }

    #[test]
    fn only_an_exact_bearer_token_is_accepted() {
        let status_with = |value: &str| status_of("GET", "/v1/config", Some(value));
        assert_eq!(status_with(&format!("bEARER   {CLIENT}")), 200);
        let wrong = [
            String::new(),
            "Bearer".to_owned(),
            "Bearer ".to_owned(),
            CLIENT.to_owned(),
            format!("Basic {CLIENT}"),
            format!("Bearer{CLIENT}"),
            format!("Bearer {CLIENT}0"),
            format!("Bearer {}", &CLIENT[1..]),
            format!("Bearer {}", &CLIENT[..CLIENT.len() - 1]),
            format!("Bearer {}", CLIENT.to_uppercase()),
            format!("Bearer {}", "x".repeat(5000)),
        ];
        for value in wrong {
            assert_eq!(status_with(&value), 401, "{value:?}");
        }
    }
}
