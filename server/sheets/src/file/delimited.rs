//! Reads CSV with commas, semicolons or tabs.
//!
//! Invariants: rows are numbered as in a spreadsheet. An empty line counts as a row. A line break
//! inside a cell does not start a new row. Empty cells are counted, and never stored.

use csv_core::{ReadFieldResult, ReaderBuilder};

use super::grid::Budget;
use super::{FileBounds, Grid, Oddity, Result, SheetError};

pub(super) const SEPARATORS: [u8; 3] = *b",;\t";

/// Splits a text into cells. Its lines must end with `\n`. After an error, the grid has the cells
/// that were read until then, which show whether the separator was the right one.
pub(super) fn read(
    text: &str,
    separator: u8,
    bounds: FileBounds,
    spare_rows: usize,
) -> (Grid, Result<()>) {
    let mut grid = Grid { separator: Some(separator), ..Grid::default() };
    let result = fill(&mut grid, text, separator, bounds, spare_rows);
    (grid, result)
}

/// Reads one field at a time, because a parser of whole records stores millions of empty fields.
fn fill(
    grid: &mut Grid,
    text: &str,
    separator: u8,
    bounds: FileBounds,
    spare_rows: usize,
) -> Result<()> {
    let mut parser = ReaderBuilder::new().delimiter(separator).build();
    let mut budget = Budget::new(bounds);
    // No field is longer than the text, so one call reads a whole field.
    let mut buffer = vec![0; text.len()];
    let mut unread = text;
    let mut row = 0;
    let mut is_unclosed = false;

    while let Some(empty_lines) = unread.find(|c| c != '\n') {
        row += 1 + empty_lines as u32;
        let start = &unread[empty_lines..];

        let mut fields = 0;
        let mut spans_lines = false;
        loop {
            let (result, read, written) = parser.read_field(unread.as_bytes(), &mut buffer);
            unread = &unread[read..];
            let field = str::from_utf8(&buffer[..written]).expect("it has whole characters");
            if !field.trim().is_empty() {
                grid.put((row, fields as u32), field, &mut budget)?;
            }
            spans_lines |= field.contains('\n');
            fields += 1;

            if !matches!(result, ReadFieldResult::Field { record_end: false }) {
                break;
            }
        }

        let record = &start[..start.len() - unread.len()];
        is_unclosed = spans_lines && record.matches('"').count() % 2 == 1;
        if let Some(cells) = grid.rows.get_mut(&row) {
            let unterminated = (!record.ends_with('\n')).then_some(Oddity::Unterminated);
            cells.oddity = quoted_rows(record, separator, fields).or(unterminated);
            cells.fields = fields;
        }

        bounds.check_rows(grid.rows.len().saturating_sub(spare_rows))?;
    }

    // An unclosed quotation mark has put all later rows into one cell.
    if is_unclosed {
        let reason = format!("a quotation mark in row {row} is never closed");
        return Err(SheetError::Damaged(reason));
    }
    Ok(())
}

/// Detects a record in which two stray quotation marks have joined several rows into one. Such a
/// record is valid CSV, so the parser reports no error.
fn quoted_rows(record: &str, separator: u8, fields: usize) -> Option<Oddity> {
    // A closing quotation mark alone is not a line.
    let content = record.strip_suffix("\"\n").or(record.strip_suffix('"')).unwrap_or(record);
    let mut widths = content.lines().map(|line| line.split(char::from(separator)).count());

    let widest = widths.clone().skip(1).max()?;
    if widths.all(|width| width == fields) {
        return Some(Oddity::QuotedRows);
    }
    (widest >= fields).then_some(Oddity::QuotedLine)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUNDS: FileBounds = FileBounds { rows: 100, bytes: 1 << 20 };

    /// The filled cells, the number of fields and the quoted rows of one record.
    type Record = (Vec<(u32, String)>, usize, Option<Oddity>);

    fn records(text: &str) -> Vec<Record> {
        let rows = read(text, b',', BOUNDS, 0).0.rows.into_values();
        let is_quoted = |oddity: &Oddity| *oddity != Oddity::Unterminated;
        rows.map(|row| (row.filled, row.fields, row.oddity.filter(is_quoted))).collect()
    }

    /// The same from a parser that stores whole records.
    fn expected_records(text: &str) -> Vec<Record> {
        let mut builder = csv::ReaderBuilder::new();
        let builder = builder.has_headers(false).flexible(true);
        let describe = |record: csv::Result<csv::StringRecord>| {
            let record = record.unwrap();
            let cells = (0..).zip(record.iter().map(str::to_owned));
            let filled: Vec<_> = cells.filter(|(_, text)| !text.trim().is_empty()).collect();
            let unquoted = record.iter().collect::<Vec<_>>().join(",");
            let widths = unquoted.lines().map(|line| line.split(',').count());
            let widths: Vec<usize> = widths.collect();
            let oddity = if widths.len() > 1 && widths.iter().all(|own| *own == record.len()) {
                Some(Oddity::QuotedRows)
            } else {
                let has_row = widths.iter().skip(1).any(|own| *own >= record.len());
                has_row.then_some(Oddity::QuotedLine)
            };
            (!filled.is_empty()).then_some((filled, record.len(), oddity))
        };
        let records = builder.from_reader(text.as_bytes()).into_records();
        records.filter_map(describe).collect()
    }

    #[test]
    fn reading_by_field_gives_the_cells_of_reading_by_record() {
        let mut texts = vec![String::new()];
        for _ in 0..6 {
            let longer = |text: &String| ['数', ',', '"', '\n'].map(|own| format!("{text}{own}"));
            texts = texts.iter().flat_map(longer).collect();
            for text in &texts {
                assert_eq!(records(text), expected_records(text), "{text:?}");
            }
        }
        for length in [255, 256, 257, 5_000] {
            let text = format!("{0},\"{0}数\"\n{0}", "a".repeat(length));
            assert_eq!(records(&text), expected_records(&text), "{length}");
        }
    }
}
