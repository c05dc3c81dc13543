//! An import with `update=true` or a plan: creates the new promotions, and corrects those that
//! exist.
//!
//! Invariant: a correction is one command, with a compare-and-set on the promotion's version. The
//! command holds the absolute quantity from the import, not a number of units to add. So a retry or
//! a crash cannot apply a correction twice, and a concurrent stock change is not lost.

use qiang_api::Problem;
use qiang_api::fields::Field;
use qiang_api::reply::audit_view::FieldChange;
use qiang_api::reply::promotion_view::TermsJson;
use qiang_api::request::offer::Offer;
use qiang_api::request::promotion_body::{parse_change, read_offer};
use qiang_engine::command::{Code, PromotionChange};
use qiang_engine::promotion::{Promotion, PromotionState, Terms};
use qiang_engine::{Answer, Command, Refusal, Rejection};
use serde_json::{Map, Value, json};

use super::import::{LineOutcome, LineResult, Relations, Rules, create};
use super::merge_patch::{fill_ipv6_prefix, merged, sets_ip_limit};
use super::{live, plan_rule, warnings};
use crate::service::import::PoolOrder;
use crate::serving::ServerContext;
use crate::serving::audit_json::diff;

/// Maximum number of attempts to correct a promotion while other requests keep changing it.
const ATTEMPTS_MAX: usize = 8;

/// One line of an import.
#[derive(Debug, Clone, Copy)]
pub(super) struct Line<'a> {
    pub offer: &'a Offer,
    /// The offer's JSON, which shows the fields that were given.
    pub body: &'a Value,
    pub rules: &'a Rules,
}

/// A line's outcome in a dry run, and the command that brings it about. A new promotion outside a
/// plan has no command of its own.
pub(super) type Step = (LineOutcome, Option<Command>);

/// Returns one result for each line. The lines have the same rules and distinct ids.
pub(super) async fn import(
    context: &ServerContext,
    lines: &[Line<'_>],
    dry_run: bool,
    by: Option<&str>,
) -> Vec<(LineResult, Relations)> {
    let unchanged = |_| (Ok(LineOutcome::Exists), Relations::default());
    let mut results: Vec<(LineResult, Relations)> = lines.iter().map(unchanged).collect();
    let mut pending: Vec<usize> = (0..lines.len()).collect();

    for _ in 0..ATTEMPTS_MAX {
        let undecided = pending.iter().map(|at| lines[*at]).collect();
        let steps = decide(context, undecided).await;

        let mut new = Vec::new();
        let mut changed = Vec::new();
        let mut commands = Vec::new();
        for (at, (step, mut notes)) in pending.drain(..).zip(steps) {
            notes.plan.unrecorded &= dry_run;
            let result = step.map(|(outcome, command)| {
                let command = match command {
                    Some(command) if !dry_run => command,
                    _ => {
                        if outcome == LineOutcome::Valid {
                            new.push(at);
                        }
                        return outcome;
                    }
                };

                let offer = lines[at].offer;
                changed.push(at);
                commands.push((&offer.promotion_id, &*offer.terms, command.audited(by)));
                outcome.done()
            });
            results[at] = (result, notes);
        }

        // New promotions come first, because a correction may name one as its pool.
        let new_offers: Vec<Offer> = new.iter().map(|at| lines[*at].offer.clone()).collect();
        let created = create(context, &new_offers, dry_run, by).await;
        for (at, result) in new.into_iter().zip(created) {
            results[at].0 = result;
        }

        let change_results = context.service.change_each(commands, PoolOrder::PoolsFirst).await;

        // After a version conflict, the next attempt reads and compares the promotion again.
        for (at, result) in changed.into_iter().zip(change_results) {
            let refusal = match result {
                Ok(answer) => {
                    note_missing_prefix(&answer, &mut results[at]);
                    continue;
                }
                Err(refusal) => refusal,
            };
            if matches!(&refusal, Refusal::Rejected(rejection)
                if matches!(rejection.code, Code::VersionConflict { .. }))
            {
                pending.push(at);
            }
            results[at].0 = Err(refusal.into());
        }

        if pending.is_empty() {
            break;
        }
    }

    results
}

/// Corrects a line's result if the leader has not added the IPv6 prefix that it lists as a change.
fn note_missing_prefix(answer: &Answer, (result, relations): &mut (LineResult, Relations)) {
    let is_new_prefix =
        |change: &FieldChange| change.field == "limits.ipv6_prefix" && !change.new.is_null();
    if let (Answer::Promotion { view, .. }, Ok(LineOutcome::Updated(changes))) = (answer, result)
        && let Some(at) = changes.iter().position(is_new_prefix)
        && let Some(warning) = warnings::of_ip_limits(&view.promotion.terms)
    {
        changes.remove(at);
        relations.warnings.push(warning);
    }
}

/// Reads the promotion of each line, and compares the two.
async fn decide(
    context: &ServerContext,
    lines: Vec<Line<'_>>,
) -> Vec<(Result<Step, Problem>, Relations)> {
    let now = context.service.now();
    let predict = |known: Option<&Promotion>, step: &Result<Step, Problem>| {
        let (outcome, command) = step.as_ref().ok()?;
        if matches!(outcome, LineOutcome::Past | LineOutcome::Removed) {
            return None;
        }
        Some(live::predict(known?, command.as_ref(), now))
    };

    let mut steps = Vec::with_capacity(lines.len());
    if let Some(plan) = lines.first().and_then(|line| line.rules.plan.as_ref()) {
        let ids: Vec<_> = lines.iter().map(|line| &line.offer.promotion_id).collect();

        for (line, found) in lines.iter().zip(context.service.find_planned(&ids).await) {
            let mut notes = Relations::default();
            let step = found.map_err(Problem::from).and_then(|found| {
                let step = plan_rule::decide(context, plan, *line, &found, &mut notes.plan);
                notes.after = predict(found.promotion.as_ref(), &step);
                step
            });
            steps.push((step, notes));
        }
    } else {
        let offers: Vec<&Offer> = lines.iter().map(|line| line.offer).collect();

        for (line, found) in lines.iter().zip(context.service.find_existing(&offers).await) {
            let mut notes = Relations::default();
            let step = found.map_err(Problem::from).and_then(|known| {
                let compare = |known| compare(context, known, *line);
                let step = known.as_ref().map_or(Ok((LineOutcome::Valid, None)), compare);
                notes.after = predict(known.as_ref(), &step);
                step
            });
            steps.push((step, notes));
        }
    }

    for (line, (step, notes)) in lines.iter().zip(&mut steps) {
        if let Ok((LineOutcome::Changed(changes), _)) = step {
            note_units_by_hand(changes, line.rules, notes);
        }
    }
    steps
}

/// Units that staff have added or removed are an edit by hand. A new quantity comes on top of them,
/// although the sheet may only have been corrected to agree.
fn note_units_by_hand(changes: &[FieldChange], rules: &Rules, notes: &mut Relations) {
    let quantity = Field::Quantity.spec().path;
    let added = notes.after.as_ref().and_then(|after| live::added_by_hand(after, rules));
    let overrides = &mut notes.plan.overrides;
    if added.is_some()
        && changes.iter().any(|change| change.field == quantity)
        && !overrides.iter().any(|field| field == quantity)
    {
        overrides.push(quantity.to_owned());
    }
}

/// Without a plan, a promotion gets every value of its line.
fn compare(context: &ServerContext, known: &Promotion, line: Line<'_>) -> Result<Step, Problem> {
    let Line { offer, body, rules } = line;
    let state = known.state(context.service.now());
    if state == PromotionState::Deleted {
        return Err(offer.rejected(Code::Deleted).into());
    }

    let old = view(&known.terms, known.imported_quantity());
    let wanted = offer_of(&corrected(old, body))?;

    // A new end time would reopen a called-off sale, so an import never changes an ended promotion.
    if state == PromotionState::Ended {
        let is_old_row = known.was_created_with(offer.quantity, &offer.terms);
        return if is_old_row || changes_to(known, &wanted).is_empty() {
            Ok((LineOutcome::Exists, None))
        } else {
            Err(offer.rejected(Code::Ended).into())
        };
    }

    if rules.match_sku_and_start {
        check_same_start(known, &wanted)?;
        check_same_stock(&known.terms, line)?;
    }
    update(context, known, wanted, rules)
}

/// Parses a promotion that was merged from a line and stored terms.
pub(super) fn offer_of(promotion: &Value) -> Result<Offer, Problem> {
    read_offer(promotion.to_string().as_bytes()).map_err(|reason| Problem::invalid("", &reason))
}

fn changes_to(known: &Promotion, wanted: &Offer) -> Vec<FieldChange> {
    let old = view(&known.terms, known.imported_quantity());
    let mut new = view(&wanted.terms, wanted.quantity);

    // A sale price that rises to the original price removes it, although that amount stays. One
    // that falls to it only ends a surcharge.
    let cents = |field: Field, promotion| field.get(promotion).as_u64();
    let falls_to_original = cents(Field::Price, &new) == cents(Field::OriginalPrice, &old)
        && cents(Field::Price, &new) < cents(Field::Price, &old);
    if has_original_price(&old) && !has_original_price(&new) && !falls_to_original {
        Field::OriginalPrice.set(&mut new, Value::Null);
    }
    changes_between(&old, &new)
}

/// The fields in which two [views](view) differ.
pub(super) fn changes_between(old: &Value, new: &Value) -> Vec<FieldChange> {
    let mut changes = Vec::new();
    diff(String::new(), old, new, &mut changes);
    if !has_original_price(old) && !has_original_price(new) {
        changes.retain(|change| change.field != "price.original_cents");
    }
    changes
}

/// The step that gives `known` the values of `wanted`.
pub(super) fn update(
    context: &ServerContext,
    known: &Promotion,
    wanted: Offer,
    rules: &Rules,
) -> Result<Step, Problem> {
    let mut changes = changes_to(known, &wanted);
    if changes.is_empty() {
        return Ok((LineOutcome::Exists, None));
    }

    let new = view(&wanted.terms, wanted.quantity);
    let mut fields = Map::new();
    for change in &changes {
        let name = change.field.split('.').next().unwrap_or_default();
        fields.insert(name.to_owned(), new[name].clone());
    }

    if fields.get("draw").is_some_and(Value::is_null) {
        return Err(Problem::invalid("draw", "cannot be removed"));
    }
    if changes_slot_pool(&known.terms, &wanted.terms) {
        let reason = format!(
            "would get a new pool with the whole quantity: keep the row's first day and first \
             slot, or {}",
            how_to_remove_slots(rules)
        );
        return Err(Problem::invalid("pools", &reason));
    }

    // The leader adds the default prefix, so the command does not state it.
    if let Some(terms) = wanted.terms.with_default_prefix(Some(&known.terms)) {
        changes = changes_to(known, &Offer { terms: Box::new(terms), ..wanted.clone() });
    }

    // A change request lacks the first three fields, so they leave `fields` before it is parsed.
    let change = PromotionChange {
        imported_quantity: fields.remove("quantity").map(|_| wanted.quantity),
        kind: fields.remove("kind").map(|_| wanted.terms.kind),
        sku_ids: fields.remove("sku_ids").map(|_| wanted.terms.sku_ids),
        caps_remaining: rules.current_stock,
        expected_version: Some(known.version),
        ..parse_change(json!(fields).to_string().as_bytes(), &context.service)?
    };

    known
        .predict_change(&change, context.service.now())
        .map_err(|code| Rejection::new(code, Some(known.id.clone())))?;

    let command =
        Command::ChangePromotion { promotion_id: known.id.clone(), change: Box::new(change) };
    context.check_protocol(&command)?;
    Ok((LineOutcome::Changed(changes), Some(command)))
}

/// Refuses a line that has the id of `known`, but describes a sale with another start.
fn check_same_start(known: &Promotion, wanted: &Offer) -> Result<(), Problem> {
    let id = &known.id;
    if wanted.terms.starts_at != known.terms.starts_at {
        let reason = format!(
            "differs from the start of {id}, which has this row's id: to correct that sale, give \
             it and the row the same start; to add a sale, start it a minute later or import it \
             with an id of its own"
        );
        return Err(Problem::invalid("starts_at", &reason));
    }
    Ok(())
}

/// Refuses a line with its own stock in place of a time slot that shares a pool.
pub(super) fn check_same_stock(old: &Terms, line: Line<'_>) -> Result<(), Problem> {
    let id = &line.offer.promotion_id;
    let shared = old.pools.iter().find(|pool| qiang_sheets::is_pool_of_slots(pool.as_str()));
    if let (Some(pool), None) = (shared, line.body.get("pools")) {
        let reason = format!(
            "is missing, but {id} shares the quantity of {pool}: import the row with shared \
             slots, or first {}",
            how_to_remove_slots(line.rules)
        );
        return Err(Problem::invalid("pools", &reason));
    }
    Ok(())
}

/// A plan does not create a slot again that was discarded by hand, so it needs other advice.
fn how_to_remove_slots(rules: &Rules) -> &'static str {
    if rules.plan.is_some() {
        "import the sheet once without this row, and let that import discard its slots (--prune)"
    } else {
        "discard the slots and their pool"
    }
}

/// Whether a time slot would move to the pool of another first slot. That pool would sell the
/// row's quantity a second time.
fn changes_slot_pool(old: &Terms, new: &Terms) -> bool {
    let has_unshared_pool = |terms: &Terms, other: &Terms| {
        terms
            .pools
            .iter()
            .filter(|id| !other.pools.contains(id))
            .any(|id| qiang_sheets::is_pool_of_slots(&id.to_string()))
    };
    has_unshared_pool(old, new) && has_unshared_pool(new, old)
}

/// A promotion in the format of the request that creates it, without its id.
pub(super) fn view(terms: &Terms, quantity: u64) -> Value {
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
pub(super) fn corrected(mut old: Value, body: &Value) -> Value {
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

    let mut new = merged(&old, body);
    if old["limits"]["ipv6_prefix"].is_number() && sets_ip_limit(&new) {
        fill_ipv6_prefix(&mut new);
    }
    new
}
