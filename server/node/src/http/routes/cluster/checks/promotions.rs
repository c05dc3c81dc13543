//! The check of the coming promotions. It gives the same hints as an import.

use qiang_api::reply::checks_view::CheckView;
use qiang_api::reply::promotion_view::PromotionJson;
use qiang_api::reply::time::Time;
use qiang_engine::UnixMs;
use qiang_engine::promotion::{PromotionState, PromotionView};
use qiang_sheets::warnings::Warning;
use serde_json::json;

use super::findings::Findings;
use crate::service::Service;

/// A promotion is coming if it starts within this time: today, or at any time tomorrow.
const COMING_WITHIN_MS: u64 = 48 * 3_600_000;

/// The most scheduled promotions, and the most stopped ones, that one check reads.
const READ_MAX: usize = 10_000;

pub(super) async fn check(service: &Service) -> CheckView {
    let list = |state| service.list_promotions(Some(state), None, READ_MAX + 1);
    let lists = tokio::try_join!(
        list(PromotionState::Scheduled),
        list(PromotionState::Stopped)
    );
    let mut found = Findings::default();
    let Ok((scheduled, stopped)) = lists else {
        found.fail(
            "they cannot be read",
            "Check again when the cluster has a leader",
        );
        return found.into_check("promotions", "");
    };
    if scheduled.len().max(stopped.len()) > READ_MAX {
        let detail = format!("only the first {READ_MAX} were read");
        found.warn(detail, "Check the others on the console's Calendar page");
    }
    let now = service.now();
    let is_coming = |view: &&PromotionView| {
        let starts_at = view.promotion.terms.starts_at;
        starts_at.is_some_and(|at| (now.0..now.0 + COMING_WITHIN_MS).contains(&at.0))
    };
    let coming: Vec<_> = scheduled.iter().chain(&stopped).filter(is_coming).collect();
    for view in &coming {
        examine(view, now, &mut found);
        // Other requests share this thread.
        tokio::task::consume_budget().await;
    }
    let detail = format!(
        "no likely mistake in the {} of the next 48 hours",
        coming.len()
    );
    found.into_check("promotions", detail)
}

fn examine(view: &PromotionView, now: UnixMs, found: &mut Findings) {
    let id = &view.promotion.id;
    if view.promotion.stopped {
        let remedy = "Run `qiang promo resume`, or delete the promotion";
        found.fail(format!("{id} is stopped, so it will not start"), remedy);
    }
    let promotion = json!(PromotionJson::new(view, now));
    for warning in Warning::all_of(&promotion, Time(now).timestamp()) {
        let detail = format!("{id} {warning}");
        let remedy = "Correct it with `qiang promo update`";
        match warning {
            Warning::PriceAboveOriginal => found.fail(detail, remedy),
            _ => found.warn(detail, remedy),
        }
    }
}
