//! `/v1/promotions`: create, list, read, change, stop, resume, call off, delete, discard.
//!
//! Invariant: a promotion's state is computed at the time of the response.

mod corrections;
pub(crate) mod import;
mod live;
mod merge_patch;
mod other_sales;
mod plan_rule;
pub(crate) mod plans;
pub(crate) mod pool_warnings;
pub(crate) mod same_sku;
pub(crate) mod sheets;
mod warnings;

use qiang_api::Problem;
use qiang_api::reply::pool_warning::PoolWarning;
use qiang_api::reply::promotion_view::{CallOffProgressJson, PromotionJson, PromotionsPage};
use qiang_api::reply::response::{ApiResult, Reply};
use qiang_api::request::json::{Object, check_no_body, parse};
use qiang_api::request::promotion_body::parse_create;
use qiang_api::request::query::{Query, path_id};
use qiang_engine::command::{Code, PromotionSearch};
use qiang_engine::ids::check_id;
use qiang_engine::promotion::{PromotionState, PromotionView};
use qiang_engine::{Command, PromotionId, Rejection};
use qiang_sheets::warnings::Warning;
use serde::Serialize;
use serde_json::Value;

use crate::service::{CallOffRequest, PromotionFilter};
use crate::serving::{ApiRequest, ServerContext};

/// Maximum number of promotions per page.
const LIST_MAX: u64 = 1000;

/// Default number of promotions per page.
const LIST_DEFAULT: u64 = 100;

/// Approximate size limit of a page. The node keeps a page in memory while a slow client reads it.
const LIST_BYTES_MAX: usize = 1 << 20;

/// Approximate size of a listed promotion, without its SKUs.
const PROMOTION_BYTES: usize = 1 << 10;

const STATES: [PromotionState; 6] = [
    PromotionState::Scheduled,
    PromotionState::Active,
    PromotionState::SoldOut,
    PromotionState::Stopped,
    PromotionState::Ended,
    PromotionState::Deleted,
];

/// The response to the creation or a change of a promotion.
#[derive(Debug, Serialize)]
struct WrittenJson<'a> {
    #[serde(flatten)]
    promotion: PromotionJson<'a>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Warning>,
    /// These are not `warnings`, because clients of older releases refuse a new code there.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pool_warnings: Vec<PoolWarning>,
}

/// A promotion as read from a replica.
#[derive(Debug, Serialize)]
struct StalePromotionJson<'a> {
    #[serde(flatten)]
    promotion: PromotionJson<'a>,
    stale: StaleJson,
}

/// How far the replica may be behind.
#[derive(Debug, Serialize)]
struct StaleJson {
    applied_index: u64,
    lag_entries: u64,
    /// Time since the last contact with the leader. Null if this replica is the leader or has had
    /// no contact.
    leader_heard_ms: Option<u64>,
}

/// The parameters of a list request.
#[derive(Debug, PartialEq, Eq)]
struct ListQuery {
    filter: PromotionFilter,
    after: Option<PromotionId>,
    limit: usize,
}

/// Creates a promotion.
pub(crate) async fn create(context: &ServerContext, request: ApiRequest<'_>) -> ApiResult {
    Query::parse(request.query)?.finish()?;
    let offer = parse_create(request.body, &context.service)?;
    context.require_protocol(offer.terms.min_protocol_version())?;

    let (view, created) = context
        .service
        .promotion(&offer.promotion_id, offer.create().audited(request.by()))
        .await?;

    let status = if created { 201 } else { 200 };
    let terms = &view.promotion.terms;
    let mut warnings = warnings::of_terms(terms, true);
    warnings.extend(warnings::of_ip_limits(terms));
    Ok(show_written(context, status, &view, warnings).await)
}

async fn show_written(
    context: &ServerContext,
    status: u16,
    view: &PromotionView,
    warnings: Vec<Warning>,
) -> Reply {
    // The state is that of the write, however long it takes to read the pools.
    let conditions = context.service.conditions();
    let pool_warnings = pool_warnings::of_written(&context.service, &view.promotion).await;
    let shape =
        WrittenJson { promotion: PromotionJson::live(view, conditions), warnings, pool_warnings };
    Reply::json(status, &shape)
}

/// Reads a promotion from a replica, with `consistency=stale`. A read without parameters is a
/// [sale request](crate::serving::sale).
pub(crate) async fn get_stale(context: &ServerContext, id: &str, query: Option<&str>) -> ApiResult {
    let promotion_id = parse_stale_read(id, query)?;
    let unknown = || Rejection::new(Code::PromotionNotFound, Some(promotion_id.clone()));
    let replica = context.service.node().replica();
    let read =
        async |id: &PromotionId| replica.stale_promotion(id).await.ok_or_else(Problem::unavailable);

    let stale = read(&promotion_id).await?;
    let mut view = stale.view().ok_or_else(unknown)?;

    let mut pools = Vec::new();
    for pool in &view.promotion.terms.pools {
        pools.push(read(pool).await?.view());
    }
    view.set_pools(&pools);

    let shape = StalePromotionJson {
        promotion: PromotionJson::live(&view, context.service.conditions()),
        stale: StaleJson {
            applied_index: stale.applied_index,
            lag_entries: stale.lag_entries,
            leader_heard_ms: stale.leader_heard_ms,
        },
    };
    Ok(Reply::json(200, &shape))
}

/// Changes a promotion. The body is a merge patch, whatever its content type.
pub(crate) async fn change(
    context: &ServerContext,
    id: &str,
    request: ApiRequest<'_>,
) -> ApiResult {
    let promotion_id = parse_target(id, request.query)?;
    let patch = merge_patch::parse_patch(request.body)?;
    require_version_to_add(&patch)?;

    let (before, view) = merge_patch::change(context, &promotion_id, &patch, request.by()).await?;

    let terms = &view.promotion.terms;
    let mut warnings = warnings::of_terms(terms, patch["price"].is_object());
    if let Some(before) = before {
        warnings.extend(warnings::of_keys(&before.promotion.terms, terms));
    }
    if merge_patch::sets_ip_limit(&patch) {
        warnings.extend(warnings::of_ip_limits(terms));
    }
    Ok(show_written(context, 200, &view, warnings).await)
}

/// Only `expected_version` keeps a retry from adding the units again. The engine cannot require it,
/// because older nodes forward changes without it.
fn require_version_to_add(patch: &Value) -> Result<(), Problem> {
    if patch.get("add_quantity").is_some() && patch["expected_version"].is_null() {
        let detail = "is required with add_quantity, so that a retry cannot count twice: read the \
                      promotion, and send its version; nothing was changed";
        return Err(Problem::invalid("expected_version", detail));
    }
    Ok(())
}

/// Stops a promotion, or resumes it.
pub(crate) async fn stop(
    context: &ServerContext,
    id: &str,
    stopped: bool,
    request: ApiRequest<'_>,
) -> ApiResult {
    let promotion_id = parse_target(id, request.query)?;
    check_no_body(request.body)?;
    run(
        context,
        &promotion_id.clone(),
        Command::StopPromotion { promotion_id, stopped }.audited(request.by()),
    )
    .await
}

/// The body of a call-off. With `refund`, paid orders are cancelled too.
#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct CallOffBody {
    #[serde(default)]
    refund: bool,
}

/// Ends a promotion and cancels its orders.
pub(crate) async fn call_off(
    context: &ServerContext,
    id: &str,
    request: ApiRequest<'_>,
) -> ApiResult {
    let promotion_id = parse_target(id, request.query)?;
    let refund = !request.body.is_empty() && parse::<Object<CallOffBody>>(request.body)?.0.refund;

    context.sale.check_take_over(request.identity, request.trace.intent)?;
    let is_recovery = context.sale.is_recovery(request.trace.intent);
    let call_off = CallOffRequest { refund, by: request.by(), is_recovery };

    let called_off = context.service.call_off(&promotion_id, call_off).await?;
    let body = CallOffProgressJson {
        promotion: PromotionJson::live(&called_off.view, context.service.conditions()),
        done: called_off.is_done,
    };
    Ok(Reply::json(200, &body))
}

/// Deletes a promotion.
pub(crate) async fn delete(
    context: &ServerContext,
    id: &str,
    request: ApiRequest<'_>,
) -> ApiResult {
    let promotion_id = parse_target(id, request.query)?;
    check_no_body(request.body)?;
    run(
        context,
        &promotion_id.clone(),
        Command::DeletePromotion { promotion_id }.audited(request.by()),
    )
    .await
}

/// Discards a promotion that never had an order, which frees its id.
pub(crate) async fn discard(
    context: &ServerContext,
    id: &str,
    request: ApiRequest<'_>,
) -> ApiResult {
    let promotion_id = parse_target(id, request.query)?;
    check_no_body(request.body)?;
    let command = Command::DiscardPromotion { promotion_id: promotion_id.clone() };
    run(context, &promotion_id, command.audited(request.by())).await
}

/// Lists promotions in the order of their ids.
pub(crate) async fn list(context: &ServerContext, query: Option<&str>) -> ApiResult {
    let ListQuery { filter, after, limit } = parse_list(query)?;

    // Fetch one extra promotion to learn whether there is a next page.
    let found = context.service.find_promotions(&filter, after, limit + 1).await?;

    let mut views = found.views;
    let count_fitting = count_fitting(&views).min(limit);
    let has_more = views.len() > count_fitting;
    views.truncate(count_fitting);

    let conditions = context.service.conditions();
    let page = PromotionsPage {
        promotions: views.iter().map(|view| PromotionJson::live(view, conditions)).collect(),
        next: if has_more {
            views.last().map(|view| view.promotion.id.to_string())
        } else {
            found.resume_after.map(|id| id.to_string())
        },
    };
    Ok(Reply::json(200, &page))
}

/// How many of these promotions fit in one response. Always at least one.
fn count_fitting(views: &[PromotionView]) -> usize {
    let mut bytes = 0;
    let fits = |view: &&PromotionView| {
        bytes += PROMOTION_BYTES
            + view.promotion.terms.sku_ids.iter().map(|sku_id| sku_id.len() + 3).sum::<usize>();
        bytes <= LIST_BYTES_MAX
    };
    views.iter().take_while(fits).count().max(1)
}

async fn run(context: &ServerContext, promotion_id: &PromotionId, command: Command) -> ApiResult {
    let (view, _) = context.service.promotion(promotion_id, command).await?;
    let promotion = PromotionJson::live(&view, context.service.conditions());
    Ok(Reply::json(200, &promotion))
}

fn parse_target(id: &str, query: Option<&str>) -> Result<PromotionId, Problem> {
    let promotion_id = path_id("promotion_id", id)?;
    Query::parse(query)?.finish()?;
    Ok(promotion_id)
}

fn parse_stale_read(id: &str, query: Option<&str>) -> Result<PromotionId, Problem> {
    let promotion_id = path_id("promotion_id", id)?;
    let mut query = Query::parse(query)?;
    if let Some(text) = query.take("consistency").filter(|text| text != "stale") {
        let detail = format!("{text:?} is not known: omit it, or use stale");
        return Err(Problem::invalid("consistency", &detail));
    }
    query.finish()?;
    Ok(promotion_id)
}

/// Takes the `state` filter from the query.
pub(super) fn take_state(query: &mut Query<'_>) -> Result<Option<PromotionState>, Problem> {
    let state = |text: String| {
        let known = STATES.into_iter().find(|state| state.as_str() == text);
        let states = STATES.map(PromotionState::as_str).join(", ");
        known.ok_or_else(|| Problem::invalid("state", &format!("{text:?} is not one of {states}")))
    };
    query.take("state").map(state).transpose()
}

fn parse_list(query: Option<&str>) -> Result<ListQuery, Problem> {
    let mut query = Query::parse_with_repeats(query, &["promotion_id", "pool"])?;
    let (from, to) = query.take_period()?;
    let text = query.take("search").unwrap_or_default().to_lowercase();
    let search = PromotionSearch { from, to, text };
    let filter = PromotionFilter {
        search: (search != PromotionSearch::default()).then_some(search),
        state: take_state(&mut query)?,
        ids: query.take_ids("promotion_id")?,
        pools: query.take_ids("pool")?,
        sku_id: query.take("sku_id"),
    };

    if let Some(sku_id) = &filter.sku_id {
        check_id(sku_id).map_err(|error| Problem::invalid("sku_id", &error.to_string()))?;
    }

    let after = query.take_id("after")?;
    let limit = query.take_number("limit", 1, LIST_MAX, LIST_DEFAULT)?;
    query.finish()?;

    let limit = usize::try_from(limit).expect("at most 1000");
    Ok(ListQuery { filter, after, limit })
}

#[cfg(test)]
mod tests {
    use hyper::Method;
    use qiang_api::Route;

    use super::*;
    use crate::serving::sale::is_sale_request;

    #[test]
    fn a_list_takes_a_state_a_cursor_and_a_limit() {
        let all = ListQuery { filter: PromotionFilter::default(), after: None, limit: 100 };
        assert_eq!(parse_list(None).unwrap(), all);
        let some = parse_list(Some("state=sold_out&after=A&limit=1000")).unwrap();
        let after = Some(PromotionId::new("A").unwrap());
        assert_eq!(
            some,
            ListQuery {
                filter: PromotionFilter {
                    state: Some(PromotionState::SoldOut),
                    ..PromotionFilter::default()
                },
                after,
                limit: 1000
            }
        );
    }

    #[test]
    fn invalid_list_parameters_are_named() {
        for (field, query) in [
            ("state", "state=asleep"),
            ("state", "state="),
            ("limit", "limit=0"),
            ("limit", "limit=1001"),
            ("limit", "limit=many"),
            ("from", "from=Monday"),
            ("after", "after=a%0Ab"),
            ("pool", "pool="),
            ("colour", "colour=red"),
        ] {
            assert_eq!(parse_list(Some(query)).unwrap_err().field(), field, "{query}");
        }
        assert_eq!(parse_target("A", Some("x=1")).unwrap_err().field(), "x");
    }

    #[test]
    fn a_read_is_linearizable_unless_stale_is_requested() {
        let is_linearizable = |query| is_sale_request(Route::Promotion("A"), &Method::GET, query);
        assert!(is_linearizable(None) && is_linearizable(Some("&")));
        assert!(!is_linearizable(Some("consistency=stale")));
        let consistency = |query| parse_stale_read("A", query);
        consistency(Some("consistency=stale")).unwrap();
        for (field, query) in [
            ("consistency", "consistency="),
            ("consistency", "consistency=fresh"),
            ("colour", "consistency=stale&colour=red"),
        ] {
            assert_eq!(consistency(Some(query)).unwrap_err().field(), field, "{query}");
        }
    }
}
