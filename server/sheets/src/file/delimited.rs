//! Reads CSV with commas, semicolons or tabs.
//!
//! Invariants: rows are numbered as in a spreadsheet. An empty line counts as a row. A line break
//! inside a cell does not start a new row. Empty cells are counted, and never stored.

use std::collections::BTreeSet;

use csv_core::{ReadFieldResult, Reader, ReaderBuilder};

use super::grid::Budget;
use super::{FileBounds, Grid, Oddity, Result, SheetError};

pub(super) const SEPARATORS: [u8; 3] = *b",;\t";

/// The initial size of the buffer for one field. It doubles for a longer one.
const FIELD_BYTES: usize = 256;

/// Splits a text into cells. Its lines must end with `\n`. After an error, the grid has the cells
/// that were read until then, which show whether the separator was the right one.
pub(super) fn read(text: &str, separator: u8, bounds: FileBounds) -> (Grid, Result<()>) {
    let mut grid = Grid::default();
    let result = fill(&mut grid, text, separator, bounds);
    (grid, result)
}

fn fill(grid: &mut Grid, text: &str, separator: u8, bounds: FileBounds) -> Result<()> {
    let mut fields = Fields::new(text, separator);
    let mut budget = Budget::new(bounds);
    let mut row = 0;
    let mut rest = text.as_bytes();
    let mut spans_lines = false;

    while let (start, Some(mut field)) = (fields.unread, fields.read()) {
        rest = start;
        // The parser skips empty lines.
        row += 1 + rest.iter().take_while(|byte| **byte == b'\n').count() as u32;

        let mut record = RecordShape::default();
        let mut stored = Ok(());
        loop {
            if stored.is_ok() && !field.text.trim().is_empty() {
                let at = (row, record.fields as u32);
                stored = grid.put(at, field.text, &mut budget).map(|_| ());
            }
            record.add(&field, separator);
            if field.is_last {
                break;
            }
            field = fields.read().expect("a record ends with its last field");
        }

        spans_lines = record.spans_lines;
        if let Some(cells) = grid.rows.get_mut(&row) {
            (cells.fields, cells.oddity) = (record.fields, record.quoted_rows());
        }
        stored?;
    }

    // An unclosed quotation mark has put all later rows into one cell.
    if spans_lines && memchr::memchr_iter(b'"', rest).count() % 2 == 1 {
        let reason = format!("a quotation mark in row {row} is never closed");
        return Err(SheetError::Damaged(reason));
    }

    if !text.ends_with('\n')
        && let Some(last) = grid.rows.get_mut(&row)
    {
        last.oddity.get_or_insert(Oddity::Unterminated);
    }
    Ok(())
}

/// Reads a text one field at a time.
struct Fields<'a> {
    parser: Reader,
    unread: &'a [u8],
    buffer: Vec<u8>,
}

/// A field without its quotation marks.
struct Field<'a> {
    text: &'a str,
    /// Whether it ends its record.
    is_last: bool,
}

impl<'a> Fields<'a> {
    fn new(text: &'a str, separator: u8) -> Self {
        Fields {
            parser: ReaderBuilder::new().delimiter(separator).build(),
            unread: text.as_bytes(),
            buffer: vec![0; FIELD_BYTES],
        }
    }

    /// The next field, or `None` after the last record.
    fn read(&mut self) -> Option<Field<'_>> {
        let mut length = 0;
        let is_last = loop {
            let free = &mut self.buffer[length..];
            let (result, read, written) = self.parser.read_field(self.unread, free);
            self.unread = &self.unread[read..];
            length += written;

            match result {
                // The next call has no input, which tells the parser that the text has ended.
                ReadFieldResult::InputEmpty => {}
                ReadFieldResult::OutputFull => self.buffer.resize(2 * self.buffer.len(), 0),
                ReadFieldResult::Field { record_end } => break record_end,
                ReadFieldResult::End => return None,
            }
        };

        let text = str::from_utf8(&self.buffer[..length])
            .expect("the parser removes only whole characters");
        Some(Field { text, is_last })
    }
}

/// How many fields a record has, and how many each of its lines would have without quotation marks.
#[derive(Default)]
struct RecordShape {
    fields: usize,
    spans_lines: bool,
    /// The separators so far in the current line.
    separators: usize,
    first_width: Option<usize>,
    later_widths: BTreeSet<usize>,
}

impl RecordShape {
    fn add(&mut self, field: &Field<'_>, separator: u8) {
        self.fields += 1;
        for byte in field.text.bytes() {
            if byte == b'\n' {
                self.spans_lines = true;
                self.end_line();
            } else if byte == separator {
                self.separators += 1;
            }
        }

        if !field.is_last {
            self.separators += 1;
        } else if !field.text.ends_with('\n') {
            self.end_line();
        }
    }

    fn end_line(&mut self) {
        let width = std::mem::take(&mut self.separators) + 1;
        if self.first_width.is_none() {
            self.first_width = Some(width);
        } else {
            self.later_widths.insert(width);
        }
    }

    /// Detects a record in which two stray quotation marks have joined several rows into one. Such
    /// a record is valid CSV, so the parser reports no error.
    fn quoted_rows(&self) -> Option<Oddity> {
        let widest = *self.later_widths.last()?;
        let mut widths = self.first_width.iter().chain(&self.later_widths);
        if widths.all(|width| *width == self.fields) {
            return Some(Oddity::QuotedRows);
        }

        (widest >= self.fields).then_some(Oddity::QuotedLine)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUNDS: FileBounds = FileBounds { rows: 100, bytes: 1 << 20 };

    /// The filled cells, the number of fields and the quoted rows of one record.
    type Record = (Vec<(u32, String)>, usize, Option<Oddity>);

    fn records(text: &str) -> Vec<Record> {
        let rows = read(text, b',', BOUNDS).0.rows.into_values();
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
        for length in [FIELD_BYTES - 1, FIELD_BYTES, FIELD_BYTES + 1, 5_000] {
            let text = format!("{0},\"{0}数\"\n{0}", "a".repeat(length));
            assert_eq!(records(&text), expected_records(&text), "{length}");
        }
    }
}
