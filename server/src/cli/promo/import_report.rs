//! What `qiang promo import` prints about a spreadsheet: the preview, the parts of the file that it
//! leaves out, and how to resolve an error.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::{Value, json};

use super::shown::{self, start_and_end};
use crate::cli::output::Output;
use crate::program::Failure;
use crate::program::terminal::{cell, print_stderr, printable};
use crate::sheets::{Layout, Row, Sheet, SheetError};

/// Prints the rows as a table, followed by their warnings and problems.
pub(super) fn print_table(rows: &[Row], zone: &TimeZone, out: &mut Output) -> Result<(), Failure> {
    let cells = |row: &Row| {
        let promotion = row.promotion.as_ref().unwrap_or(&Value::Null);
        let [start, end] = start_and_end(promotion, zone);
        let price = &promotion["price"];
        vec![
            row.number.to_string(),
            cell(&json!(row.outcome)),
            cell(&json!(row.promotion_id)),
            cell(&promotion["quantity"]),
            cell(&promotion["limits"]["per_pin"]),
            shown::money(&price["promotion_cents"], price),
            shown::money(&price["original_cents"], price),
            start,
            end,
            cell(&promotion["title"]),
        ]
    };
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
    out.table(&columns, &rows.iter().map(cells).collect::<Vec<_>>())?;
    let offset = || zone.to_offset(Timestamp::now()).to_string();
    let name = zone
        .iana_name()
        .map_or_else(|| format!("UTC{}", offset()), str::to_owned);
    out.text(&format!("times are in {name}"))?;
    for Row {
        number, warnings, ..
    } in rows.iter().filter(|row| !row.warnings.is_empty())
    {
        let words: Vec<&str> = warnings.iter().map(|warning| warning.words()).collect();
        out.text(&format!(
            "row {number}, warning: it {}",
            words.join(", and ")
        ))?;
    }
    for row in rows {
        for problem in &row.problems {
            out.text(&format!(
                "row {}, refused: {}",
                row.number,
                printable(&problem.detail)
            ))?;
        }
    }
    Ok(())
}

/// Lists the columns, sheets, notes and rows that are not imported, on stderr.
pub(super) fn print_left_out(sheet: &Sheet) {
    let columns = sheet.ignored.iter();
    let columns = columns.map(|column| format!("{} ({})", column.heading, column.cell));
    let totals = sheet.total_rows.iter().map(u32::to_string);
    let notes = sheet.layout.skipped_notes.iter();
    let notes = notes.map(|note| format!("{} ({})", note.text, note.cell));
    for (label, items) in [
        ("columns that are not read", columns.collect()),
        ("sheets that are not read", sheet.ignored_sheets.clone()),
        ("total rows that are skipped", totals.collect()),
        ("notes that are skipped", notes.collect()),
    ] {
        if !items.is_empty() {
            print_stderr(printable(&format!("{label}: {}", items.join(", "))));
        }
    }
}

/// The message for a file that cannot be imported, with the flags that resolve the error.
pub(super) fn explain(file: &str, error: &SheetError) -> String {
    let summary = match error {
        SheetError::MappingNeeded(_) => "parts of it are not understood".to_owned(),
        SheetError::ZoneNeeded { .. } => {
            let now = jiff::Zoned::now();
            let offset = now.strftime("%:z").to_string();
            let own = now.time_zone().iana_name().unwrap_or(&offset);
            format!("{error}: add --time-zone {own} to use this machine's zone")
        }
        SheetError::SeveralSheets(_) => format!("{error}; choose one with --sheet"),
        _ => error.to_string(),
    };
    let mut lines = vec![format!("cannot import {file}: {summary}")];
    if let Some(layout) = error.layout() {
        lines.extend(layout.problems().iter().map(|line| format!("  {line}")));
        lines.extend(advice(layout));
    }
    let lines: Vec<String> = lines.iter().map(|line| printable(line)).collect();
    lines.join("\n")
}

fn advice(layout: &Layout) -> Vec<String> {
    let mut advice = Vec::new();
    if !layout.columns.is_empty() {
        let missing = layout.missing.iter();
        advice.extend(missing.map(|field| {
            format!("Add the column, or name it with --column {field}=HEADING (or its letter).")
        }));
    }
    if let Some(column) = layout.unclear_columns().next() {
        let (field, letters) = (column.field.unwrap_or("FIELD"), column.letters());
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
            note.cell
        ));
    }
    advice
}
