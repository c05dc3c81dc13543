//! The check for forgotten promotions. Paid orders are kept until their promotion has ended, so a
//! promotion without an end keeps them in memory for ever.

use std::cmp::Reverse;

use qiang_api::reply::checks_view::CheckView;
use qiang_engine::promotion::{Promotion, PromotionState};

use super::findings::Findings;
use super::promotions::read_all;
use crate::service::Service;

/// The paid units of all forgotten promotions from which their orders are worth a warning.
const UNITS_MIN: u64 = 1_000;

pub(super) async fn check(service: &Service) -> CheckView {
    let retention_ms = service.config().document.order_retention_ms;
    let old_before = service.now().0.saturating_sub(retention_ms);
    let is_forgotten = |promotion: &Promotion| {
        let started_at = promotion.terms.starts_at.unwrap_or(promotion.created_at);
        promotion.terms.ends_at.is_none()
            && promotion.counters.confirmed > 0
            && started_at.0 < old_before
    };

    let mut found = Findings::default();
    let states = [PromotionState::SoldOut, PromotionState::Stopped];
    let mut views = read_all(service, states, is_forgotten).await.unwrap_or_else(|_| {
        let remedy = "Find the cause with `qiang status`, and check again";
        found.warn("the promotions cannot be read", remedy);
        Vec::new()
    });

    views.sort_by_key(|view| Reverse(view.promotion.counters.confirmed));
    let units = views.iter().map(|view| view.promotion.counters.confirmed);
    if units.fold(0, u64::saturating_add) >= UNITS_MIN {
        for view in &views {
            let id = &view.promotion.id;
            let units = view.promotion.counters.confirmed;
            found.warn(
                format!("{id} has no end, so it keeps the orders of {units} paid units for ever"),
                "If its sale is over, run `qiang promo update ID --ends-at +1m`",
            );
        }
    }

    found.into_check("retention", "no old sold-out promotion keeps many orders")
}
