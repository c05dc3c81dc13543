//! The cells of one table, and any formatting that changes their meaning for a human reader.
//!
//! Rows are numbered from 1, as a spreadsheet shows them. Columns are numbered from 0.

use std::collections::{BTreeMap, HashMap};
use std::ops::RangeInclusive;
use std::sync::LazyLock;

use super::{FileBounds, Result, SheetError};

/// Approximate memory that a cell takes in addition to its text, in bytes.
const CELL_BYTES: usize = 48;

/// A row and a column.
pub(crate) type Position = (u32, u32);

/// A CSV file, or one sheet of a workbook.
#[derive(Debug, Default)]
pub(crate) struct Grid {
    pub name: Option<String>,
    /// The rows that are not empty.
    pub rows: BTreeMap<u32, Cells>,
    /// The comments on cells.
    pub(crate) comments: BTreeMap<Position, String>,
    /// The style of each cell. Cells with the default style have no entry.
    pub(super) styles: HashMap<Position, Style>,
    pub hidden_columns: Vec<RangeInclusive<u32>>,
    /// The character between the cells of a CSV file.
    pub separator: Option<u8>,
}

impl Grid {
    pub fn style(&self, row: u32, column: u32) -> &Style {
        static PLAIN: LazyLock<Style> = LazyLock::new(Style::default);
        self.styles.get(&(row, column)).unwrap_or(&PLAIN)
    }

    /// Adds a cell, and returns its row.
    pub fn put(&mut self, at: Position, text: &str, budget: &mut Budget) -> Result<&mut Cells> {
        budget.charge(text.len())?;
        let cells = self.rows.entry(at.0).or_default();
        cells.filled.push((at.1, text.to_owned()));
        Ok(cells)
    }

    /// The text of a cell, or an empty string.
    pub fn at(&self, row: u32, column: u32) -> &str {
        self.rows.get(&row).map_or("", |cells| cells.at(column))
    }
}

/// One row.
#[derive(Debug, Default)]
pub(crate) struct Cells {
    /// The cells that are not empty, sorted by column.
    pub filled: Vec<(u32, String)>,
    /// The number of fields in a CSV line, including empty ones. It is 0 in a workbook.
    pub fields: usize,
    pub(crate) oddity: Option<Oddity>,
}

impl Cells {
    /// The text in a column, or an empty string.
    pub fn at(&self, column: u32) -> &str {
        #[cfg(test)]
        crate::tests::count_visit();
        self.filled.binary_search_by_key(&column, |(at, _)| *at).map_or("", |at| &self.filled[at].1)
    }
}

/// A reason to distrust a whole row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Oddity {
    /// The row is hidden, by hand or by a filter.
    Hidden,
    /// A quoted cell spans several lines, and each line has as many fields as a whole row.
    QuotedRows,
    /// A quoted cell spans several lines, and one of those lines has enough fields to be a row.
    QuotedLine,
    /// The row is the last line of the file, and does not end with a line break.
    Unterminated,
}

/// How a cell of a workbook is displayed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the properties are independent")]
pub(crate) struct Style {
    pub shown: Shown,
    pub(crate) strike: Option<Strike>,
    /// The rows that a merged cell spans. `None` if the cell is not merged.
    pub(crate) merged_rows: Option<RangeInclusive<u32>>,
    /// The last column that a merged cell spans. 0 if the cell is not merged.
    pub(crate) merged_to_column: u32,
    /// The cell stores a number with decimals. Its text has a point, however the cell is displayed.
    pub(crate) is_fraction: bool,
    /// The number format hides some decimals.
    pub(crate) is_rounded: bool,
    /// The stored time ends with `Z` (UTC). Spreadsheets ignore this suffix.
    pub(crate) is_marked_utc: bool,
    /// The cell shows the time 0:00, although its text has only the date.
    pub(crate) shows_midnight: bool,
}

impl Style {
    pub(super) fn bytes(&self) -> usize {
        match &self.shown {
            Shown::Text(shown) => size_of::<Self>() + shown.len(),
            _ => size_of::<Self>(),
        }
    }
}

/// How a cell's number format displays its number.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Shown {
    /// The number itself.
    #[default]
    Value,
    /// The number with a sign or a unit, such as `$49`, `85%` or `2万`.
    Text(String),
    /// A different number, or no number at all.
    Other,
}

/// How much of a cell is struck out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Strike {
    Whole,
    Part,
}

/// Limits the total memory of all cells. The file size does not bound it, because a small workbook
/// can reference one long string from many cells.
pub(crate) struct Budget {
    used: usize,
    bytes_max: usize,
}

impl Budget {
    pub(super) fn new(bounds: FileBounds) -> Self {
        let bytes_max = bounds.bytes;
        Budget { used: 0, bytes_max }
    }

    /// Accounts for one cell with `text_bytes` of text.
    pub(super) fn charge(&mut self, text_bytes: usize) -> Result<()> {
        self.used += CELL_BYTES + text_bytes;
        if self.used > self.bytes_max {
            let size = format!("more than {} MiB in its cells", self.bytes_max >> 20);
            return Err(SheetError::TooLarge(size));
        }
        Ok(())
    }
}

/// The letters of a column: `C` for column 2.
pub(crate) fn column_letters(column: u32) -> String {
    let mut letters = String::new();
    let mut remaining = u64::from(column) + 1;
    while remaining > 0 {
        letters.insert(0, char::from(b'A' + ((remaining - 1) % 26) as u8));
        remaining = (remaining - 1) / 26;
    }
    letters
}

/// The name of a cell: `C7` for column 2 in row 7.
pub(crate) fn cell_name(column: u32, row: u32) -> String {
    format!("{}{row}", column_letters(column))
}

/// Parses `C7` into its column and row, and `C` into its column alone.
pub(crate) fn parse_cell_name(name: &str) -> Option<(u32, Option<u32>)> {
    let letters = name.trim_end_matches(|c: char| c.is_ascii_digit());
    if !(1..=3).contains(&letters.len()) || !letters.bytes().all(|b| b.is_ascii_alphabetic()) {
        return None;
    }

    let column = letters
        .bytes()
        .map(|b| b.to_ascii_uppercase() - b'A' + 1)
        .fold(0, |column, digit| column * 26 + u32::from(digit));
    Some((column - 1, name[letters.len()..].parse().ok()))
}
