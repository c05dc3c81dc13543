//! Finds the sales that a new sale of a plan may repeat: those in no plan, and those of other
//! plans. Either may be the same sale, from before its row was moved or its file was renamed. So
//! may a sale of its own plan that has just ended.
//!
//! Invariant: a line is compared with a bounded number of sales for each of its SKUs.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};

use qiang_api::Problem;
use qiang_api::reply::plan_view::{OtherSale, PlannedJson};
use qiang_api::reply::time::Time;
use qiang_api::request::offer::Offer;
use qiang_engine::ids::PlanName;
use qiang_engine::promotion::{Promotion, PromotionState, Terms};
use qiang_engine::{PromotionId, UnixMs};

use super::import::{LineOutcome, LineResult, Relations};
use super::plans::json_of;
use crate::serving::ServerContext;

/// The most sales of each kind that one line lists.
const LISTED_MAX: usize = 8;

/// A line is compared with this many sales of other plans before its start, and as many after it.
/// It lists as many ended sales, which covers a day of hourly slots.
const NEIGHBOURS_MAX: usize = 32;

/// The longest day, which a change of the clocks makes. Sales that are further apart share no day
/// in any time zone. The caller knows the zone, and picks those on the same days.
const DAY_MS_MAX: u64 = 25 * 3_600_000;

/// A sale of another plan.
type PlannedSale<'a> = (&'a Promotion, PlanName);

/// Notes the other sales on each line that creates a promotion. `known` has the promotions of the
/// lines' SKUs. Returns those of them that the plan could prune.
pub(super) async fn note(
    context: &ServerContext,
    plan: &PlanName,
    offers: &[Offer],
    known: &[Promotion],
    results: &mut [(LineResult, Relations)],
) -> Result<HashSet<PromotionId>, Problem> {
    let now = context.service.now();
    let named: HashSet<&PromotionId> = offers.iter().map(|offer| &offer.promotion_id).collect();
    let open: Vec<&Promotion> = known
        .iter()
        .filter(|promotion| {
            promotion.closed.is_none() && promotion.terms.ends_at.is_none_or(|end| end > now)
        })
        .filter(|promotion| !named.contains(&promotion.id))
        .collect();

    let ids: Vec<&PromotionId> = open.iter().map(|promotion| &promotion.id).collect();
    let found = context.service.find_planned(&ids).await;

    let mut unplanned: HashMap<&String, Vec<&PromotionId>> = HashMap::new();
    let mut planned: HashMap<&String, Vec<PlannedSale<'_>>> = HashMap::new();
    let mut prunable = HashSet::new();
    for (sale, found) in open.into_iter().zip(found) {
        let found = found?;
        let is_coming = sale.terms.starts_at > Some(now);
        let is_unkept = found.statement.as_ref().is_some_and(|statement| !statement.is_kept);
        let owner = found.statement.map(|statement| statement.plan);
        if owner.as_ref() == Some(plan) && is_unkept && is_coming && !found.has_had_order {
            prunable.insert(sale.id.clone());
        }

        for sku in &sale.terms.sku_ids {
            match &owner {
                None if is_coming => {
                    unplanned.entry(sku).or_default().push(&sale.id);
                }
                Some(owner) if owner != plan => {
                    planned.entry(sku).or_default().push((sale, owner.clone()));
                }
                _ => {}
            }
        }
    }

    for sales in planned.values_mut() {
        sales.sort_by_key(|(sale, _)| sale.terms.starts_at);
    }

    for (offer, (result, relations)) in offers.iter().zip(results) {
        if matches!(result, Ok(LineOutcome::Valid)) {
            let skus = &offer.terms.sku_ids;
            let others: BTreeSet<_> = skus
                .iter()
                .filter_map(|sku| unplanned.get(sku))
                .flatten()
                .take(LISTED_MAX)
                .copied()
                .collect();
            relations.plan.unplanned = others.into_iter().map(ToString::to_string).collect();

            let others = skus.iter().filter_map(|sku| planned.get(sku));
            relations.plan.other_sales = nearest(&offer.terms, others.map(Vec::as_slice));
        }
    }
    Ok(prunable)
}

/// Notes the plan's sales that may have ended today with orders, on each line that creates a sale
/// of their SKUs and may start today.
pub(super) async fn note_ended(
    context: &ServerContext,
    plan: &PlanName,
    offers: &[Offer],
    known: &[Promotion],
    results: &mut [(LineResult, Relations)],
) -> Result<(), Problem> {
    let now = context.service.now();
    let mut recent: Vec<&Promotion> = known
        .iter()
        .filter(|sale| sale.state(now) == PromotionState::Ended)
        .filter(|sale| sale.terms.ends_at.is_none_or(|end| now.ms_since(end) < DAY_MS_MAX))
        .collect();
    recent.sort_by_key(|sale| Reverse(sale.terms.ends_at));

    let ids: Vec<&PromotionId> = recent.iter().map(|sale| &sale.id).collect();
    let mut ended: HashMap<String, Vec<PlannedJson>> = HashMap::new();
    for found in context.service.find_planned(&ids).await {
        let found = found?;
        let is_unlisted = found
            .statement
            .as_ref()
            .is_some_and(|statement| statement.plan == *plan && statement.is_over(now));
        if is_unlisted
            && found.has_had_order
            && let Some(sale) = json_of(&found, now)
        {
            for sku in &sale.planned_sku_ids {
                ended.entry(sku.clone()).or_default().push(sale.clone());
            }
        }
    }

    for (offer, (result, relations)) in offers.iter().zip(results) {
        let is_soon = offer.terms.starts_at.is_none_or(|start| start.ms_since(now) < DAY_MS_MAX);
        if is_soon && matches!(result, Ok(LineOutcome::Valid)) {
            let sales = offer.terms.sku_ids.iter().filter_map(|sku| ended.get(sku)).flatten();
            relations.plan.ended_sales = sales.take(NEIGHBOURS_MAX).cloned().collect();
        }
    }
    Ok(())
}

/// The sales that are nearest in time to a line. Each list is sorted by start.
fn nearest<'a, 'b: 'a>(
    line: &Terms,
    lists: impl Iterator<Item = &'a [PlannedSale<'b>]>,
) -> Vec<OtherSale> {
    let pause_ms = |earlier: &Terms, later: &Terms| {
        let end = earlier.ends_at.unwrap_or(UnixMs(u64::MAX));
        later.starts_at.unwrap_or_default().ms_since(end)
    };

    let mut near = BTreeSet::new();
    for sales in lists {
        let at = sales.partition_point(|(sale, _)| sale.terms.starts_at < line.starts_at);
        let neighbours =
            &sales[at.saturating_sub(NEIGHBOURS_MAX)..sales.len().min(at + NEIGHBOURS_MAX)];
        for (sale, plan) in neighbours {
            let terms = &*sale.terms;
            let apart_ms = pause_ms(line, terms).max(pause_ms(terms, line));
            if apart_ms < DAY_MS_MAX {
                near.insert((apart_ms, &sale.id, plan, terms.starts_at, terms.ends_at));
            }
        }
    }

    near.into_iter()
        .take(LISTED_MAX)
        .map(|(_, id, plan, start, end)| OtherSale {
            plan: plan.to_string(),
            promotion_id: id.to_string(),
            starts_at: start.map(Time),
            ends_at: end.map(Time),
        })
        .collect()
}
