//! `/v1/plans/{plan}`: lists a plan's promotions, and prunes, keeps or forgets some of them. It
//! also stores year marks.
//!
//! Invariant: an action changes only promotions of the named plan, and can be repeated.

use std::sync::Arc;

use qiang_api::Problem;
use qiang_api::reply::plan_view::{
    DISCARDED, PlanAction, PlanActionResult, PlanPage, PlannedJson, YEAR_MARK_PREFIX,
};
use qiang_api::reply::response::{ApiResult, Reply};
use qiang_api::reply::time::Time;
use qiang_api::request::json::{Object, parse};
use qiang_api::request::query::{Query, check_in_path, path_id};
use qiang_engine::command::PlanCommand;
use qiang_engine::ids::PlanName;
use qiang_engine::plan::{PlannedPromotion, Statement};
use qiang_engine::{Command, PromotionId, Refusal, UnixMs};
use qiang_sheets::plan::Planned;
use serde::Deserialize;

use crate::service::import::PoolOrder;
use crate::serving::{ApiRequest, ServerContext};

/// The most promotions in one action. Each discard briefly stops all shards.
const ACTION_IDS_MAX: usize = 1000;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ActionBody {
    action: PlanAction,
    promotion_ids: Vec<PromotionId>,
}

/// Takes the `plan` parameter of an import.
pub(super) fn take_plan(query: &mut Query<'_>) -> Result<Option<PlanName>, Problem> {
    let plan: Option<PlanName> = query.take_id("plan")?;
    check_in_path("plan", plan.as_ref().map_or("", PlanName::as_str))?;
    Ok(plan)
}

pub(crate) async fn list(context: &ServerContext, plan: &str, query: Option<&str>) -> ApiResult {
    let mut query = Query::parse(query)?;
    let after = query.take_id("after")?;
    query.finish()?;

    let (promotions, next) = page(context, &path_id("plan", plan)?, after).await?;
    let next = next.map(|id| id.to_string());
    Ok(Reply::json(200, &PlanPage { promotions, next }))
}

/// All pages of a plan.
pub(super) async fn read_all(context: &ServerContext, plan: &PlanName) -> Result<Planned, Problem> {
    let mut planned = Planned::new();
    let mut after = None;
    loop {
        let (promotions, next) = page(context, plan, after).await?;
        planned.extend(promotions.into_iter().map(|json| (json.promotion_id.clone(), json)));
        after = next;
        if after.is_none() {
            return Ok(planned);
        }
    }
}

async fn page(
    context: &ServerContext,
    plan: &PlanName,
    after: Option<PromotionId>,
) -> Result<(Vec<PlannedJson>, Option<PromotionId>), Problem> {
    let (found, next) = context.service.plan_page(plan, after).await?;
    let now = context.service.now();
    Ok((found.iter().filter_map(|planned| json_of(planned, now)).collect(), next))
}

pub(super) fn json_of(found: &PlannedPromotion, now: UnixMs) -> Option<PlannedJson> {
    let statement = found.statement.as_ref()?;
    let promotion = found.promotion.as_ref();
    let terms = promotion.map_or(&statement.terms, |promotion| &promotion.terms);
    let state = promotion.map_or(DISCARDED, |promotion| promotion.state(now).as_str());

    Some(PlannedJson {
        promotion_id: found.id.to_string(),
        state: state.to_owned(),
        starts_at: terms.starts_at.map(Time),
        ends_at: terms.ends_at.map(Time),
        pools: terms.pools.iter().map(ToString::to_string).collect(),
        has_orders: found.has_had_order,
        kept: statement.is_kept,
        planned_sku_ids: statement.terms.sku_ids.clone(),
        planned_starts_at: statement.terms.starts_at.map(Time),
        planned_quantity: statement.quantity,
        planned_promotion_cents: statement.terms.price.as_ref().map(|price| price.promotion_cents),
        planned_original_cents: statement.terms.price.as_ref().map(|price| price.original_cents),
    })
}

pub(crate) async fn act(context: &ServerContext, plan: &str, request: ApiRequest<'_>) -> ApiResult {
    let plan: PlanName = path_id("plan", plan)?;
    Query::parse(request.query)?.finish()?;
    let Object(body) = parse::<Object<ActionBody>>(request.body)?;
    if body.promotion_ids.len() > ACTION_IDS_MAX {
        let reason = format!("has more than {ACTION_IDS_MAX} ids: send them in parts");
        return Err(Problem::invalid("promotion_ids", &reason));
    }

    let service = &context.service;
    let found = service
        .find_planned(&Vec::from_iter(&body.promotion_ids))
        .await
        .into_iter()
        .collect::<Result<Vec<_>, _>>()?;

    // A new year mark has no stored statement yet, so it gets an empty one.
    let remembers = body.action == PlanAction::Remember;
    let mark = remembers.then(|| Statement {
        plan: plan.clone(),
        quantity: 0,
        terms: Arc::default(),
        is_kept: false,
        version: 1,
    });

    let mut skipped = Vec::new();
    let mut commands = Vec::new();
    for planned in &found {
        let statement =
            planned.statement.as_ref().or(mark.as_ref()).filter(|statement| statement.plan == plan);
        let command = statement
            .and_then(|statement| command_for(body.action, planned, statement, service.now()));

        // A retry finds that the first attempt has removed the statement.
        let is_done = !remembers
            && planned.statement.is_none()
            && (planned.promotion.is_none() || body.action == PlanAction::Forget);

        if let Some((statement, command)) = statement.zip(command) {
            let terms =
                planned.promotion.as_ref().map_or(&statement.terms, |promotion| &promotion.terms);
            commands.push((&planned.id, &**terms, command.audited(request.by())));
        } else if !is_done {
            skipped.push(planned.id.to_string());
        }
    }

    for result in service.change_each(commands, PoolOrder::MembersFirst).await {
        match result {
            Ok(_) => {}
            Err(Refusal::Rejected(rejection)) => {
                skipped.extend(rejection.promotion_id.map(|id| id.to_string()));
            }
            Err(refusal) => return Err(refusal.into()),
        }
    }

    Ok(Reply::json(200, &PlanActionResult { skipped }))
}

/// `None` if it is too late to prune, or an id to remember is no year mark. The engine refuses to
/// discard a promotion that is in use.
fn command_for(
    action: PlanAction,
    found: &PlannedPromotion,
    statement: &Statement,
    now: UnixMs,
) -> Option<Command> {
    match (action, &found.promotion) {
        (PlanAction::Remember, promotion) => {
            let is_mark = promotion.is_none() && found.id.as_str().starts_with(YEAR_MARK_PREFIX);
            is_mark.then(|| PlanCommand::write(found, Some(statement.clone()), None))
        }
        (PlanAction::Keep, _) => {
            let kept =
                Statement { is_kept: true, version: found.next_version(), ..statement.clone() };
            Some(PlanCommand::write(found, Some(kept), None))
        }
        (PlanAction::Prune, Some(promotion)) => {
            let promotion_id = found.id.clone();
            let discard = Command::DiscardPromotion { promotion_id };
            let is_coming = promotion.terms.starts_at > Some(now);
            is_coming.then(|| PlanCommand::write(found, None, Some(discard)))
        }
        (PlanAction::Prune | PlanAction::Forget, _) => Some(PlanCommand::write(found, None, None)),
    }
}
