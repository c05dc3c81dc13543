//! Asks the questions of an import about JSON lines, which have no preview.
//!
//! Invariant: only the lines that may raise a question get a dry run, and a bounded number of them
//! is in memory at a time.

use std::collections::BTreeMap;
use std::io::BufRead;

use jiff::tz::TimeZone;
use qiang_consumers::client::Client;
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::{cell, print_stderr};
use qiang_sheets::changes::Effect;
use qiang_sheets::file::BYTE_ORDER_MARK;
use qiang_sheets::warnings::Warning;
use qiang_sheets::{Outcome, Row, Sheet, SheetOptions};
use serde_json::Value;

use super::import::{existing, send, unchecked};
use super::import_report::about;
use super::lines::Mode;
use super::questions::{self, Answers};
use crate::cli::values::Prompt;

/// The lines that are reviewed together, which is as many as a spreadsheet can have.
const LINES_AT_ONCE: usize = 100_000;

/// The likely mistakes in the lines of a file.
struct Findings {
    counts: BTreeMap<Warning, usize>,
    /// The ids of the promotions without an end.
    endless: Vec<String>,
    /// It has only the questions.
    asked: Sheet,
}

/// Warns of the likely mistakes in the lines, and asks about them. `open` reads the lines from
/// their start.
pub(super) async fn run<R: BufRead>(
    open: impl Fn() -> Result<R, Failure>,
    options: &SheetOptions,
    mode: Mode<'_>,
    prompt: Prompt,
    client: &Client,
) -> Result<(), Failure> {
    let Findings { mut counts, endless, asked } = find(open()?, options, mode, client).await?;

    if let Some(sentence) = about(endless, Warning::NoEnd) {
        print_stderr(format_args!("warning: {sentence}"));
    }

    // A script would get too many warnings, because an update keeps the terms that a line omits.
    let asks_person = !mode.dry_run && prompt.has_person();
    counts.retain(|warning, _| asks_person && !warning.asks_about(Effect::Create));
    for (warning, count) in &counts {
        print_stderr(format_args!("warning, {count} ×: a promotion {warning}"));
    }

    let answers = Answers { yes: prompt.yes && !mode.dry_run, keep: false };
    questions::list(&asked, answers, &options.time_zone.clone().unwrap_or_else(TimeZone::system));

    let must_ask = !asked.questions.is_empty() || !counts.is_empty();
    if !must_ask || mode.dry_run || prompt.yes {
        return Ok(());
    }
    prompt.confirm("Go ahead?")?;

    // Staff may have edited or created a sale while the prompt was open.
    let current = find(open()?, options, mode, client).await?;
    questions::check_unchanged(&asked, &current.asked)
}

async fn find(
    text: impl BufRead,
    options: &SheetOptions,
    mode: Mode<'_>,
    client: &Client,
) -> Result<Findings, Failure> {
    let mut counts: BTreeMap<Warning, usize> = BTreeMap::new();
    let mut endless = Vec::new();
    let mut rows = Vec::new();
    let mut asked = Sheet::default();
    for line in text.split(b'\n') {
        let line = line?;
        let line = line.trim_prefix(BYTE_ORDER_MARK);
        let Ok(promotion @ Value::Object(_)) = serde_json::from_slice(line) else {
            continue;
        };

        // In an update, an absent end stays as it is.
        let id = cell(&promotion["promotion_id"]);
        if promotion.get("ends_at").map_or(!mode.update, Value::is_null) {
            endless.push(id.clone());
        }
        for warning in Warning::all_of(&promotion, options.now) {
            *counts.entry(warning).or_default() += 1;
        }

        let mut row = Row { promotion_id: Some(id), promotion: Some(promotion), ..Row::default() };
        row.record(Outcome::Valid, Vec::new(), options.now);
        if mode.update || may_raise_question(&row) {
            rows.push(row);
        }
        if rows.len() == LINES_AT_ONCE {
            asked
                .questions
                .extend(review(rows.split_off(0), options, mode, client).await?.questions);
        }
    }
    asked.questions.extend(review(rows, options, mode, client).await?.questions);

    Ok(Findings { counts, endless, asked })
}

/// Whether a new promotion has a doubtful term, or depends on other promotions.
fn may_raise_question(row: &Row) -> bool {
    row.warnings.iter().any(|warning| warning.asks_about(Effect::Create))
        || row.texts("sku_ids").chain(row.texts("pools")).next().is_some()
}

/// Finds the questions about these lines with a dry run.
async fn review(
    unchecked_rows: Vec<Row>,
    options: &SheetOptions,
    mode: Mode<'_>,
    client: &Client,
) -> Result<Sheet, Failure> {
    let mut sheet = Sheet { rows: unchecked_rows.clone(), ..Sheet::default() };
    if send(&mut sheet.rows, Mode { dry_run: true, ..mode }, client).await?.failed > 0 {
        return Err(unchecked());
    }

    // A line may be refused only because its pool is in a line that was not sent.
    for (row, unchecked_row) in sheet.rows.iter_mut().zip(unchecked_rows) {
        if row.outcome == Outcome::Refused {
            *row = unchecked_row;
        }
    }

    let related = existing(&sheet.related_ids(options), client).await?;
    sheet.find_questions(options, &related, false);
    Ok(sheet)
}
