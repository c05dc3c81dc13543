//! The role that each route requires.
//!
//! Invariant: one exhaustive match lists every route, so a new route does not compile until its
//! role is chosen.

use hyper::Method;

use super::{Problem, Route, ServerContext};
use crate::auth::{Caller, Denied, Role};

impl ServerContext {
    /// Checks that the sender of an HTTP request may use this route.
    ///
    /// # Errors
    /// 401 or 403.
    pub(crate) fn authorize(
        &self,
        route: Route<'_>,
        method: &Method,
        caller: &Caller<'_>,
    ) -> Result<(), Problem> {
        // Public data needs no protection against foreign pages either.
        if route == Route::Availability && self.auth.availability_public {
            return Ok(());
        }
        Ok(self
            .auth
            .check(required_role(route, method), method, caller)?)
    }

    /// Checks that a client of any protocol may use this route with this token.
    ///
    /// # Errors
    /// 401 or 403.
    pub(crate) fn authorize_token(
        &self,
        route: Route<'_>,
        method: &Method,
        token: Option<&[u8]>,
    ) -> Result<(), Problem> {
        Ok(self.auth.check_token(required_role(route, method), token)?)
    }
}

impl From<Denied> for Problem {
    fn from(denied: Denied) -> Self {
        match denied {
            Denied::NoToken => Problem::no_token(),
            Denied::UnknownToken => Problem::unknown_token(),
            Denied::Forbidden => Problem::forbidden(),
            Denied::ForeignPage => Problem::foreign_page(),
        }
    }
}

/// The role that a request needs, or `None` if the route is public.
fn required_role(route: Route<'_>, method: &Method) -> Option<Role> {
    let by_method = if matches!(*method, Method::GET | Method::HEAD) {
        Role::Client
    } else {
        Role::Admin
    };
    match route {
        // Browsers send no token with a CORS preflight request.
        Route::Availability => (method != Method::OPTIONS).then_some(Role::Client),
        Route::Grabs
        | Route::GrabsBatch
        | Route::Batch
        | Route::Orders
        | Route::OrdersCsv
        | Route::Order(_)
        | Route::OrderConfirm(_)
        | Route::OrderCancel(_) => Some(Role::Client),
        Route::Promotions
        | Route::PromotionsCsv
        | Route::SheetPreview
        | Route::Promotion(_)
        | Route::PromotionStop(_)
        | Route::PromotionResume(_)
        | Route::PromotionCallOff(_)
        | Route::Changes
        | Route::Flows
        | Route::Events
        | Route::Timeline
        | Route::Config
        | Route::ConfigHistory
        | Route::ConfigRollback
        | Route::Cluster(_)
        | Route::Metrics => Some(by_method),
        // Load balancers have no token, the API description is not secret, and the console prompts
        // for a token itself. An unknown route has nothing to protect.
        Route::Livez | Route::Readyz | Route::OpenApi | Route::Console(_) | Route::Unknown => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::Auth;
    use hyper::Request;

    const CLIENT: &str = "client-0123456789abcdef0123456789";
    const ADMIN: &str = "admin-0123456789abcdef0123456789ab";

    fn auth() -> Auth {
        let section = format!("client_tokens = \"{CLIENT}\"\nadmin_tokens = \"{ADMIN}\"");
        Auth::load(&toml::from_str(&section).unwrap()).unwrap()
    }

    fn status_of(method: &str, path: &str, authorization: Option<&str>) -> u16 {
        let mut request = Request::builder().method(method).uri(path);
        if let Some(value) = authorization {
            request = request.header("authorization", value);
        }
        let (head, ()) = request.body(()).unwrap().into_parts();
        let checked = auth().check(
            required_role(Route::of(path), &head.method),
            &head.method,
            &Caller::of(&head.headers),
        );
        checked.map_or_else(|denied| Problem::from(denied).status(), |()| 200)
    }

    #[test]
    fn a_client_grabs_handles_orders_and_reads_and_an_admin_does_everything() {
        let cases = [
            ("POST", "/v1/grabs", 200),
            ("POST", "/v1/grabs/batch", 200),
            ("POST", "/v1/batch", 200),
            ("GET", "/v1/orders/o-1", 200),
            ("PATCH", "/v1/orders/o-1", 200),
            ("POST", "/v1/orders/o-1/confirm", 200),
            ("POST", "/v1/orders/o-1/cancel", 200),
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
            ("PUT", "/v1/config", 403),
            ("POST", "/v1/config/rollback", 403),
            ("POST", "/v1/cluster/nodes", 403),
            ("DELETE", "/v1/cluster/nodes/5", 403),
            ("POST", "/v1/cluster/snapshot", 403),
        ];
        let (client, admin) = (format!("Bearer {CLIENT}"), format!("Bearer {ADMIN}"));
        for (method, path, for_client) in cases {
            assert_eq!(status_of(method, path, None), 401, "{method} {path}");
            let status = status_of(method, path, Some(&client));
            assert_eq!(status, for_client, "{method} {path}");
            assert_eq!(
                status_of(method, path, Some(&admin)),
                200,
                "{method} {path}"
            );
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
