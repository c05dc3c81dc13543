//! The check of the coming promotions, and of the prices and pools of the running ones. It includes
//! the hints of the console's calendar.
//!
//! Invariant: a mistake in a running promotion is only a warning, so it changes no exit code.

use std::collections::{BTreeMap, BTreeSet};

use qiang_api::reply::checks_view::CheckView;
use qiang_api::reply::pool_warning::{NOT_STARTED, PoolWarning};
use qiang_api::reply::promotion_view::PromotionJson;
use qiang_api::reply::time::Time;
use qiang_api::request::offer::Offer;
use qiang_engine::promotion::{Promotion, PromotionState, PromotionView, Terms};
use qiang_engine::{PromotionId, Refusal, UnixMs};
use qiang_sheets::warnings::Warning;
use serde_json::json;

use super::blocked::Blocked;
use super::comparison::Comparison;
use super::findings::{Findings, list};
use crate::http::routes::promotions::pool_warnings::{self, Pools};
use crate::http::routes::promotions::same_sku::overlaps;
use crate::service::Service;

/// A promotion is coming if it starts within this time: today, or at any time tomorrow.
const COMING_WITHIN_MS: u64 = 48 * 3_600_000;

/// How many promotions are read at a time. Each page has its own deadline.
const PAGE_SIZE: usize = 1_000;

/// How many ended promotions are compared. They accumulate, and the console repeats the check.
const ENDED_MAX: usize = 500;

const FIND_CAUSE: &str = "Find the cause with `qiang status`, and check again";
const CORRECT: &str = "Correct it with `qiang promo update`";
pub(super) const START_POOL_EARLIER: &str = "Start the pool earlier";

pub(super) async fn check(service: &Service) -> CheckView {
    let mut found = Findings::default();
    let count = examine(service, &mut found).await.unwrap_or_else(|_| {
        found.fail("they cannot be read", FIND_CAUSE);
        0
    });
    let detail = format!(
        "no likely mistake in the promotions of the next 48 hours ({count}), or in a running sale's price"
    );
    found.into_check("promotions", detail)
}

/// Adds the findings. Returns the number of the coming promotions.
async fn examine(service: &Service, found: &mut Findings) -> Result<usize, Refusal> {
    let (coming, comparison) = read_coming(service).await?;
    let pools = coming.iter().flat_map(|view| &view.promotion.terms.pools);
    let pools = read_by_ids(service, pools.cloned().collect()).await?;
    let overlapping = read_overlaps(service, &coming).await?;

    let now = service.now();
    let mut sales_by_warning: BTreeMap<Warning, Vec<String>> = BTreeMap::new();
    let mut late_pools = Vec::new();
    let mut blocked = Blocked::new(service.conditions());
    for (view, others) in coming.iter().zip(overlapping) {
        let id = &view.promotion.id;
        if view.promotion.stopped {
            let remedy = "Run `qiang promo resume`, or delete the promotion";
            found.fail(format!("{id} is stopped, so it will not start"), remedy);
        }

        // A pool only holds the stock of its members.
        if pools.contains_key(id) {
            continue;
        }

        blocked.add_coming(view);
        if view.available() == 0 {
            let remedy = "Add stock to it or to its pools";
            found.fail(format!("{id} has no units to sell"), remedy);
        }

        for warning in pool_warnings::of(&view.promotion, &pools, now) {
            // Scripts rely on the exit code, which has never been a failure for a late pool.
            if warning.code == NOT_STARTED {
                late_pools.push((id, warning));
            } else {
                found.fail(format!("{id} {warning}"), "Resume or extend the pool");
            }
        }

        let is_limited = view
            .promotion
            .terms
            .pools
            .iter()
            .filter_map(|pool| pools.get(pool))
            .any(|pool| pool.terms.limits.per_pin.is_some());

        let promotion = json!(PromotionJson::new(view, now));
        let mut warnings = Warning::all_of(&promotion, Time(now).timestamp());
        if !others.is_empty() {
            warnings.push(Warning::Overlaps);
        }
        for warning in warnings {
            match warning {
                Warning::NoLimitPerPin if is_limited => {}
                Warning::PriceAboveOriginal => found.fail(format!("{id} {warning}"), CORRECT),
                _ => sales_by_warning.entry(warning).or_default().push(id.to_string()),
            }
        }

        // Other requests share this thread.
        tokio::task::consume_budget().await;
    }

    let comparison = add_started(service, comparison, &mut sales_by_warning, &mut blocked).await;
    blocked.report(found);

    // A missing limit is often intended, so it comes last.
    let unlimited = sales_by_warning.remove(&Warning::NoLimitPerPin);
    for (warning, ids) in sales_by_warning {
        found.summarise(format!("{} {warning}", subject(&ids)), CORRECT);
    }
    match comparison {
        Ok(comparison) => comparison.report(found),
        Err(_) => found.summarise("the running promotions cannot be read", FIND_CAUSE),
    }
    if let Some(detail) = late_pool_finding(&late_pools) {
        found.summarise(detail, START_POOL_EARLIER);
    }
    if let Some(ids) = unlimited {
        found.summarise(format!("{} {}", subject(&ids), Warning::NoLimitPerPin), CORRECT);
    }

    Ok(coming.len())
}

/// Names one or more sales as the subject of a warning, whose verb is singular.
pub(super) fn subject(sales: &[String]) -> String {
    let names = list(sales.iter().map(String::as_str)).unwrap_or_default();
    if sales.len() > 1 { format!("each of {names}") } else { names }
}

/// Names the sales that end before a pool of theirs starts, and those pools.
fn late_pool_finding(late_pools: &[(&PromotionId, PoolWarning)]) -> Option<String> {
    let (_, first) = late_pools.first()?;
    if late_pools.iter().all(|(_, warning)| warning.pool == first.pool) {
        let ids: Vec<String> = late_pools.iter().map(|(id, _)| id.to_string()).collect();
        return Some(format!("{} {first}", subject(&ids)));
    }

    let sales: Vec<String> =
        late_pools.iter().map(|(id, warning)| format!("{id} ({})", warning.pool)).collect();
    Some(format!("{} ends before its pool starts", subject(&sales)))
}

/// Reads the coming promotions. The comparison gets all scheduled and stopped ones.
async fn read_coming(service: &Service) -> Result<(Vec<PromotionView>, Comparison), Refusal> {
    let now = service.now().0;
    let mut coming = Vec::new();
    let mut comparison = Comparison::default();
    let visit = |view: PromotionView| {
        let starts_at = view.promotion.terms.starts_at;
        let is_coming = starts_at.is_some_and(|at| (now..now + COMING_WITHIN_MS).contains(&at.0));
        comparison.add_open(&view.promotion, is_coming);
        if is_coming {
            coming.push(view);
        }
    };

    let states = [PromotionState::Scheduled, PromotionState::Stopped];
    visit_all(service, states, visit).await?;
    Ok((coming, comparison))
}

/// Adds the running promotions and one page of the ended ones to the comparison, and the mistakes
/// in the running sales to `sales_by_warning` and `blocked`.
async fn add_started(
    service: &Service,
    mut comparison: Comparison,
    sales_by_warning: &mut BTreeMap<Warning, Vec<String>>,
    blocked: &mut Blocked,
) -> Result<Comparison, Refusal> {
    use PromotionState::{Active, Ended, SoldOut};

    let now = service.now();
    let mut mistakes = Vec::new();
    let add = |view: PromotionView| {
        let promotion = &view.promotion;
        let is_active = view.state(now) == Active;
        comparison.add_open(promotion, is_active);
        if is_active {
            blocked.add_running(&view);
        }

        // A price that is far too low sells out at once. Its unpaid units can still be sold again.
        if (is_active || promotion.counters.held > 0)
            && let Some(warning) = price_warning(&promotion.terms, now)
        {
            mistakes.push((promotion.id.clone(), warning));
        }
    };
    visit_all(service, [Active, SoldOut], add).await?;

    // Ended promotions only show what is usual, so the comparison can do without them.
    let ended = service.list_promotions(Some(Ended), None, ENDED_MAX).await;
    for view in ended.unwrap_or_default() {
        comparison.add_ended(&view.promotion);
    }

    // No buyer pays the price of a pool.
    for (id, warning) in mistakes {
        if !comparison.is_pool(&id) {
            sales_by_warning.entry(warning).or_default().push(id.to_string());
        }
    }
    Ok(comparison)
}

/// The likely mistake in the price of these terms, if there is one.
fn price_warning(terms: &Terms, now: UnixMs) -> Option<Warning> {
    let price = terms.price.as_ref()?;
    let promotion = json!({
        "price": {"original_cents": price.original_cents, "promotion_cents": price.promotion_cents}
    });

    Warning::all_of(&promotion, Time(now).timestamp())
        .into_iter()
        .find(|warning| matches!(warning, Warning::PriceAboveOriginal | Warning::PriceNearZero))
}

/// Reads all promotions in these states, and returns the wanted ones.
pub(super) async fn read_all(
    service: &Service,
    states: [PromotionState; 2],
    is_wanted: impl Fn(&Promotion) -> bool,
) -> Result<Vec<PromotionView>, Refusal> {
    let mut views = Vec::new();
    let keep = |view: PromotionView| {
        if is_wanted(&view.promotion) {
            views.push(view);
        }
    };
    visit_all(service, states, keep).await?;
    Ok(views)
}

/// Visits all promotions in these states.
async fn visit_all(
    service: &Service,
    states: [PromotionState; 2],
    mut visit: impl FnMut(PromotionView),
) -> Result<(), Refusal> {
    for state in states {
        let mut after = None;
        loop {
            let page = service.list_promotions(Some(state), after, PAGE_SIZE).await?;
            after = page.get(PAGE_SIZE - 1).map(|view| view.promotion.id.clone());
            page.into_iter().for_each(&mut visit);
            if after.is_none() {
                break;
            }
        }
    }
    Ok(())
}

async fn read_by_ids(service: &Service, ids: BTreeSet<PromotionId>) -> Result<Pools, Refusal> {
    let mut promotions = Pools::new();
    for found in service.find_by_id(&Vec::from_iter(ids)).await {
        promotions.extend(found?.map(|promotion| (promotion.id.clone(), promotion)));
    }
    Ok(promotions)
}

/// For each of the `coming` promotions, others that sell one of its SKUs at the same time.
async fn read_overlaps(
    service: &Service,
    coming: &[PromotionView],
) -> Result<Vec<Vec<String>>, Refusal> {
    let offer = |view: &PromotionView| Offer {
        promotion_id: view.promotion.id.clone(),
        quantity: view.promotion.counters.original,
        terms: Box::new(Terms::clone(&view.promotion.terms)),
    };
    let offers: Vec<Offer> = coming.iter().map(offer).collect();

    let skus: BTreeSet<&str> =
        offers.iter().flat_map(|offer| &offer.terms.sku_ids).map(String::as_str).collect();
    let known = service.promotions_of_skus(&skus).await?;
    Ok(overlaps(&offers, &known, service.now()))
}
