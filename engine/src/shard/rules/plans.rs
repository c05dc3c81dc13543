//! Decides the commands of plans.
//!
//! Invariant: a statement and the change of its promotion are in one log entry, or neither is made.

use super::checks::reject;
use super::shard_set::{Decision, Records, ShardSet};
use crate::ids::{PlanName, PromotionId, ShardIndex, UnixMs};
use crate::limits::{PLAN_PAGE_BYTES, PROMOTIONS_SCAN_BUDGET};
use crate::log::record::FlowRecord;
use crate::model::command::{Answer, Code, PlanCommand, Rejection};
use crate::model::plan::{PlannedPromotion, StatementChanged};
use crate::shard::state::plans::Plans;
use crate::shard::state::promotions::Promotions;
use crate::shard::{DecisionContext, Shard};

pub(super) fn decide(
    shards: &ShardSet<'_>,
    shard_index: ShardIndex,
    command: &PlanCommand,
    context: &DecisionContext,
) -> Result<Decision, Rejection> {
    let Shard { plans, promotions, .. } = shards.shard(shard_index);
    match command {
        PlanCommand::Get(id) => Ok(Decision::Answer(Answer::Planned {
            found: vec![find(plans, promotions, id)],
            next: None,
        })),
        PlanCommand::List { plan, after } => {
            let page = page(plans, promotions, plan, after.clone(), context.now);
            Ok(Decision::Answer(page))
        }

        PlanCommand::Write { promotion_id, expected_version, statement, command } => {
            let before = plans.get(promotion_id);
            let version = before.map(|statement| statement.version);
            if version != *expected_version {
                let version = version.unwrap_or(0);
                return reject(Code::VersionConflict { version }, Some(promotion_id));
            }

            let decided =
                command.as_ref().map(|command| shards.decide(shard_index, command, context));
            let mut records = match decided.transpose()? {
                Some(Decision::Records(records) | Decision::Paid(records, _)) => records,
                Some(Decision::Answer(_)) | None => Records::new(),
            };

            let changed = StatementChanged {
                promotion_id: promotion_id.clone(),
                before: before.cloned(),
                after: statement.clone(),
                at: context.now,
            };
            records.push((shard_index, FlowRecord::PromotionPlanned(Box::new(changed))));
            Ok(Decision::Records(records))
        }
    }
}

fn find(plans: &Plans, promotions: &Promotions, id: &PromotionId) -> PlannedPromotion {
    let number = promotions.number_of(id);
    PlannedPromotion {
        id: id.clone(),
        statement: plans.get(id).cloned(),
        promotion: number.map(|number| promotions[number].clone()),
        has_had_order: number.is_some_and(|number| promotions.has_had_order(number)),
    }
}

fn page(
    plans: &Plans,
    promotions: &Promotions,
    plan: &PlanName,
    after: Option<PromotionId>,
    now: UnixMs,
) -> Answer {
    let mut found = Vec::new();
    let mut bytes = 0;
    for (scanned, id) in (1..).zip(plans.ids_after(plan, after)) {
        let planned = find(plans, promotions, id);
        let is_over = planned.statement.as_ref().is_some_and(|statement| statement.is_over(now));

        // No purge removes the statement of a discarded promotion, so the importer must see it.
        if !is_over || planned.is_open(now) || planned.promotion.is_none() {
            bytes += planned
                .promotion
                .iter()
                .flat_map(|promotion| [&promotion.terms, &promotion.created_terms])
                .chain(planned.statement.iter().map(|statement| &statement.terms))
                .map(|terms| terms.bytes())
                .sum::<usize>();
            found.push(planned);
        }

        if scanned == PROMOTIONS_SCAN_BUDGET || bytes >= PLAN_PAGE_BYTES {
            let next = Some(id.clone());
            return Answer::Planned { found, next };
        }
    }
    Answer::Planned { found, next: None }
}

/// The record that removes the statement of a promotion that retention purges. A statement whose
/// end is still to come stays, or else the next import would create the promotion again.
pub(crate) fn statement_purge(shard: &Shard, purge: &FlowRecord) -> Option<FlowRecord> {
    let FlowRecord::PromotionForgotten { promotion, at } = purge else {
        return None;
    };
    let statement = shard.plans.get(&promotion.id).filter(|statement| statement.is_over(*at))?;
    Some(FlowRecord::PromotionPlanned(Box::new(StatementChanged {
        promotion_id: promotion.id.clone(),
        before: Some(statement.clone()),
        after: None,
        at: *at,
    })))
}
