//! The cells of one table, with the formatting that changes what a person reads in them.
//!
//! Rows are numbered from 1, as a spreadsheet shows them. Columns are numbered from 0.

use std::collections::{BTreeMap, HashMap};
use std::ops::RangeInclusive;

use super::{Confidence, FileBounds};
use crate::sheets::error::SheetError;

/// Approximate memory that a cell takes in addition to its text, in bytes.
const CELL_BYTES: usize = 48;

/// A CSV file, or one sheet of a workbook.
#[derive(Debug, Default)]
pub(in crate::sheets) struct Grid {
    pub(in crate::sheets) name: Option<String>,
    /// The rows that are not empty.
    pub(in crate::sheets) rows: BTreeMap<u32, Cells>,
    pub(in crate::sheets) encoding: Confidence,
    /// Keyed by row and column. Plain cells have no entry.
    pub(super) styles: HashMap<(u32, u32), Style>,
    pub(super) hidden_columns: Vec<RangeInclusive<u32>>,
}

impl Grid {
    pub(in crate::sheets) fn style(&self, row: u32, column: u32) -> &Style {
        static PLAIN: Style = Style::PLAIN;
        self.styles.get(&(row, column)).unwrap_or(&PLAIN)
    }

    pub(super) fn style_mut(&mut self, row: u32, column: u32) -> &mut Style {
        self.styles.entry((row, column)).or_insert(Style::PLAIN)
    }

    pub(in crate::sheets) fn is_hidden(&self, column: u32) -> bool {
        let mut hidden = self.hidden_columns.iter();
        hidden.any(|range| range.contains(&column))
    }

    /// The text of a cell, or an empty string.
    pub(in crate::sheets) fn at(&self, row: u32, column: u32) -> &str {
        self.rows.get(&row).map_or("", |cells| cells.at(column))
    }
}

/// One row.
#[derive(Debug, Default)]
pub(in crate::sheets) struct Cells {
    /// The cells that are not empty, sorted by column.
    pub(in crate::sheets) filled: Vec<(u32, String)>,
    /// The number of fields in a CSV line, including empty ones. It is 0 in a workbook.
    pub(in crate::sheets) fields: usize,
    pub(in crate::sheets) oddity: Option<Oddity>,
}

impl Cells {
    /// The text in a column, or an empty string.
    pub(in crate::sheets) fn at(&self, column: u32) -> &str {
        let found = self.filled.binary_search_by_key(&column, |(at, _)| *at);
        found.map_or("", |at| &self.filled[at].1)
    }
}

/// A reason to distrust a whole row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::sheets) enum Oddity {
    /// The row is hidden, by hand or by a filter.
    Hidden,
    /// A quoted cell spans several lines, and each line has as many fields as a whole row.
    QuotedRows,
    /// A quoted cell spans several lines, and one of them has enough fields to be a row.
    QuotedLine,
    /// It is the last line of the file and has no line break.
    Unterminated,
}

/// How a cell of a workbook is displayed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::sheets) struct Style {
    pub(in crate::sheets) shown: Shown,
    pub(in crate::sheets) strike: Option<Strike>,
    /// The rows that the cell is merged over, if it is merged.
    pub(in crate::sheets) merged_rows: Option<RangeInclusive<u32>>,
    /// The last column that the cell is merged over, or 0.
    pub(in crate::sheets) merged_to_column: u32,
    /// The number format hides some decimals.
    pub(in crate::sheets) is_rounded: bool,
    /// The date is stored with a `Z`, which spreadsheets ignore.
    pub(in crate::sheets) is_marked_utc: bool,
}

impl Style {
    const PLAIN: Style = Style {
        shown: Shown::Value,
        strike: None,
        merged_rows: None,
        merged_to_column: 0,
        is_rounded: false,
        is_marked_utc: false,
    };
}

/// What a number format makes of a number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::sheets) enum Shown {
    /// The number itself.
    Value,
    /// The number with a sign or a unit, such as `$49`, `85%` or `2万`.
    Text(String),
    /// Another number, or none.
    Other,
}

/// How much of a cell is struck out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::sheets) enum Strike {
    Whole,
    Part,
}

/// Limits the memory of all cells. A small workbook can repeat one long string in many cells.
pub(super) struct Budget {
    used: usize,
    bytes_max: usize,
}

impl Budget {
    pub(super) fn new(bounds: FileBounds) -> Self {
        Budget {
            used: 0,
            bytes_max: bounds.bytes,
        }
    }

    /// Accounts for one cell with `text_bytes` of text.
    pub(super) fn charge(&mut self, text_bytes: usize) -> Result<(), SheetError> {
        self.used += CELL_BYTES + text_bytes;
        if self.used > self.bytes_max {
            let mib = self.bytes_max >> 20;
            return Err(SheetError::TooLarge(format!(
                "more than {mib} MiB in its cells"
            )));
        }
        Ok(())
    }

    pub(super) fn put(
        &mut self,
        cells: &mut Cells,
        column: u32,
        text: &str,
    ) -> Result<(), SheetError> {
        self.charge(text.len())?;
        cells.filled.push((column, text.to_owned()));
        Ok(())
    }
}

/// The letters of a column: `C` for column 2.
pub(in crate::sheets) fn column_letters(column: u32) -> String {
    let mut letters = String::new();
    let mut left = u64::from(column) + 1;
    while left > 0 {
        letters.insert(0, char::from(b'A' + ((left - 1) % 26) as u8));
        left = (left - 1) / 26;
    }
    letters
}

/// The name of a cell: `C7` for column 2 in row 7.
pub(in crate::sheets) fn cell_name(column: u32, row: u32) -> String {
    format!("{}{row}", column_letters(column))
}

/// Parses `C7` into its column and row, and `C` into its column alone.
pub(in crate::sheets) fn parse_cell_name(name: &str) -> Option<(u32, Option<u32>)> {
    let letters = name.trim_end_matches(|c: char| c.is_ascii_digit());
    if !(1..=3).contains(&letters.len()) || !letters.bytes().all(|b| b.is_ascii_alphabetic()) {
        return None;
    }
    let digits = letters.bytes().map(|b| b.to_ascii_uppercase() - b'A' + 1);
    let column = digits.fold(0, |column, digit| column * 26 + u32::from(digit));
    Some((column - 1, name[letters.len()..].parse().ok()))
}
