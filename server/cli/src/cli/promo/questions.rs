//! What `qiang promo import` warns of, and asks about, before it changes anything.
//!
//! Invariant: nothing is changed while a [`Question`] is unanswered. A script answers with flags.
//! Each warning and each question is printed once, however many rows it applies to.

use std::collections::BTreeMap;
use std::fmt::Display;

use jiff::tz::TimeZone;
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::{print_stderr, printable};
use qiang_sheets::cell::time::{time_of, written};
use qiang_sheets::changes::Change;
use qiang_sheets::plan::SkuCorrection;
use qiang_sheets::questions::{Question, Sale};
use qiang_sheets::warnings::Warning;
use qiang_sheets::{Row, Sheet};
use serde_json::json;

use super::import_report::{
    LISTED_MAX, MOVE_ADVICE, about, describe_changes, describe_units, listed, subject,
};
use super::lines::Tally;
use super::shown::print_added_units;
use crate::cli::values::Prompt;

/// Prints one line for each warning that the rows have, on stderr.
fn print_warnings<'a, W: Ord + Display + 'a, I: Iterator<Item = &'a W>>(
    rows: &'a [Row],
    warnings_of: impl Fn(&'a Row) -> I,
) {
    let mut ids: BTreeMap<&W, Vec<String>> = BTreeMap::new();
    for row in rows {
        for warning in warnings_of(row) {
            ids.entry(warning).or_default().push(row.id().to_owned());
        }
    }

    for sentence in ids.into_iter().filter_map(|(warning, ids)| about(ids, warning)) {
        print_stderr(format_args!("warning: {sentence}"));
    }
}

/// Prints the warnings that are not questions, on stderr.
pub(super) fn warn(sheet: &Sheet) {
    let rows = &sheet.rows;

    // Unread content is listed with its samples.
    print_warnings(rows, |row| {
        let is_unread = |warning: &Warning| row.unread.iter().any(|unread| unread.code == *warning);
        row.warnings.iter().filter(move |code| !row.questions.contains(code) && !is_unread(code))
    });
    print_warnings(rows, |row| row.pool_warnings.iter());

    // A higher current stock may add nothing, and the shop has the units that it does add.
    let adds_units =
        |row: &&Row| !sheet.current_stock && row.changes.iter().any(Change::adds_units);
    let restocked: Vec<String> =
        rows.iter().filter(adds_units).map(|row| row.id().to_owned()).collect();
    if !restocked.is_empty() {
        print_added_units(&listed(restocked));
    }
}

/// The flags that the user has passed as answers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Answers {
    pub(super) yes: bool,
    pub(super) keep: bool,
}

impl Answers {
    fn has_answer(self, code: Warning) -> bool {
        match code {
            Warning::UnreadTerm => false,
            Warning::FilteredOut => self.keep,
            _ => self.yes,
        }
    }
}

fn how_to_answer(code: Warning) -> &'static str {
    match code {
        Warning::UnreadTerm => "--column or --ignore-column",
        Warning::FilteredOut => "--keep, or run qiang promo stop ID",
        Warning::GuessedEncoding => "--yes or --encoding NAME",
        _ => "--yes",
    }
}

/// Lists the questions on stderr, each with its sales. One that is answered becomes a warning.
pub(super) fn list(sheet: &Sheet, answers: Answers, zone: &TimeZone) {
    let mut by_code: BTreeMap<Warning, Vec<&Question>> = BTreeMap::new();
    for question in &sheet.questions {
        by_code.entry(question.code).or_default().push(question);
    }

    for (code, questions) in by_code {
        let subject = subject(&questions[0].sale.promotion_id, questions.len());
        let mut lines = vec![if answers.has_answer(code) {
            format!("warning: {subject} {code}")
        } else {
            format!("question: {subject} {code}; answer with {}", how_to_answer(code))
        }];

        let details = questions.iter().take(LISTED_MAX).map(|question| describe(question, zone));
        lines.extend(details.map(|line| format!("  {line}")));
        if questions.len() > LISTED_MAX {
            lines.push(format!("  and {} more", questions.len() - LISTED_MAX));
        }
        if !answers.has_answer(code) {
            lines.extend(alternative(questions[0], sheet).map(|line| format!("  {line}")));
        }

        for line in lines {
            print_stderr(printable(&line));
        }
    }
}

fn dates(sale: &Sale, zone: &TimeZone) -> String {
    let [start, end] = [&sale.starts_at, &sale.ends_at].map(|at| Some(written(time_of(at)?, zone)));
    let start = start.map_or("at once".to_owned(), |at| format!("from {at}"));
    let end = end.map_or("without an end".to_owned(), |at| format!("until {at}"));
    format!("{start} {end}")
}

/// What would happen to the sale of a question.
fn describe(question: &Question, zone: &TimeZone) -> String {
    let sale = &question.sale;
    let mut parts = vec![format!("{}: {}", sale.promotion_id, dates(sale, zone))];
    parts.extend(question.before.iter().map(|old| format!("instead of {}", dates(old, zone))));

    let beside = |other: &Sale| format!("beside {} ({})", other.promotion_id, dates(other, zone));
    parts.extend(question.others.iter().map(beside));

    parts.extend(question.sample.iter().filter_map(|sample| describe_sample(question, sample)));

    let values = &question.values;
    parts.extend(values.units.map(describe_units));
    if !values.changes.is_empty() {
        let price = json!({"currency": values.currency});
        parts.push(describe_changes(&values.changes, &price, zone));
    }
    parts.join(", ")
}

fn describe_sample(question: &Question, sample: &str) -> Option<String> {
    match question.code {
        Warning::Overrides => {
            // Units that staff have added or removed stay, so they have their own sentence.
            let is_lost = |field: &&str| *field != "quantity" || question.values.units.is_none();
            let fields = sample.split(", ").filter(is_lost).collect::<Vec<_>>().join(", ");
            let fields = fields
                .replace("price.promotion_cents", "sale price")
                .replace("price.original_cents", "original price");
            (!fields.is_empty()).then(|| format!("overrides an edit by hand of {fields}"))
        }
        Warning::MissingColumn => Some(format!("without {sample}")),
        _ => Some(format!("with the title {sample:?}")),
    }
}

/// What to do if the answer is no, with the sale of this question as the example.
fn alternative(question: &Question, sheet: &Sheet) -> Option<String> {
    let other = || Some(&question.others.first()?.promotion_id);
    match question.code {
        Warning::Moves => {
            let has_new_start =
                |own: &Question| own.code == Warning::Moves && !own.sale.starts_at.is_null();
            sheet.questions.iter().any(has_new_start).then(|| MOVE_ADVICE.to_owned())
        }
        Warning::Overrides => {
            let advice = "if a quantity was only corrected to agree with its sale, restore it in \
                          the sheet";
            let has_units = sheet.questions.iter().any(|own| own.values.units.is_some());
            has_units.then(|| advice.to_owned())
        }
        Warning::MissingColumn => {
            Some("if the column is gone for good, add --yes --save-mapping FILE once".to_owned())
        }
        Warning::ChangedSinceExport => {
            Some("to keep the later changes, edit a new export".to_owned())
        }
        Warning::GoneSinceExport => {
            Some("if the row is a copy, empty its version; otherwise edit a new export".to_owned())
        }
        Warning::NewOverlap => {
            Some(format!("if it replaces the other sale, run qiang promo stop {}", other()?))
        }
        Warning::Unplanned => {
            Some(format!("if it replaces the other sale, run qiang promo discard {}", other()?))
        }
        Warning::RepeatsLeftover => Some(format!(
            "if it replaces that sale, run qiang promo discard {}. If that has orders, stop it, \
             and subtract their units from the row's quantity. If it is the next sale, on other \
             days, add --keep",
            other()?
        )),
        Warning::OtherSales => {
            let plan = &sheet.rows.iter().find_map(|row| row.plan.other_sales.first())?.plan;
            Some(format!("if this sheet replaces the plan {plan}, import it with --plan {plan}"))
        }
        Warning::CorrectedSku => {
            let id = other()?;
            let leftover =
                sheet.plan.as_ref()?.leftovers.iter().find(|old| old.promotion_id == *id);
            let next_step = match leftover.and_then(|leftover| leftover.sku_correction) {
                Some(SkuCorrection::Update) => "then import the sheet",
                _ => "keep the old SKU in the sheet. Do the same for each slot of the row",
            };
            Some(format!("if so, run qiang promo update {id} --skus NEW_SKU, and {next_step}"))
        }
        _ => None,
    }
}

/// Fails if a question that a confirmation does not answer is open. Otherwise returns whether a
/// question needs one.
fn need_confirmation(sheet: &Sheet, answers: Answers) -> Result<bool, Failure> {
    let confirmed = Answers { yes: true, ..answers };
    let codes = || sheet.questions.iter().map(|question| question.code);
    if let Some(code) = codes().find(|code| !confirmed.has_answer(*code)) {
        return Err(Failure::Usage(format!(
            "nothing is imported, because a promotion {code}: answer with {}",
            how_to_answer(code)
        )));
    }
    Ok(codes().any(|code| !answers.has_answer(code)))
}

/// Asks before a sheet changes anything. A person is asked about every change, and a script only if
/// there is a question. Returns whether it has waited for an answer.
pub(super) fn confirm(
    sheet: &Sheet,
    tally: &Tally,
    pruned: usize,
    answers: Answers,
    prompt: Prompt,
) -> Result<bool, Failure> {
    let has_questions = need_confirmation(sheet, answers)?;
    let has_changes = tally.created + tally.updated > 0 || pruned > 0;
    if !(has_changes && (has_questions || prompt.has_person())) {
        return Ok(false);
    }

    let action = match (tally.created, tally.updated) {
        (created, 0) => format!("Create {created}"),
        (0, updated) => format!("Update {updated}"),
        (created, updated) => format!("Create {created} and update {updated}"),
    };
    let count = sheet.rows.len();
    let ending = if count == 1 { "" } else { "s" };
    let clauses = [
        (true, format!("{action} of {count} promotion{ending}")),
        (pruned > 0, format!("and discard {pruned} that the sheet no longer has")),
        (has_questions, "despite the questions above".to_owned()),
    ];
    let clauses = clauses.into_iter().filter_map(|(applies, text)| applies.then_some(text));
    prompt.confirm(&format!("{}?", clauses.collect::<Vec<_>>().join(", ")))?;
    Ok(!prompt.yes)
}

/// Fails if the preview that the user has confirmed differs from the `current` one.
pub(super) fn check_unchanged(confirmed: &Sheet, current: &Sheet) -> Result<(), Failure> {
    let Some(id) = confirmed.first_outdated(current) else {
        return Ok(());
    };
    Err(Failure::Refused(format!(
        "nothing is imported, because {} has changed since the preview: run the import again",
        printable(id)
    )))
}
