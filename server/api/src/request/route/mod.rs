//! Maps a path to a route, and lists the methods of each route.

mod cluster;
mod console;

use hyper::Method;

pub use cluster::{ClusterRoute, SINK_NAME_CHARS_MAX};
pub use console::{ConsoleRoute, FILES};

/// `POST /v1/promotions/import` is the bulk import. With any other method, `import` is an ordinary
/// promotion id.
pub const IMPORT: &str = "import";

/// A route. Path parameters are not yet percent-decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route<'a> {
    Grabs,
    Batch,
    Orders,
    Order(&'a str),
    OrderConfirm(&'a str),
    OrderCancel(&'a str),
    OrderSettle(&'a str),
    OrdersCsv,
    PaidOrders,
    PinErase(&'a str),
    PromotionsCsv,
    SheetPreview,
    Promotions,
    Promotion(&'a str),
    PromotionStop(&'a str),
    PromotionResume(&'a str),
    PromotionCallOff(&'a str),
    PromotionDiscard(&'a str),
    Plan(&'a str),
    Availability,
    AvailabilityList,
    Changes,
    ChangesSnapshot,
    Flows,
    Events,
    Timeline,
    Config,
    ConfigHistory,
    ConfigRollback,
    Audit,
    Token,
    Cluster(ClusterRoute<'a>),
    Console(ConsoleRoute),
    Livez,
    Readyz,
    Metrics,
    OpenApi,
    Unknown,
}

impl<'a> Route<'a> {
    /// Matches a path to a route.
    pub fn of(path: &'a str) -> Self {
        match path {
            "/v1/grabs" => Route::Grabs,
            "/v1/batch" => Route::Batch,
            "/v1/orders" => Route::Orders,
            "/v1/orders.csv" => Route::OrdersCsv,
            "/v1/paid-orders" => Route::PaidOrders,
            "/v1/promotions.csv" => Route::PromotionsCsv,
            "/v1/sheets/preview" => Route::SheetPreview,
            "/v1/promotions" => Route::Promotions,
            "/v1/availability" => Route::Availability,
            "/v1/availability/list" => Route::AvailabilityList,
            "/v1/changes" => Route::Changes,
            "/v1/changes/snapshot" => Route::ChangesSnapshot,
            "/v1/flows" => Route::Flows,
            "/v1/events" => Route::Events,
            "/v1/timeline" => Route::Timeline,
            "/v1/config" => Route::Config,
            "/v1/config/history" => Route::ConfigHistory,
            "/v1/config/rollback" => Route::ConfigRollback,
            "/v1/audit" => Route::Audit,
            "/v1/token" => Route::Token,
            "/v1/cluster" => Route::Cluster(ClusterRoute::Status),
            "/livez" => Route::Livez,
            "/readyz" => Route::Readyz,
            "/metrics" => Route::Metrics,
            "/openapi.json" => Route::OpenApi,
            _ => path
                .strip_prefix("/v1/cluster")
                .and_then(ClusterRoute::of)
                .map(Route::Cluster)
                .or_else(|| Self::of_named(path))
                .or_else(|| ConsoleRoute::of(path).map(Route::Console))
                .unwrap_or(Route::Unknown),
        }
    }

    /// Matches the routes that contain an order id, a pin, a promotion id or a plan.
    fn of_named(path: &'a str) -> Option<Self> {
        if let Some(rest) = path.strip_prefix("/v1/orders/") {
            return match split_id(rest)? {
                (id, "") => Some(Route::Order(id)),
                (id, "/confirm") => Some(Route::OrderConfirm(id)),
                (id, "/cancel") => Some(Route::OrderCancel(id)),
                (id, "/settle") => Some(Route::OrderSettle(id)),
                _ => None,
            };
        }

        if let Some(rest) = path.strip_prefix("/v1/promotions/") {
            return match split_id(rest)? {
                (id, "") => Some(Route::Promotion(id)),
                (id, "/stop") => Some(Route::PromotionStop(id)),
                (id, "/resume") => Some(Route::PromotionResume(id)),
                (id, "/call-off") => Some(Route::PromotionCallOff(id)),
                (id, "/discard") => Some(Route::PromotionDiscard(id)),
                _ => None,
            };
        }

        if let Some(rest) = path.strip_prefix("/v1/plans/") {
            let (plan, action) = split_id(rest)?;
            return action.is_empty().then_some(Route::Plan(plan));
        }

        let (pin, action) = split_id(path.strip_prefix("/v1/pins/")?)?;
        (action == "/erase").then_some(Route::PinErase(pin))
    }

    /// The route's name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Route::Grabs => "grabs",
            Route::Batch => "batch",
            Route::Orders => "orders",
            Route::Order(_) => "order",
            Route::OrderConfirm(_) => "order_confirm",
            Route::OrderCancel(_) => "order_cancel",
            Route::OrderSettle(_) => "order_settle",
            Route::OrdersCsv => "orders_csv",
            Route::PaidOrders => "paid_orders",
            Route::PinErase(_) => "pin_erase",
            Route::PromotionsCsv => "promotions_csv",
            Route::SheetPreview => "sheet_preview",
            Route::Promotions => "promotions",
            Route::Promotion(IMPORT) => "promotions_import",
            Route::Promotion(_) => "promotion",
            Route::PromotionStop(_) => "promotion_stop",
            Route::PromotionResume(_) => "promotion_resume",
            Route::PromotionCallOff(_) => "promotion_call_off",
            Route::PromotionDiscard(_) => "promotion_discard",
            Route::Plan(_) => "plan",
            Route::Availability => "availability",
            Route::AvailabilityList => "availability_list",
            Route::Changes => "changes",
            Route::ChangesSnapshot => "changes_snapshot",
            Route::Flows => "flows",
            Route::Events => "events",
            Route::Timeline => "timeline",
            Route::Config => "config",
            Route::ConfigHistory => "config_history",
            Route::ConfigRollback => "config_rollback",
            Route::Audit => "audit",
            Route::Token => "token",
            Route::Cluster(cluster) => cluster.name(),
            Route::Console(_) => "console",
            Route::Livez => "livez",
            Route::Readyz => "readyz",
            Route::Metrics => "metrics",
            Route::OpenApi => "openapi",
            Route::Unknown => "unknown",
        }
    }

    /// The route's methods, formatted for the `Allow` header. Every `GET` route also allows `HEAD`.
    pub fn allow(self) -> &'static str {
        match self {
            Route::Grabs
            | Route::Batch
            | Route::OrderConfirm(_)
            | Route::OrderCancel(_)
            | Route::OrderSettle(_)
            | Route::PaidOrders
            | Route::PinErase(_)
            | Route::SheetPreview
            | Route::PromotionStop(_)
            | Route::PromotionResume(_)
            | Route::PromotionCallOff(_)
            | Route::PromotionDiscard(_)
            | Route::ConfigRollback => "POST",
            Route::Promotions | Route::Plan(_) => "GET, HEAD, POST",
            Route::Promotion(IMPORT) => "GET, HEAD, POST, PATCH, DELETE",
            Route::Promotion(_) => "GET, HEAD, PATCH, DELETE",
            Route::Availability | Route::AvailabilityList => "GET, HEAD, OPTIONS",
            Route::Config => "GET, HEAD, PUT",
            Route::Cluster(cluster) => cluster.allow(),
            Route::Order(_) => "GET, HEAD, PATCH",
            Route::Orders
            | Route::OrdersCsv
            | Route::PromotionsCsv
            | Route::Changes
            | Route::ChangesSnapshot
            | Route::Flows
            | Route::Events
            | Route::Timeline
            | Route::ConfigHistory
            | Route::Audit
            | Route::Token
            | Route::Console(_)
            | Route::Livez
            | Route::Readyz
            | Route::Metrics
            | Route::OpenApi
            | Route::Unknown => "GET, HEAD",
        }
    }

    /// Whether this is one of the routes for product pages, which may be public.
    pub fn is_availability(self) -> bool {
        matches!(self, Route::Availability | Route::AvailabilityList)
    }

    /// Whether a request may wait for new data before it responds (long polling).
    pub fn may_wait(self) -> bool {
        matches!(self, Route::Changes | Route::Flows)
    }

    /// Whether the route allows this method.
    pub fn allows(self, method: &Method) -> bool {
        let allowed = self.allow();
        let method = method.as_str();
        // Shortcut for the common case of a route with one method.
        allowed == method || allowed.split(", ").any(|allowed| allowed == method)
    }
}

/// Splits the rest of a path into a non-empty id and what follows it.
#[inline]
fn split_id(rest: &str) -> Option<(&str, &str)> {
    let length = rest.bytes().position(|byte| byte == b'/');
    let (id, action) = rest.split_at(length.unwrap_or(rest.len()));
    (!id.is_empty()).then_some((id, action))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_match_their_routes() {
        let cases = [
            ("/v1/grabs", Route::Grabs),
            ("/v1/batch", Route::Batch),
            ("/v1/orders", Route::Orders),
            ("/v1/orders/o-1", Route::Order("o-1")),
            ("/v1/orders/a%20b", Route::Order("a%20b")),
            ("/v1/orders/o-1/confirm", Route::OrderConfirm("o-1")),
            ("/v1/orders/o-1/cancel", Route::OrderCancel("o-1")),
            ("/v1/orders/o-1/settle", Route::OrderSettle("o-1")),
            ("/v1/promotions", Route::Promotions),
            ("/v1/promotions/A", Route::Promotion("A")),
            ("/v1/promotions/A/stop", Route::PromotionStop("A")),
            ("/v1/promotions/A/resume", Route::PromotionResume("A")),
            ("/v1/config/rollback", Route::ConfigRollback),
            ("/v1/cluster", Route::Cluster(ClusterRoute::Status)),
            ("/v1/cluster/nodes/5", Route::Cluster(ClusterRoute::Node("5"))),
            ("/readyz", Route::Readyz),
            ("/openapi.json", Route::OpenApi),
        ];
        for (path, route) in cases {
            assert_eq!(Route::of(path), route, "{path}");
        }
    }

    #[test]
    fn other_paths_match_no_route() {
        for path in [
            "",
            "/v1",
            "/v1/",
            "/v1/grab",
            "/v2/grabs",
            "/v1/grabs/",
            "/v1//grabs",
            "/v1/orders/",
            "/V1/grabs",
            "/v1/orders/o-1/pay",
            "/v1/orders/o-1/",
            "/v1/orders//confirm",
            "/v1/promotions/A/start",
            "/v1/promotions/A/stop/",
            "/v1/grabs/batch",
            "/../livez",
            "/livez/",
            "/v1/cluster/",
            "/v1/cluster/node",
            "/v1/clusters",
            "/v1/events/1",
            "/openapi",
        ] {
            assert_eq!(Route::of(path), Route::Unknown, "{path}");
        }
    }
}
