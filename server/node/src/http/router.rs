//! Dispatches a request to its handler.
//!
//! Invariant: for a well-formed HTTP request with a valid `Host`, an unknown path gives 404 and an
//! unsupported method gives 405 with `Allow`. These take precedence over all other errors.

use hyper::Method;
use qiang_api::reply::response::ApiResult;
use qiang_api::request::query::Query;
use qiang_api::request::route::IMPORT;
use qiang_api::{Problem, Route};

use super::routes::promotions::{self, import, plans, sheets};
use super::routes::{
    audit, availability, changes, cluster, config, console, downloads, events, feed_snapshot,
    flows, health, openapi, orders, paid_orders, pins, timeline, token,
};
use crate::serving::availability::preflight;
use crate::serving::sale::{self, is_sale_request};
use crate::serving::{ApiRequest, ServerContext, batches};

/// Calls the handler of a request whose method has been checked.
pub(super) async fn dispatch(
    context: &ServerContext,
    route: Route<'_>,
    request: ApiRequest<'_>,
) -> ApiResult {
    let ApiRequest { method, query, body, .. } = request;
    let serve_sale =
        || sale::serve(context, route, request, sale::parse(context, route, query, body));

    match route {
        Route::Order(id) if method == Method::PATCH => {
            sale::serve(context, route, request, orders::parse_change(id, request)).await
        }
        Route::Grabs
        | Route::Order(_)
        | Route::OrderConfirm(_)
        | Route::OrderCancel(_)
        | Route::OrderSettle(_) => serve_sale().await,
        Route::Promotion(_) if is_sale_request(route, method, query) => serve_sale().await,
        Route::Batch => {
            Query::parse(query)?.finish()?;
            batches::serve(context, request.trace, request.started_at, body).await
        }
        Route::Orders => orders::list(context, query).await,
        Route::OrdersCsv => downloads::orders(context, query).await,
        Route::PromotionsCsv => downloads::promotions(context, query).await,
        Route::PaidOrders => paid_orders::book(context, request).await,
        Route::PinErase(pin) => pins::erase(context, pin, request).await,
        Route::SheetPreview => sheets::preview(context, query, body).await,
        Route::Promotions if method == Method::POST => promotions::create(context, request).await,
        Route::Promotions => promotions::list(context, query).await,
        Route::Promotion(IMPORT) if method == Method::POST => {
            import::import(context, request).await
        }
        Route::Promotion(id) if method == Method::PATCH => {
            promotions::change(context, id, request).await
        }
        Route::Promotion(id) if method == Method::DELETE => {
            promotions::delete(context, id, request).await
        }
        Route::Promotion(id) => promotions::get_stale(context, id, query).await,
        Route::PromotionStop(id) => promotions::stop(context, id, true, request).await,
        Route::PromotionResume(id) => promotions::stop(context, id, false, request).await,
        Route::PromotionDiscard(id) => promotions::discard(context, id, request).await,
        Route::PromotionCallOff(id) => promotions::call_off(context, id, request).await,
        Route::Plan(plan) if method == Method::POST => plans::act(context, plan, request).await,
        Route::Plan(plan) => plans::list(context, plan, query).await,
        Route::Availability | Route::AvailabilityList if method == Method::OPTIONS => {
            Ok(preflight())
        }
        Route::Availability | Route::AvailabilityList => {
            availability::get(context, route, request).await
        }
        Route::Changes => changes::read(context, query).await,
        Route::ChangesSnapshot => feed_snapshot::read(context, query).await,
        Route::Flows => flows::read(context, query).await,
        Route::Events => events::listen(context, request),
        Route::Timeline => timeline::read(context, query).await,
        Route::Config if method == Method::PUT => config::put(context, request).await,
        Route::Config => config::get(context, query),
        Route::ConfigHistory => config::history(context, query),
        Route::ConfigRollback => config::rollback(context, request).await,
        Route::Audit => audit::list(context, request).await,
        Route::Token => token::get(context, request),
        Route::Cluster(route) => cluster::dispatch(context, route, request).await,
        Route::Console(route) => Ok(console::dispatch(route)),
        Route::Livez => Ok(health::livez()),
        Route::Readyz => health::readyz(context),
        Route::Metrics => health::metrics(context).await,
        Route::OpenApi => Ok(openapi::document()),
        Route::Unknown => Err(Problem::no_route(request.path)),
    }
}

/// Checks that the route exists and allows the method.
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
    fn unknown_routes_give_404_and_unsupported_methods_405() {
        let checked = |method: Method, path: &str| {
            check_method(Route::of(path), &method, path)
                .map_err(|problem| (problem.status(), problem.code()))
        };
        assert_eq!(checked(Method::GET, "/nowhere"), Err((404, "not_found")));
        assert_eq!(checked(Method::POST, "/v1/promotions/A"), Err((405, "method_not_allowed")));
        assert_eq!(checked(Method::DELETE, "/v1/grabs"), Err((405, "method_not_allowed")));
        assert_eq!(checked(Method::OPTIONS, "/livez"), Err((405, "method_not_allowed")));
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
