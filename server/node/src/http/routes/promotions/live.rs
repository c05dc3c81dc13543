//! What a promotion will be after an import, and where that differs from its line. A plan keeps
//! edits by hand, and an import without `update` changes no promotion, so the two can differ.

use std::sync::Arc;

use qiang_api::reply::live_view::{Difference, LiveJson};
use qiang_api::request::offer::Offer;
use qiang_engine::command::PromotionChange;
use qiang_engine::money::Revenue;
use qiang_engine::promotion::{Counters, Promotion, Terms};
use qiang_engine::{Command, UnixMs};
use serde_json::Value;

use super::corrections::{Line, changes_between, view};
use super::import::Rules;
use super::merge_patch::names;

/// The terms that a preview shows. Others, such as 1,024 SKUs, would make it too large.
const SHOWN: [&str; 6] = ["title", "quantity", "starts_at", "ends_at", "limits", "price"];

/// The promotion that `offer` creates.
pub(super) fn created(offer: &Offer, now: UnixMs) -> Promotion {
    let terms = Arc::new(Terms::clone(&offer.terms));
    Promotion {
        id: offer.promotion_id.clone(),
        created_terms: terms.clone(),
        terms,
        counters: Counters {
            original: offer.quantity,
            remaining: offer.quantity,
            ..Counters::default()
        },
        stopped: false,
        closed: None,
        version: 1,
        created_at: now,
        revenue: Revenue::default(),
        called_off_at: None,
    }
}

/// `known` after a line's `command`, if it has one.
pub(super) fn predict(known: &Promotion, command: Option<&Command>, now: UnixMs) -> Promotion {
    let mut after = known.clone();
    let change = command.and_then(change_in);
    if let Some((terms, added)) = change.and_then(|change| known.predict_change(change, now).ok()) {
        // An import changes a closed promotion only to reopen it.
        after.terms = Arc::new(terms);
        after.closed = None;
        after.counters.added += added;
        after.counters.remaining = after.counters.remaining.saturating_add_signed(added);
    }
    after
}

/// What a dry run reports about the promotion `after` the import of its line.
pub(super) fn describe(after: &Promotion, line: Line<'_>, now: UnixMs) -> LiveJson {
    let counters = &after.counters;
    let quantity = if line.rules.current_stock {
        counters.remaining
    } else {
        counters.original.saturating_add_signed(counters.added)
    };
    let mut live = view(&after.terms, quantity);

    // A line's `per_key` stands for all keys.
    let is_stated = |field: &str| {
        let is_key = field.starts_with("limits.per_key.");
        names(line.body, if is_key { "limits.per_key" } else { field })
    };

    let changes = changes_between(&view(&line.offer.terms, line.offer.quantity), &live);
    let differences = changes
        .into_iter()
        .filter(|change| is_stated(&change.field))
        .map(|change| Difference { field: change.field, sheet: change.old, live: change.new });

    LiveJson {
        state: after.state(now).as_str().to_owned(),
        differences: differences.collect(),
        added_by_hand: added_by_hand(after, line.rules),
        terms: Value::from_iter(SHOWN.map(|name| (name, live[name].take()))),
    }
}

/// The units that staff have added, or removed if negative. `None` if there are none. A shop's
/// current stock has none, because it leaves the sold units in the total.
pub(super) fn added_by_hand(promotion: &Promotion, rules: &Rules) -> Option<i64> {
    // The counter `added` includes the corrections of imports.
    let total = promotion.counters.original.saturating_add_signed(promotion.counters.added);
    let added = total.checked_signed_diff(promotion.imported_quantity())?;
    (added != 0 && !rules.current_stock).then_some(added)
}

fn change_in(command: &Command) -> Option<&PromotionChange> {
    match command {
        Command::ChangePromotion { change, .. } => Some(change),
        Command::Plan(plan) => change_in(plan.command()?),
        _ => None,
    }
}
