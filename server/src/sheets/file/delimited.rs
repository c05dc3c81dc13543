//! CSV, with commas, semicolons or tabs.
//!
//! Invariant: rows have the numbers that a spreadsheet shows: empty lines count, and line breaks
//! within a cell do not.

use csv::{Position, ReaderBuilder};

use super::{Bounds, Grid, Room};
use crate::sheets::error::Error;

pub(super) const SEPARATORS: [u8; 3] = *b",;\t";

/// Splits a text whose lines end with `\n`.
pub(super) fn read(text: &str, separator: u8, bounds: Bounds) -> Result<Grid, Error> {
    let mut reader = ReaderBuilder::new()
        .delimiter(separator)
        .has_headers(false)
        .flexible(true)
        .from_reader(text.as_bytes());
    let (mut grid, mut room) = (Grid::default(), Room::new(bounds));
    let (mut row, mut rest, mut spans_lines) = (0, text.as_bytes(), false);
    for record in reader.records() {
        let record = record.map_err(|error| Error::Damaged(error.to_string()))?;
        rest = &text.as_bytes()[record.position().map_or(0, Position::byte) as usize..];
        row += 1 + rest.iter().take_while(|byte| **byte == b'\n').count() as u32;
        spans_lines = record.as_slice().contains('\n');
        for (column, field) in (0..)
            .zip(&record)
            .filter(|(_, field)| !field.trim().is_empty())
        {
            let cells = grid.rows.entry(row).or_default();
            cells.fields = record.len();
            room.put(cells, column, field)?;
        }
    }
    // All rows after such a mark have gone into one cell.
    if spans_lines && memchr::memchr_iter(b'"', rest).count() % 2 == 1 {
        return Err(Error::Damaged(format!(
            "a quotation mark in row {row} is never closed"
        )));
    }
    Ok(grid)
}
