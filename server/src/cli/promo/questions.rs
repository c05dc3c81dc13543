//! What `qiang promo import` warns of, and asks about, before it changes anything.
//!
//! Invariant: nothing is changed while a row has an unanswered [`Question`]. A script answers
//! with flags.

use std::collections::{BTreeMap, BTreeSet};
use std::io::BufRead;

use jiff::Timestamp;
use qiang_api::reply::pool_warning::PoolWarning;
use qiang_programs::program::Failure;
use qiang_programs::program::terminal::{cell, print_stderr, printable};
use qiang_sheets::file::BYTE_ORDER_MARK;
use qiang_sheets::questions::Question;
use qiang_sheets::warnings::Warning;
use qiang_sheets::{Outcome, Row};
use serde_json::Value;

use super::import_report::listed;
use super::lines::{Mode, Tally};
use super::shown::{print_added_units, print_warning};
use crate::cli::values::Prompt;

fn ids_of(rows: &[Row], is_meant: impl Fn(&Row) -> bool) -> Vec<String> {
    rows.iter().filter(|row| is_meant(row)).map(|row| row.id().to_owned()).collect()
}

/// Whether the row creates a sale without an end, or removes the end of one.
fn leaves_no_end(row: &Row) -> bool {
    let is_set = row.outcome == Outcome::Valid
        || row.changes.iter().any(|change| change["field"] == "ends_at");
    is_set && row.resulting_terms()["ends_at"].is_null()
}

/// Whether the changes of an import raise a promotion's quantity.
pub(super) fn adds_units(changes: &[Value]) -> bool {
    changes.iter().any(|change| {
        change["field"] == "quantity" && change["new"].as_u64() > change["old"].as_u64()
    })
}

/// The ids of the sales that other plans have on the days of the new ones, by plan.
fn other_sales(rows: &[Row]) -> BTreeMap<&str, BTreeSet<String>> {
    let mut by_plan: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for sale in rows.iter().flat_map(|row| &row.plan.other_sales) {
        by_plan.entry(&sale.plan).or_default().insert(sale.promotion_id.clone());
    }
    by_plan
}

fn warn_of_no_end(ids: Vec<String>) {
    if !ids.is_empty() {
        print_stderr(printable(&format!("warning: sales without an end: {}", listed(ids))));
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

/// Prints the warnings that concern the whole sheet, on stderr.
pub(super) fn warn(rows: &[Row]) {
    warn_of_no_end(ids_of(rows, leaves_no_end));
    warn_of_pools(rows);
    for (plan, ids) in other_sales(rows) {
        print_stderr(printable(&format!(
            "warning: the plan {plan} sells the same SKUs on the same days: {}. If this sheet \
             replaces it, import it with --plan {plan}",
            listed(Vec::from_iter(ids))
        )));
    }

    let restocked = ids_of(rows, |row| adds_units(&row.changes));
    if !restocked.is_empty() {
        print_added_units(&listed(restocked));
    }
}

/// Lists the questions on stderr, each with the flags that answer it. If the user `has_confirmed`,
/// it lists only those that a confirmation does not answer.
pub(super) fn list(rows: &[Row], has_confirmed: bool) {
    let mut ids_by_question: BTreeMap<Question, Vec<String>> = BTreeMap::new();
    for row in rows {
        for question in &row.questions {
            ids_by_question.entry(*question).or_default().push(row.id().to_owned());
        }
    }

    for (question, ids) in ids_by_question {
        let flags = match question {
            Question::UnreadTerm => "--column or --ignore-column",
            _ if has_confirmed => continue,
            _ => "--yes",
        };
        let subject = if ids.len() == 1 { "promotion" } else { "each of" };
        let ids = listed(ids);
        print_stderr(printable(&format!(
            "question: {subject} {ids} {question}; answer with {flags}"
        )));
    }
}

fn has_questions(rows: &[Row]) -> bool {
    rows.iter().any(|row| !row.questions.is_empty())
}

/// Asks before a sheet changes anything. A person is always asked, and a script only if a row has a
/// question.
pub(super) fn confirm(
    rows: &[Row],
    tally: &Tally,
    pruned: usize,
    prompt: Prompt,
) -> Result<(), Failure> {
    if rows.iter().any(|row| row.questions.contains(&Question::UnreadTerm)) {
        let reason = "nothing is imported, because a column that looks like a term is not read: \
                      add --column FIELD=COLUMN or --ignore-column COLUMN";
        return Err(Failure::Usage(reason.to_owned()));
    }

    if prompt.has_person() {
        for plan in other_sales(rows).into_keys() {
            let plan = printable(plan);
            prompt.confirm(&format!("Sell these goods in addition to the plan {plan}?"))?;
        }
    } else if !has_questions(rows) {
        return Ok(());
    }

    let action = match (tally.created, tally.updated) {
        (created, 0) => format!("Create {created}"),
        (0, updated) => format!("Update {updated}"),
        (created, updated) => format!("Create {created} and update {updated}"),
    };
    let clauses = [
        (true, format!("{action} of {}", promotions(rows.len()))),
        (pruned > 0, format!("and discard {pruned} that the sheet no longer has")),
        (has_questions(rows), "despite the questions above".to_owned()),
    ];
    let clauses = clauses.into_iter().filter_map(|(applies, text)| applies.then_some(text));
    prompt.confirm(&format!("{}?", clauses.collect::<Vec<_>>().join(", ")))
}

/// The likely mistakes in JSON lines, which have no preview.
#[derive(Default)]
pub(super) struct LinesReview {
    /// The lines that may raise a question, each with the questions of its own terms.
    pub(super) rows: Vec<Row>,
    counts: BTreeMap<Warning, usize>,
    endless: Vec<String>,
}

impl LinesReview {
    pub(super) fn read(text: impl BufRead, mode: Mode<'_>) -> Result<Self, Failure> {
        let mut review = LinesReview::default();
        for line in text.split(b'\n') {
            let line = line?;
            let line = line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&line);
            if let Ok(promotion) = serde_json::from_slice(line) {
                review.add(promotion, mode);
            }
        }
        Ok(review)
    }

    fn add(&mut self, promotion: Value, mode: Mode<'_>) {
        let id = cell(&promotion["promotion_id"]);

        // In an update, an absent end stays as it is.
        if promotion.get("ends_at").map_or(!mode.update, Value::is_null) {
            self.endless.push(id.clone());
        }
        for warning in Warning::all_of(&promotion, Timestamp::now()) {
            *self.counts.entry(warning).or_default() += 1;
        }

        // An update may keep an original price that the line does not show.
        let may_change_price = mode.update && !promotion["price"].is_null();
        let mut row = Row { promotion_id: Some(id), promotion: Some(promotion), ..Row::default() };
        row.find_questions();
        if may_change_price || !row.questions.is_empty() {
            self.rows.push(row);
        }
    }

    /// A person is asked if there are warnings. A script would get too many, because an update
    /// keeps the terms that a line omits. It gets only those about prices.
    pub(super) fn confirm(mut self, mode: Mode<'_>, prompt: Prompt) -> Result<(), Failure> {
        warn_of_no_end(self.endless);

        let asks_person = !mode.dry_run && prompt.has_person();
        self.counts.retain(|warning, _| asks_person || Question::of_price(*warning).is_some());
        for (warning, count) in &self.counts {
            print_stderr(format_args!("warning, {count} ×: a promotion {warning}"));
        }
        list(&self.rows, prompt.yes && !mode.dry_run);

        let must_ask = has_questions(&self.rows) || asks_person && !self.counts.is_empty();
        if must_ask && !mode.dry_run { prompt.confirm("Go ahead?") } else { Ok(()) }
    }
}
