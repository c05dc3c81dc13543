//! What `qiang promo import` prints about a spreadsheet: the preview, the parts of the file that it
//! leaves out, and how to resolve an error.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt::Display;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use qiang_api::fields::Field;
use qiang_api::reply::live_view::{Difference, LiveJson};
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::{cell, print_stderr, printable};
use qiang_sheets::cell::time::{time_of, written};
use qiang_sheets::changes::{Change, Effect};
use qiang_sheets::questions::Units;
use qiang_sheets::warnings::Warning;
use qiang_sheets::{Layout, Outcome, Row, Sheet, SheetError};
use serde_json::{Value, json};

use super::shown::{self, start_and_end};
use crate::cli::output::Output;

/// The number of columns, sheets or rows that one line lists.
pub(super) const LISTED_MAX: usize = 20;

const ACCEPT_ADVICE: &str =
    "To read the columns as suggested, add --accept-suggestions or --column FIELD=COLUMN.";

pub(super) const MOVE_ADVICE: &str =
    "a new start moves the sale that exists; to add another sale, add --id-from sku,start";

/// Joins the first items with commas, and counts the others.
pub(super) fn listed(mut items: Vec<String>) -> String {
    if items.len() > LISTED_MAX {
        let more = items.split_off(LISTED_MAX).len();
        items.push(format!("and {more} more"));
    }
    items.join(", ")
}

/// Names one promotion, or counts several, as the subject of a sentence with a singular verb.
pub(super) fn subject(first_id: &str, count: usize) -> String {
    match count {
        1 => format!("promotion {first_id}"),
        _ => format!("each of {count} promotions"),
    }
}

/// One sentence that says the same of all these promotions. `None` if there are none.
pub(super) fn about(ids: Vec<String>, predicate: impl Display) -> Option<String> {
    let sentence = format!("{} {predicate}", subject(ids.first()?, ids.len()));
    let names = if ids.len() > 1 { format!(": {}", listed(ids)) } else { String::new() };
    Some(printable(&(sentence + &names)))
}

/// Warns of the columns that look like terms of the sale but are not read, on stderr.
pub(super) fn print_missed_terms(layout: &Layout) {
    for sentence in layout.missed_terms() {
        print_stderr(printable(&format!("warning: {sentence}")));
    }
    for line in suggestion_advice(layout) {
        print_stderr(line);
    }
}

/// How to accept the suggestions for the columns that are not read.
fn suggestion_advice(layout: &Layout) -> Vec<String> {
    let mut advice = Vec::new();
    for column in layout.columns.iter().filter(|column| column.field.is_none()) {
        let line = match column.suggestion {
            None => continue,
            Some(suggestion) if suggestion.needs_review => {
                let letters = &column.letters;
                format!("If that is right, add --column {}={letters}.", suggestion.field)
            }
            Some(_) => ACCEPT_ADVICE.to_owned(),
        };
        if !advice.contains(&line) {
            advice.push(line);
        }
    }
    advice
}

/// Names the flags that resolve the problems of the rows, on stderr.
pub(super) fn print_advice(sheet: &Sheet) {
    let rows = &sheet.rows;
    // An export shows the promotions as they are, with every edit by hand, so it is not a plan.
    let flag = if sheet.is_export { "--update" } else { "--plan NAME" };
    let correct_or_add = format!(
        "to move or correct the sales that exist, add {flag}; to add other sales of the same SKUs, \
         add --id-from sku,start"
    );
    let correct = format!("to change the promotions that exist, add {flag}");

    let has = |row: &Row, codes: &[&str]| {
        row.problems.iter().any(|problem| codes.contains(&&*problem.code))
    };
    let any = |code| rows.iter().any(|row| has(row, &[code]));
    let has_start = |row: &&Row| {
        row.promotion.as_ref().is_some_and(|promotion| promotion["starts_at"].is_string())
    };
    let dated = || rows.iter().filter(has_start);
    let exists = dated().any(|row| has(row, &["promotion_exists"]));

    let other_plans: BTreeSet<&str> =
        rows.iter().filter_map(|row| row.plan.other_plan.as_deref()).collect();
    let use_or_move = printable(&format!(
        "if this sheet is a new version of that plan, import it with --plan {}; to move a sale to \
         this plan, remove its row from the other plan's sheet, and import that with --keep",
        other_plans.first().unwrap_or(&"NAME")
    ));

    let advice = [
        (
            any("unclear_currency"),
            "to state the currency of prices that name none, import once with --currency CODE and \
             --save-mapping FILE, and then with --mapping FILE",
        ),
        (any("duplicate_id"), "to sell one SKU at several times, add --id-from sku,start"),
        (exists, &correct_or_add),
        (!exists && any("promotion_exists"), &correct),
        (dated().any(|row| has(row, &["already_started", "ended"])), MOVE_ADVICE),
        (!other_plans.is_empty(), &use_or_move),
        (
            any("slots_needed"),
            "for one promotion per day and slot, add --slots each, or --slots shared if the slots \
             share the quantity",
        ),
        (
            any("unclear_time"),
            "if the order of day and month is unclear, add --date-order mdy or --date-order dmy",
        ),
    ];

    for (_, line) in advice.iter().filter(|(applies, _)| *applies) {
        print_stderr(line);
    }
}

fn kept_edits(row: &Row, zone: &TimeZone) -> Option<String> {
    let kept = describe_differences(row.live.as_ref()?, row.term("price"), zone)?;
    let number = row.number;
    let id = row.id();
    Some(printable(&format!("row {number}, differs: {kept} ({id})")))
}

/// The state after the import, if the promotion will not sell and the outcome does not show that.
pub(super) fn idle_state(live: &LiveJson, outcome: Outcome) -> Option<&str> {
    let is_shown = matches!(outcome, Outcome::Past | Outcome::Removed | Outcome::Ended);
    Some(live.state.as_str()).filter(|state| !is_shown && matches!(*state, "stopped" | "ended"))
}

/// Lists what a plan adopts and what it leaves alone, on stderr. The table shows the edits by hand,
/// unless the output `is_json`.
pub(super) fn print_plan_notes(rows: &[Row], zone: &TimeZone, is_json: bool) {
    if is_json {
        rows.iter().filter_map(|row| kept_edits(row, zone)).for_each(print_stderr);
    }

    let mut idle: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for row in rows {
        if let Some(state) = row.live.as_ref().and_then(|live| idle_state(live, row.outcome)) {
            idle.entry(state).or_default().push(row.id().to_owned());
        }
    }
    for (state, ids) in idle {
        if let Some(sentence) =
            about(ids, format!("is {state} after the import, and will not sell"))
        {
            print_stderr(sentence);
        }
    }

    for (outcome, what) in [
        (Outcome::Removed, "was discarded or deleted, and stays so"),
        (Outcome::Ended, "has ended, and stays so"),
    ] {
        let ids = rows.iter().filter(|row| row.outcome == outcome).map(|row| row.id().to_owned());
        if let Some(sentence) = about(ids.collect(), what) {
            print_stderr(sentence);
        }
    }

    let past = rows.iter().filter(|row| row.outcome == Outcome::Past);
    let adopted = rows.iter().filter(|row| row.plan.adopts);
    for (label, count) in [
        ("sales that are over and ignored", past.count()),
        ("existing promotions that the plan adopts", adopted.count()),
    ] {
        if count > 0 {
            print_stderr(format_args!("{label}: {count}"));
        }
    }
}

/// The cells of a row, as its promotion will be. A `*` marks a value that the sheet does not have.
fn cells(row: &Row, zone: &TimeZone) -> Vec<String> {
    let terms = row.resulting_terms();
    let differences = row.live.as_ref().map_or(&[][..], |live| &live.differences);
    let marked = |text: String, fields: &[&str]| {
        let differs = differences.iter().any(|difference| fields.contains(&&*difference.field));
        if differs { format!("*{text}") } else { text }
    };

    let [start, end] = start_and_end(terms, zone);
    let price = &terms["price"];
    let money =
        |cents: &Value, field: &str| marked(shown::money(cents, price), &[field, "price.currency"]);
    // A promotion with one price has it in both fields.
    let (sale, original) = (&price["promotion_cents"], &price["original_cents"]);
    let original = if original == sale { &Value::Null } else { original };

    vec![
        row.number.to_string(),
        cell(&json!(row.outcome)),
        cell(&json!(row.promotion_id)),
        marked(cell(&terms["quantity"]), &["quantity"]),
        marked(cell(&terms["limits"]["per_pin"]), &["limits.per_pin"]),
        money(sale, "price.promotion_cents"),
        money(original, "price.original_cents"),
        marked(start, &["starts_at"]),
        marked(end, &["ends_at"]),
        marked(cell(&terms["title"]), &["title"]),
    ]
}

/// Prints the rows as a table, followed by their changes and problems. Changed rows come first.
pub(super) fn print_table(rows: &[Row], zone: &TimeZone, out: &mut Output) -> Result<(), Failure> {
    let columns = [
        ">ROW",
        "OUTCOME",
        "PROMOTION",
        ">QUANTITY",
        ">PER PERSON",
        ">SALE PRICE",
        ">ORIGINAL",
        "STARTS",
        "ENDS",
        "TITLE",
    ];

    let mut current: Vec<_> = rows.iter().filter(|row| row.outcome != Outcome::Past).collect();
    current.sort_by_key(|row| row.outcome != Outcome::Changed);
    let table_rows: Vec<_> = current.into_iter().map(|row| cells(row, zone)).collect();
    out.table(&columns, &table_rows)?;

    let offset = || zone.to_offset(Timestamp::now()).to_string();
    let name = zone.iana_name().map_or_else(|| format!("UTC{}", offset()), str::to_owned);
    out.text(&format!("times are in {name}"))?;

    for row in rows {
        let number = row.number;
        if let Some(promotion) = &row.promotion
            && !row.changes.is_empty()
        {
            let changes = describe_changes(&row.changes, &promotion["price"], zone);
            let id = row.promotion_id.as_deref().unwrap_or_default();
            let line = format!("row {number}, changed: {changes} ({id})");
            out.text(&printable(&line))?;
        }

        if let Some(line) = kept_edits(row, zone) {
            out.text(&line)?;
        }
    }

    for row in rows {
        for problem in &row.problems {
            out.text(&format!("row {}, refused: {}", row.number, printable(&problem.detail)))?;
        }
    }
    Ok(())
}

/// Describes the old and new values of an update, with times in `zone`. Amounts are formatted with
/// their currency if the new `price` is known.
pub(super) fn describe_changes(changes: &[Change], price: &Value, zone: &TimeZone) -> String {
    let currency = Effect::Update(changes).change(Field::Currency);
    let old_price = currency.map_or(price.clone(), |change| json!({"currency": change.old}));
    let describe = |change: &Change| {
        let field = change.path.as_str();
        let old = value_text(field, &change.old, &old_price, zone);
        let new = value_text(field, &change.new, price, zone);
        format!("{} {old} → {new}", field_name(field, price))
    };
    changes.iter().map(describe).collect::<Vec<_>>().join(", ")
}

/// Describes where a promotion will differ from its row, which has the price `stated`.
pub(super) fn describe_differences(
    live: &LiveJson,
    stated: &Value,
    zone: &TimeZone,
) -> Option<String> {
    let price = &live.terms["price"];
    let describe = |difference: &Difference| {
        let field = difference.field.as_str();
        if let Some(units) = Units::of(live)
            && Field::at(field) == Some(Field::Quantity)
            && difference.sheet == units.imported()
        {
            return describe_units(units);
        }

        let value = value_text(field, &difference.live, price, zone);
        let sheet = value_text(field, &difference.sheet, stated, zone);
        let name = field_name(field, if price.is_null() { stated } else { price });
        format!("{name} will be {value}, but the sheet says {sheet}")
    };
    let sentences: Vec<String> = live.differences.iter().map(describe).collect();
    (!sentences.is_empty()).then(|| sentences.join("; "))
}

/// Explains the total, so that nobody corrects the sheet to agree with it.
pub(super) fn describe_units(units: Units) -> String {
    let by_hand = match units.added_by_hand {
        added @ 0.. => format!("and {added} added"),
        removed => format!("less {} removed", removed.unsigned_abs()),
    };
    format!("quantity will be {}: the sheet's {}, {by_hand} by hand", units.total, units.imported())
}

fn field_name<'a>(field: &'a str, price: &Value) -> &'a str {
    match field {
        "price.promotion_cents" if !price.is_null() => "sale price",
        "price.original_cents" if !price.is_null() => "original price",
        other => other,
    }
}

fn value_text(field: &str, value: &Value, price: &Value, zone: &TimeZone) -> String {
    match time_of(value) {
        _ if value.is_null() => "none".to_owned(),
        _ if field.ends_with("_cents") && !price.is_null() => shown::money(value, price),
        Some(at) if field.ends_with("at") => written(at, zone),
        _ => value.to_string(),
    }
}

/// Lists the parts of the file that are not imported, on stderr. Each column is named once, so none
/// is named if the user `has_seen_columns`.
pub(super) fn print_left_out(sheet: &Sheet, has_seen_columns: bool) {
    let letters = |cell: &str| cell.trim_end_matches(char::is_numeric).to_owned();
    let mut named: HashSet<String> = sheet
        .layout
        .columns
        .iter()
        .filter(|column| column.suggestion.is_some())
        .map(|column| column.letters.clone())
        .collect();

    let mut warnings = Vec::new();
    for unread in sheet.rows.iter().flat_map(|row| &row.unread) {
        let column = if unread.heading.is_some() { unread.cell.as_deref() } else { None };
        let is_first = named.insert(column.map_or_else(|| unread.to_string(), letters));
        if is_first && !(has_seen_columns && column.is_some()) {
            warnings.push(format!("warning: {unread} is not read"));
        }
    }

    let is_named =
        |column: &Value| has_seen_columns || named.contains(&letters(&cell(&column["cell"])));
    let columns = sheet
        .ignored
        .iter()
        .filter(|column| !is_named(column))
        .map(|column| format!("{} ({})", cell(&column["heading"]), cell(&column["cell"])));
    let numbers = |rows: &[u32]| rows.iter().map(u32::to_string).collect();

    for (label, items) in [
        ("columns that are not read", columns.collect()),
        ("sheets that are not read", sheet.ignored_sheets.clone()),
        ("total rows that are skipped", numbers(&sheet.total_rows)),
        ("rows that are filtered out", numbers(&sheet.filtered_rows)),
    ] {
        if !items.is_empty() {
            print_stderr(printable(&format!("{label}: {}", listed(items))));
        }
    }

    if sheet.rows.is_empty() && !sheet.filtered_rows.is_empty() {
        print_stderr("warning: no row matches the filter, so nothing is imported");
    }
    if let Some(count) = sheet.past_slots {
        print_stderr(format_args!("time slots that are over and left out: {count}"));
    }
    if let Some(count) = sheet.skipped_slots {
        print_stderr(format_args!("time slots that a change of the clocks skips: {count}"));
    }

    for warning in &warnings {
        print_stderr(printable(warning));
    }

    if sheet.rows.iter().any(|row| row.questions.contains(&Warning::UnreadContent)) {
        print_stderr(
            "If content that is not read matters, add --column FIELD=COLUMN or --where \
             COLUMN=VALUE. A heading's unit goes in --column 'FIELD(UNIT)=COLUMN'. If nothing \
             matters, --yes --save-mapping FILE answers this for later imports too.",
        );
    }
}

/// The message for a file that cannot be imported, with the flags that resolve the error.
pub(super) fn explain(file: &str, error: &SheetError) -> String {
    let summary = match error {
        SheetError::AfterGuess(cause, guess) => {
            return format!("{}\nNote that {guess}.", explain(file, cause));
        }
        SheetError::MappingNeeded(_) => "parts of it need your decision".to_owned(),
        SheetError::ZoneNeeded { .. } => {
            let now = jiff::ZonedDateTime::now();
            let offset = now.strftime("%:z").to_string();
            let local_zone = now.time_zone().iana_name().unwrap_or(&offset);
            format!("{error}: add --time-zone {local_zone} to use this machine's zone")
        }
        SheetError::SeveralSheets(_) => format!("{error}; choose one with --sheet"),
        _ => error.to_string(),
    };

    let mut lines = vec![format!("cannot import {file}: {summary}")];
    if let Some(layout) = error.layout() {
        lines.extend(layout.problems().iter().map(|line| format!("  {line}")));
        lines.extend(layout.missed_terms().iter().map(|line| format!("  {line}")));
        lines.extend(suggestion_advice(layout));
        lines.extend(advice(layout));
    }

    let lines: Vec<String> = lines.iter().map(|line| printable(line)).collect();
    lines.join("\n")
}

fn advice(layout: &Layout) -> Vec<String> {
    let mut advice = Vec::new();
    if !layout.columns.is_empty() {
        if layout.missing.contains(&"promotion_id") {
            let line =
                "If a column has the SKU, add --column sku_ids=HEADING: it is then the id too.";
            advice.push(line.to_owned());
        }
        advice.extend(layout.missing.iter().map(|field| {
            format!("Add the column, or name it with --column {field}=HEADING (or its letter).")
        }));
    }

    if let Some(column) = layout.columns.iter().find(|column| column.problem.is_some()) {
        let field = column.field.unwrap_or("FIELD");
        let letters = &column.letters;
        advice.push(format!(
            "Read a column with --column {field}={letters}, or leave it out with --ignore-column \
             {letters}. See --help for fields and units."
        ));
    }

    if let Some(note) = layout.notes.first() {
        advice.push(format!(
            "If a note applies, state it in the table, or with --currency, --time-zone or --column \
             'FIELD(UNIT)=COLUMN'. If it does not, or the table already says the same, add \
             --ignore-note {}.",
            note.cell.as_deref().unwrap_or_default()
        ));
    }
    advice
}
