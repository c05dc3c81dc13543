//! An import with `update=true`: creates the new promotions, and corrects those that exist.
//!
//! Invariant: a correction is one command, with a compare-and-set on the promotion's version. The
//! command holds the absolute quantity from the import, not a number of units to add. So a retry or
//! a crash cannot apply a correction twice, and a concurrent stock change is not lost.

use qiang_api::Problem;
use qiang_api::reply::audit_view::FieldChange;
use qiang_api::reply::promotion_view::TermsJson;
use qiang_api::request::offer::Offer;
use qiang_api::request::promotion_body::{parse_change, read_offer};
use qiang_engine::codec::Since;
use qiang_engine::command::{Code, PromotionChange, Revision};
use qiang_engine::promotion::{Promotion, PromotionState, Terms};
use qiang_engine::{Command, Refusal};
use serde_json::{Map, Value, json};

use super::import::{LineOutcome, LineResult, create};
use super::merge_patch::merged;
use crate::frontend::ServerContext;
use crate::frontend::audit_json::diff;

/// Maximum number of attempts to correct a promotion while other requests keep changing it.
const ATTEMPTS_MAX: usize = 8;

/// The lines of an import. Their ids must be distinct.
#[derive(Debug, Clone, Copy)]
pub(super) struct Lines<'a> {
    pub offers: &'a [Offer],
    /// Each offer's JSON, which shows the fields that were given.
    pub bodies: &'a [Value],
    pub is_current_stock: bool,
    /// Each line stands for the sale with its SKUs and its start, so it cannot move a sale.
    pub is_identified_by_start: bool,
}

/// Returns one result for each line.
pub(super) async fn import(
    context: &ServerContext,
    lines: Lines<'_>,
    dry_run: bool,
    by: Option<&str>,
) -> Vec<LineResult> {
    let service = &context.service;
    let offers = lines.offers;
    let mut results: Vec<LineResult> = offers.iter().map(|_| Ok(LineOutcome::Exists)).collect();
    let mut pending: Vec<usize> = (0..offers.len()).collect();
    for _ in 0..ATTEMPTS_MAX {
        let wanted: Vec<&Offer> = pending.iter().map(|at| &offers[*at]).collect();
        let found = service.find_existing(&wanted).await;
        let (mut new, mut changed, mut commands) = (Vec::new(), Vec::new(), Vec::new());
        for (at, found) in pending.drain(..).zip(found) {
            let correction = match found {
                Ok(Some(known)) => compare(context, &known, lines, at),
                Ok(None) => {
                    new.push(at);
                    continue;
                }
                Err(refusal) => Err(refusal.into()),
            };
            results[at] = correction.map(|correction| match correction {
                None => LineOutcome::Exists,
                Some((_, changes)) if dry_run => LineOutcome::Changed(changes),
                Some((command, changes)) => {
                    changed.push(at);
                    commands.push((&offers[at], command.audited(by)));
                    LineOutcome::Updated(changes)
                }
            });
        }
        // New promotions come first, because a correction may name one as its pool.
        let new_offers: Vec<Offer> = new.iter().map(|at| offers[*at].clone()).collect();
        let created = create(context, &new_offers, dry_run, by).await;
        for (at, result) in new.into_iter().zip(created) {
            results[at] = result;
        }
        for (at, result) in changed.into_iter().zip(service.change_each(commands).await) {
            let Err(refusal) = result else { continue };
            if matches!(&refusal, Refusal::Rejected(rejection)
                if matches!(rejection.code, Code::VersionConflict { .. }))
            {
                pending.push(at);
            }
            results[at] = Err(refusal.into());
        }
        if pending.is_empty() {
            break;
        }
    }
    results
}

/// Builds the command that updates `known` to the values of line `at`, and lists the changed
/// fields. Returns `None` if nothing differs.
fn compare(
    context: &ServerContext,
    known: &Promotion,
    lines: Lines<'_>,
    at: usize,
) -> Result<Option<(Command, Vec<FieldChange>)>, Problem> {
    let offer = &lines.offers[at];
    let body = &lines.bodies[at];
    let now = context.service.now();
    let rejected = |code| Problem::from(offer.rejected(code));
    if known.state(now) == PromotionState::Deleted {
        return Err(rejected(Code::Deleted));
    }
    let old = view(&known.terms, known.imported_quantity());
    let wanted = read_offer(corrected(old.clone(), body).to_string().as_bytes());
    let wanted = wanted.map_err(|reason| Problem::invalid("", &reason))?;
    let new = view(&wanted.terms, wanted.quantity);
    let mut changes = Vec::new();
    diff(String::new(), &old, &new, &mut changes);
    if !has_original_price(&old) && !has_original_price(&new) {
        changes.retain(|change| change.field != "price.original_cents");
    }
    if lines.is_identified_by_start && known.state(now) != PromotionState::Ended {
        check_same_sale(known, body, &changes)?;
    }
    if changes.is_empty() {
        return Ok(None);
    }
    // A new end time would reopen a called-off sale, so an import never changes an ended promotion.
    if known.state(now) == PromotionState::Ended {
        let is_old_row = known.was_created_with(offer.quantity, &offer.terms);
        return is_old_row
            .then_some(None)
            .ok_or_else(|| rejected(Code::Ended));
    }
    let mut fields = Map::new();
    for change in &changes {
        let name = change.field.split('.').next().unwrap_or_default();
        fields.insert(name.to_owned(), new[name].clone());
    }
    if fields.get("draw").is_some_and(Value::is_null) {
        return Err(Problem::invalid("draw", "cannot be removed"));
    }
    if changes_slot_pool(&known.terms, &wanted.terms) {
        let reason = "would get a new pool with the whole quantity: keep the row's first day and \
            first slot, or discard the slots and their pool";
        return Err(Problem::invalid("pools", reason));
    }
    let is_cap = lines.is_current_stock && wanted.quantity < known.imported_quantity();
    let revision = Revision {
        caps_remaining: Since(is_cap.then_some(())),
        quantity: fields.remove("quantity").map(|_| wanted.quantity),
        kind: fields.remove("kind").map(|_| wanted.terms.kind),
        sku_ids: fields.remove("sku_ids").map(|_| wanted.terms.sku_ids),
    };
    let change = PromotionChange {
        expected_version: Some(known.version),
        revision: Since((revision != Revision::default()).then_some(revision)),
        ..parse_change(json!(fields).to_string().as_bytes(), &context.service)?
    };
    known.predict_change(&change, now).map_err(rejected)?;
    let command = Command::ChangePromotion {
        promotion_id: known.id.clone(),
        change: context.fit_to_protocol(change),
    };
    context.check_protocol(&command)?;
    Ok(Some((command, changes)))
}

/// Refuses a line that has the id of `known`, but describes another sale: one with another start,
/// or one with its own stock in place of a time slot that shares a pool.
fn check_same_sale(
    known: &Promotion,
    body: &Value,
    changes: &[FieldChange],
) -> Result<(), Problem> {
    let id = &known.id;
    if changes.iter().any(|change| change.field == "starts_at") {
        let reason = format!(
            "differs from the start of {id}, which has this row's id: to correct that sale, give \
             it and the row the same start; to add a sale, start it a minute later or import it \
             with an id of its own"
        );
        return Err(Problem::invalid("starts_at", &reason));
    }
    let mut pools = known.terms.pools.iter();
    let shared = pools.find(|pool| qiang_sheets::is_pool_of_slots(pool.as_str()));
    if let (Some(pool), None) = (shared, body.get("pools")) {
        let reason = format!(
            "is missing, but {id} shares the quantity of {pool}: import the row with shared \
             slots, or first discard the slots and their pool"
        );
        return Err(Problem::invalid("pools", &reason));
    }
    Ok(())
}

/// Whether a time slot would move to the pool of another first slot. That pool would sell the
/// row's quantity a second time.
fn changes_slot_pool(old: &Terms, new: &Terms) -> bool {
    let has_own = |terms: &Terms, other: &Terms| {
        let mut own = terms.pools.iter().filter(|id| !other.pools.contains(id));
        own.any(|id| qiang_sheets::is_pool_of_slots(&id.to_string()))
    };
    has_own(old, new) && has_own(new, old)
}

/// A promotion in the format of the request that creates it, without its id.
fn view(terms: &Terms, quantity: u64) -> Value {
    let mut view = json!(TermsJson::from(terms));
    view["quantity"] = quantity.into();
    if let Some(draw) = view.get_mut("draw") {
        *draw = json!({"at": draw["at"]});
    }
    if let Some(fields) = view.as_object_mut() {
        fields.remove("imported_quantity");
    }
    view
}

/// Whether a separate original price is set. Without one, both price fields hold the same value.
fn has_original_price(promotion: &Value) -> bool {
    promotion["price"]["original_cents"] != promotion["price"]["promotion_cents"]
}

/// Merges the fields of `body` into a promotion. Absent fields keep their values.
fn corrected(mut old: Value, body: &Value) -> Value {
    // `per_key` is replaced as a whole, so a key that is no longer listed loses its limit.
    if body["limits"].get("per_key").is_some() {
        old["limits"]["per_key"] = Value::Null;
    }
    // Keep the old original price only if it was set separately and the currency stays the same.
    // Otherwise the new `price` replaces the old one completely.
    let keeps_original =
        has_original_price(&old) && old["price"]["currency"] == body["price"]["currency"];
    if body.get("price").is_some() && !keeps_original {
        old["price"] = Value::Null;
    }
    merged(&old, body)
}
