//! What `qiang promo import` warns of, and asks about, before it changes anything.
//!
//! Invariant: whatever only a person is asked about is a warning for a script.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use qiang_api::reply::pool_warning::PoolWarning;
use qiang_programs::program::Failure;
use qiang_programs::program::terminal::{cell, print_stderr, printable};
use qiang_sheets::warnings::Warning;
use qiang_sheets::{Outcome, Row};
use serde_json::Value;

use super::import_report::listed;
use super::lines::{Mode, Tally};
use super::shown::print_warning;
use crate::cli::values::Prompt;

/// The warnings that a script gets for JSON lines. Those about absent terms would be noise, because
/// an update keeps them.
const FOR_SCRIPTS: [Warning; 2] = [Warning::PriceAboveOriginal, Warning::PriceNearZero];

fn ids_of(rows: &[Row], is_meant: impl Fn(&Row) -> bool) -> Vec<String> {
    rows.iter().filter(|row| is_meant(row)).map(|row| row.id().to_owned()).collect()
}

/// Whether the row creates a sale without an end, or removes the end of one.
fn leaves_no_end(row: &Row) -> bool {
    let is_set = row.outcome == Outcome::Valid
        || row.changes.iter().any(|change| change["field"] == "ends_at");
    is_set && row.resulting_terms()["ends_at"].is_null()
}

/// The ids of the sales that other plans have on the days of the new ones, by plan.
fn other_sales(rows: &[Row]) -> BTreeMap<&str, BTreeSet<String>> {
    let mut by_plan: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for sale in rows.iter().flat_map(|row| &row.plan.other_sales) {
        by_plan.entry(&sale.plan).or_default().insert(sale.promotion_id.clone());
    }
    by_plan
}

fn warn_of_terms(free: Vec<String>, endless: Vec<String>) {
    for (what, ids) in [("without an end", endless), ("with a new price of 0", free)] {
        if !ids.is_empty() {
            print_stderr(printable(&format!("warning: sales {what}: {}", listed(ids))));
        }
    }
}

/// Prints one line for each pool and cause, because many time slots may share them.
fn warn_of_pools(rows: &[Row]) {
    let mut members: BTreeMap<&PoolWarning, Vec<String>> = BTreeMap::new();
    for row in rows {
        for warning in &row.pool_warnings {
            members.entry(warning).or_default().push(row.id().to_owned());
        }
    }

    for (warning, ids) in members {
        if let [id] = ids.as_slice() {
            print_warning(id, warning);
        } else {
            let ids = listed(ids);
            print_stderr(printable(&format!("warning: each of {ids} {warning}")));
        }
    }
}

fn promotions(count: usize) -> String {
    let ending = if count == 1 { "" } else { "s" };
    format!("{count} promotion{ending}")
}

fn confirm_free(count: usize, prompt: Prompt) -> Result<(), Failure> {
    if count == 0 {
        return Ok(());
    }
    prompt.confirm(&format!(
        "{} will have a sale price of 0. Give these goods away?",
        promotions(count)
    ))
}

/// Prints the warnings that concern the whole sheet, on stderr.
pub(super) fn warn(rows: &[Row]) {
    warn_of_terms(ids_of(rows, Row::makes_free), ids_of(rows, leaves_no_end));
    warn_of_pools(rows);
    for (plan, ids) in other_sales(rows) {
        print_stderr(printable(&format!(
            "warning: the plan {plan} sells the same SKUs on the same days: {}. If this sheet \
             replaces it, import it with --plan {plan}",
            listed(Vec::from_iter(ids))
        )));
    }
}

/// Asks a person before anything changes. A script must confirm only that a plan may change the
/// promotions that it adopts, because the plan cannot know which of their values were set by hand.
/// It must also confirm a new sale that may repeat one outside any plan.
pub(super) fn confirm(
    rows: &[Row],
    tally: &Tally,
    pruned: usize,
    has_unread: bool,
    prompt: Prompt,
) -> Result<(), Failure> {
    if prompt.has_person() {
        confirm_free(ids_of(rows, Row::makes_free).len(), prompt)?;
        for plan in other_sales(rows).into_keys() {
            let plan = printable(plan);
            prompt.confirm(&format!("Sell these goods in addition to the plan {plan}?"))?;
        }
    }

    let adopted = ids_of(rows, |row| row.plan.adopts && row.outcome == Outcome::Changed).len();
    let overridden = ids_of(rows, |row| !row.plan.overrides.is_empty()).len();
    let has_changes = tally.created + tally.updated > 0 || pruned > 0;
    let may_repeat = rows.iter().any(|row| !row.plan.unplanned.is_empty());
    let must_ask = adopted > 0 || may_repeat || has_changes && prompt.has_person();
    if !must_ask {
        return Ok(());
    }

    let action = match (tally.created, tally.updated) {
        (created, 0) => format!("Create {created}"),
        (0, updated) => format!("Update {updated}"),
        (created, updated) => format!("Create {created} and update {updated}"),
    };
    let clauses = [
        (true, format!("{action} of {}", promotions(rows.len()))),
        (adopted > 0, format!("including {adopted} that the plan adopts")),
        (overridden > 0, format!("overriding {overridden} that staff edited by hand")),
        (has_unread, "without the content that is not read".to_owned()),
        (may_repeat, "in addition to the sales outside the plan".to_owned()),
        (pruned > 0, format!("and discard {pruned} that the sheet no longer has")),
    ];
    let clauses = clauses.into_iter().filter_map(|(applies, text)| applies.then_some(text));
    prompt.confirm(&format!("{}?", clauses.collect::<Vec<_>>().join(", ")))
}

/// JSON lines have no preview, so a person is asked to confirm only if there are warnings.
pub(super) fn review_lines(text: &[u8], mode: Mode<'_>, prompt: Prompt) -> Result<(), Failure> {
    let mut counts: BTreeMap<Warning, usize> = BTreeMap::new();
    let mut free = Vec::new();
    let mut endless = Vec::new();
    let lines = text.split(|byte| *byte == b'\n');
    for promotion in lines.filter_map(|line| serde_json::from_slice::<Value>(line).ok()) {
        let id = || cell(&promotion["promotion_id"]);
        if promotion["price"]["promotion_cents"] == 0 {
            free.push(id());
        }

        // In an update, an absent end stays as it is.
        let has_no_end = promotion.get("ends_at").map_or(!mode.update, Value::is_null);
        if has_no_end {
            endless.push(id());
        }

        for warning in Warning::all_of(&promotion, Timestamp::now()) {
            *counts.entry(warning).or_default() += 1;
        }
    }

    let free_count = free.len();
    warn_of_terms(free, endless);

    let asks = !mode.dry_run && prompt.has_person();
    counts.retain(|warning, _| asks || FOR_SCRIPTS.contains(warning));
    for (warning, count) in &counts {
        print_stderr(format_args!("warning, {count} ×: a promotion {warning}"));
    }

    if !asks || counts.is_empty() {
        return Ok(());
    }
    confirm_free(free_count, prompt)?;
    prompt.confirm("Go ahead?")
}
