//! Decides what one line of a plan does. A field changes only if the line differs from the plan's
//! last statement. `service::plan_merge` has that merge.
//!
//! Invariant: a promotion and its statement change in one command. So an import that was
//! interrupted can be repeated, and never takes its own change for an edit by hand.

use std::sync::Arc;

use qiang_api::Problem;
use qiang_api::reply::audit_view::FieldChange;
use qiang_api::reply::plan_view::PlanNotes;
use qiang_api::request::offer::Offer;
use qiang_engine::UnixMs;
use qiang_engine::command::{Code, PlanCommand};
use qiang_engine::ids::PlanName;
use qiang_engine::limits::IPV6_PREFIX_DEFAULT;
use qiang_engine::plan::{PlannedPromotion, Statement};
use qiang_engine::promotion::{Promotion, PromotionState, Terms};
use serde_json::Value;

use super::corrections::{
    Line, Step, changes_between, check_same_stock, corrected, offer_of, update, view,
};
use super::import::LineOutcome;
use crate::service::plan_merge::{Versions, merge_terms};
use crate::serving::ServerContext;

pub(super) fn decide(
    context: &ServerContext,
    plan: &PlanName,
    line: Line<'_>,
    found: &PlannedPromotion,
    notes: &mut PlanNotes,
) -> Result<Step, Problem> {
    let now = context.service.now();
    let own_statement = found.statement.as_ref().filter(|statement| statement.plan == *plan);
    let is_over = line.offer.terms.ends_at.is_some_and(|end| end <= now);
    if is_over && !(own_statement.is_some() && found.is_open(now)) {
        return Ok((LineOutcome::Past, None));
    }

    if own_statement.is_none()
        && let Some(other) = &found.statement
    {
        if !other.is_kept {
            notes.other_plan = Some(other.plan.to_string());
            let reason = format!("{} belongs to the plan {}", found.id, other.plan);
            return Err(Problem::invalid("plan", &reason));
        }
        notes.kept_by = Some(other.plan.to_string());
    }

    let record = |stated: Offer, command| {
        let statement = Statement {
            plan: plan.clone(),
            quantity: stated.quantity,
            terms: Arc::from(stated.terms),
            is_kept: false,
            version: found.next_version(),
        };
        Some(PlanCommand::write(found, Some(statement), command))
    };

    // An adopted promotion counts as if the plan had stated it as it is.
    let (terms, quantity) = match (own_statement, &found.promotion) {
        (Some(statement), _) => (&statement.terms, statement.quantity),
        (None, Some(known)) => (&known.terms, known.imported_quantity()),
        (None, None) => {
            let create = record(line.offer.clone(), Some(line.offer.create()));
            return Ok((LineOutcome::Valid, create));
        }
    };

    let before = view(terms, quantity);
    let mut stated = offer_of(&corrected(before.clone(), line.body))?;
    let after = view(&stated.terms, stated.quantity);

    let (outcome, command) = match found.promotion.as_ref().map(|known| (known, known.state(now))) {
        None | Some((_, PromotionState::Deleted)) => (LineOutcome::Removed, None),
        Some((known, PromotionState::Ended)) if !reopens(known, own_statement, &stated, now)? => {
            (LineOutcome::Ended, None)
        }
        Some((known, _)) => {
            if line.rules.match_sku_and_start {
                check_same_stock(terms, line)?;
            }
            let wanted = merged_offer(terms, quantity, &stated, known)?;
            let step = update(context, known, wanted, line.rules)?;
            if let LineOutcome::Changed(changes) = &step.0 {
                notes.overrides = overridden_fields(&before, known, changes);
            }
            step
        }
    };

    // The changed cells of an ended sale are not recorded, so they apply if staff reopen it.
    let is_restated = before != after && outcome != LineOutcome::Ended;
    notes.adopts = own_statement.is_none();
    notes.unrecorded = is_restated || own_statement.is_none_or(|statement| statement.is_kept);
    if !notes.unrecorded {
        return Ok((outcome, None));
    }

    // A row without an end is never past, so its statement must outlive the promotion.
    stated.terms.ends_at = line.offer.terms.ends_at;
    Ok((outcome, record(stated, command)))
}

/// Merges the plan's last statement, the line and the promotion into the values that the promotion
/// must get.
fn merged_offer(
    last_terms: &Terms,
    last_quantity: u64,
    stated: &Offer,
    known: &Promotion,
) -> Result<Offer, Problem> {
    let terms = merge_terms(Versions {
        before: last_terms,
        after: stated.terms.as_ref(),
        live: known.terms.as_ref(),
    });
    let quantity =
        Versions { before: last_quantity, after: stated.quantity, live: known.imported_quantity() };

    // The parser rejects merged terms that contradict each other.
    let mut wanted = view(&terms, quantity.merge());
    wanted["promotion_id"] = known.id.as_str().into();
    offer_of(&wanted)
}

/// The fields that staff have edited since the plan's last statement, and that `changes` overwrite.
fn overridden_fields(
    last_statement: &Value,
    known: &Promotion,
    changes: &[FieldChange],
) -> Vec<String> {
    let is_default_prefix = |edit: &FieldChange| {
        edit.field == "limits.ipv6_prefix" && edit.old.is_null() && edit.new == IPV6_PREFIX_DEFAULT
    };

    let live = view(&known.terms, known.imported_quantity());
    changes_between(last_statement, &live)
        .into_iter()
        .filter(|edit| !is_default_prefix(edit))
        .map(|edit| edit.field)
        .filter(|field| changes.iter().any(|change| change.field == *field))
        .collect()
}

/// Whether the plan has extended a sale that ran out. A called-off sale is never reopened. Fails if
/// the line has another start, because it then describes a new sale that needs its own id.
fn reopens(
    known: &Promotion,
    own_statement: Option<&Statement>,
    stated: &Offer,
    now: UnixMs,
) -> Result<bool, Problem> {
    let earlier = own_statement.map_or(&known.created_terms, |statement| &statement.terms);
    if ![earlier.starts_at, known.terms.starts_at].contains(&stated.terms.starts_at) {
        return Err(stated.rejected(Code::Ended).into());
    }
    Ok(own_statement.is_some()
        && earlier.ends_at != stated.terms.ends_at
        && known.has_only_run_out(now))
}
