//! The `warnings` in the response to a creation or a change: results that are valid, but probably
//! not meant.
//!
//! Invariant: a warning never changes what a request does.

use hyper::header::HeaderMap;
use jiff::Timestamp;
use qiang_engine::command::PromotionChange;
use qiang_engine::promotion::Terms;
use qiang_sheets::warnings::Warning;
use serde_json::Value;

use super::corrections::{has_original_price, view};
use super::merge_patch::names;
use crate::frontend::audit_json::diff;

/// The warnings about the new terms. A price is checked only by the request that sets it.
pub(super) fn of_terms(terms: &Terms, sets_price: bool) -> Vec<Warning> {
    // None of the warnings that are kept depends on the quantity or on the time.
    let mut warnings = Warning::all_of(&view(terms, 0), Timestamp::MIN);
    warnings.retain(|warning| match warning {
        Warning::PriceAboveOriginal | Warning::PriceNearZero => sets_price,
        other => *other == Warning::StrictWithoutPerOrder,
    });
    warnings
}

/// The warning about a new key. A creation has none, because no checkout depends on it yet.
pub(super) fn of_keys(before: &Terms, after: &Terms) -> Option<Warning> {
    Warning::of_keys(&view(before, 0), &view(after, 0))
}

/// A client that sends this header expects that a retry is harmless.
pub(super) fn of_headers(headers: &HeaderMap) -> Option<Warning> {
    let has_key = headers.contains_key("idempotency-key");
    has_key.then_some(Warning::IdempotencyKeyIgnored)
}

/// Whether a change replaces an object, whose omitted fields it then removes.
pub(super) fn replaces_object(change: &PromotionChange) -> bool {
    let list = change.extras.0.as_ref().and_then(|extras| extras.waiting_list);
    change.limits.is_some() || change.rate.is_some() || change.price.is_some() || list.is_some()
}

/// The warnings about the terms that the request `body` has removed without naming them.
pub(super) fn of_removals(before: &Terms, after: &Terms, body: &Value) -> Vec<Warning> {
    let [before, mut after] = [before, after].map(|terms| view(terms, 0));
    if has_original_price(&before) && after["price"].is_object() {
        after["price"]["original_cents"] = body["price"]["original_cents"].clone();
    }

    let objects = [
        ("limits", Warning::LimitRemoved),
        ("rate", Warning::RateLimitRemoved),
        ("price", Warning::OriginalPriceRemoved),
        ("waiting_list", Warning::WaitingListOptionRemoved),
    ];

    let has_lost = |name: &str| {
        let mut changes = Vec::new();
        diff(name.to_owned(), &before[name], &after[name], &mut changes);
        let mut removed = changes.iter().filter(|change| change.new.is_null());
        body[name].is_object() && removed.any(|change| !names(body, &change.field))
    };

    objects.into_iter().filter(|(name, _)| has_lost(name)).map(|(_, warning)| warning).collect()
}
