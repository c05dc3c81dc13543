//! Reads CSV with commas, semicolons or tabs.
//!
//! Invariant: rows are numbered as in a spreadsheet. An empty line counts as a row. A line break
//! inside a cell does not start a new row.

use csv::{Position, ReaderBuilder, StringRecord};

use super::grid::Budget;
use super::{FileBounds, Grid, Oddity, Result, SheetError};

pub(super) const SEPARATORS: [u8; 3] = *b",;\t";

/// Splits a text into cells. Its lines must end with `\n`. After an error, the grid has the cells
/// that were read until then, which show whether the separator was the right one.
pub(super) fn read(text: &str, separator: u8, bounds: FileBounds) -> (Grid, Result<()>) {
    let mut grid = Grid::default();
    let result = fill(&mut grid, text, separator, bounds);
    (grid, result)
}

fn fill(grid: &mut Grid, text: &str, separator: u8, bounds: FileBounds) -> Result<()> {
    let mut reader = ReaderBuilder::new()
        .delimiter(separator)
        .has_headers(false)
        .flexible(true)
        .from_reader(text.as_bytes());
    let mut budget = Budget::new(bounds);
    let (mut row, mut rest, mut spans_lines) = (0, text.as_bytes(), false);
    for record in reader.records() {
        let record = record.map_err(|error| SheetError::Damaged(error.to_string()))?;
        rest = &text.as_bytes()[record.position().map_or(0, Position::byte) as usize..];
        row += 1 + rest.iter().take_while(|byte| **byte == b'\n').count() as u32;
        spans_lines = record.as_slice().contains('\n');
        let oddity = spans_lines.then(|| quoted_rows(&record, separator));
        let fields = (0..).zip(&record);
        for (column, field) in fields.filter(|(_, field)| !field.trim().is_empty()) {
            let cells = grid.put((row, column), field, &mut budget)?;
            (cells.fields, cells.oddity) = (record.len(), oddity.flatten());
        }
    }
    // An unclosed quotation mark has put all later rows into one cell.
    if spans_lines && memchr::memchr_iter(b'"', rest).count() % 2 == 1 {
        let reason = format!("a quotation mark in row {row} is never closed");
        return Err(SheetError::Damaged(reason));
    }
    if let Some(last) = grid.rows.get_mut(&row).filter(|_| !text.ends_with('\n')) {
        last.oddity.get_or_insert(Oddity::Unterminated);
    }
    Ok(())
}

/// Detects a record in which two stray quotation marks have joined several rows into one. Such a
/// record is valid CSV, so the parser reports no error.
fn quoted_rows(record: &StringRecord, separator: u8) -> Option<Oddity> {
    let separator = char::from(separator).to_string();
    let unquoted = record.iter().collect::<Vec<_>>().join(&separator);
    let mut widths = unquoted.lines().map(|line| line.split(&separator).count());
    if widths.clone().count() > 1 && widths.clone().all(|width| width == record.len()) {
        return Some(Oddity::QuotedRows);
    }
    widths.next();
    let has_row = widths.any(|width| width >= record.len());
    has_row.then_some(Oddity::QuotedLine)
}
