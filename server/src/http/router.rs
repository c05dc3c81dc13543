//! Who answers a request, and whether anybody does.
//!
//! Invariant: an unknown path is 404 and a known one with another method is 405 with `Allow`,
//! whatever else is wrong with a request that is HTTP and has its `Host`.

use hyper::Method;

use super::routes::promotions::{self, import, sheets};
use super::routes::{
    cluster, config, console, downloads, events, flows, grabs, health, openapi, orders, timeline,
};
use crate::api::reply::response::Outcome;
use crate::api::request::Asked;
use crate::api::request::route::IMPORT;
use crate::api::{Http, Problem, Route};

/// Answers a request whose route has its method.
pub(super) async fn answer(http: &Http, route: Route<'_>, asked: Asked<'_>) -> Outcome {
    let Asked {
        method,
        query,
        body,
        ..
    } = asked;
    match route {
        Route::Grabs => grabs::grab(http, asked).await,
        Route::GrabsBatch => grabs::grab_batch(http, asked).await,
        Route::Orders => orders::list(http, query).await,
        Route::Order(id) if method == Method::PATCH => orders::change(http, id, query, body).await,
        Route::Order(id) => orders::get(http, id, query).await,
        Route::OrderConfirm(id) => orders::confirm(http, id, query, body).await,
        Route::OrderCancel(id) => orders::cancel(http, id, query, body).await,
        Route::OrdersCsv => downloads::orders(http, query).await,
        Route::PromotionsCsv => downloads::promotions(http, query).await,
        Route::SheetPreview => sheets::preview(http, query, body).await,
        Route::Promotions if method == Method::POST => promotions::create(http, query, body).await,
        Route::Promotions => promotions::list(http, query).await,
        Route::Promotion(IMPORT) if method == Method::POST => {
            import::import(http, query, body).await
        }
        Route::Promotion(id) if method == Method::PATCH => {
            promotions::change(http, id, asked).await
        }
        Route::Promotion(id) if method == Method::DELETE => {
            promotions::delete(http, id, query, body).await
        }
        Route::Promotion(id) => promotions::get(http, id, query).await,
        Route::PromotionStop(id) => promotions::stop(http, id, true, query, body).await,
        Route::PromotionResume(id) => promotions::stop(http, id, false, query, body).await,
        Route::PromotionCallOff(id) => promotions::call_off(http, id, query, body).await,
        Route::Flows => flows::read(http, query).await,
        Route::Events => events::listen(http, asked),
        Route::Timeline => timeline::read(http, query).await,
        Route::Config if method == Method::PUT => config::put(http, query, body).await,
        Route::Config => config::get(http, query),
        Route::ConfigHistory => config::history(http, query),
        Route::ConfigRollback => config::rollback(http, query, body).await,
        Route::Cluster(route) => cluster::answer(http, route, asked).await,
        Route::Console(route) => Ok(console::answer(route)),
        Route::Livez => Ok(health::livez()),
        Route::Readyz => health::readyz(http),
        Route::Metrics => Ok(health::metrics(http)),
        Route::OpenApi => Ok(openapi::document()),
        Route::Unknown => Err(Problem::no_route(asked.path)),
    }
}

/// Whether there is such a route, with such a method.
///
/// # Errors
/// 404 or 405.
pub(super) fn check_method(route: Route<'_>, method: &Method, path: &str) -> Result<(), Problem> {
    if route == Route::Unknown {
        return Err(Problem::no_route(path));
    }
    if route.allows(method) {
        return Ok(());
    }
    Err(Problem::method_not_allowed(route.allow()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn methods_are_told_apart_from_routes() {
        let checked = |method: Method, path: &str| {
            check_method(Route::of(path), &method, path)
                .map_err(|problem| (problem.status(), problem.code()))
        };
        assert_eq!(checked(Method::GET, "/nowhere"), Err((404, "not_found")));
        assert_eq!(
            checked(Method::POST, "/v1/promotions/A"),
            Err((405, "method_not_allowed"))
        );
        assert_eq!(
            checked(Method::DELETE, "/v1/grabs"),
            Err((405, "method_not_allowed"))
        );
        assert_eq!(
            checked(Method::OPTIONS, "/livez"),
            Err((405, "method_not_allowed"))
        );
        for (method, path) in [
            (Method::POST, "/v1/grabs"),
            (Method::HEAD, "/livez"),
            (Method::PUT, "/v1/config"),
            (Method::PATCH, "/v1/promotions/A"),
            (Method::PATCH, "/v1/orders/o-1"),
            (Method::DELETE, "/v1/promotions/A"),
            (Method::POST, "/v1/promotions/import"),
            (Method::GET, "/v1/promotions/import"),
        ] {
            assert_eq!(checked(method, path), Ok(()), "{path}");
        }
    }
}
