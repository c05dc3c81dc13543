//! Finds the headings of a file of paid orders, and decides what each column is.
//!
//! Invariant: every column is read, or the user has named it. An unread column may say that a row
//! was refunded.

use std::collections::{BTreeMap, HashMap};

use crate::cell::{narrowed, normalized, trimmed};
use crate::file::{Cells, Grid, column_letters};
use crate::headings::{Fit, Score};

/// The columns that every file has.
const REQUIRED: [&str; 8] =
    ["order_id", "pin", "ip", "channel", "promotion_id", "quantity", "total_cents", "currency"];

/// The number of rows that are searched for the headings. A title and notes may come first.
pub(super) const ROWS_SEARCHED: usize = 50;

pub(super) struct Columns {
    pub(super) heading_row: u32,
    /// The column of each heading that is read, except those of keys.
    pub(super) named: HashMap<String, u32>,
    /// The column of each key.
    pub(super) keys: BTreeMap<String, u32>,
    /// The heading and the column of each ignored column.
    pub(super) ignored: Vec<(String, u32)>,
}

impl Columns {
    /// `to_ignore` has the headings that the user has named.
    pub(super) fn of(grid: &Grid, to_ignore: &[String]) -> Result<Self, String> {
        let (heading_row, _) = heading_row(grid).ok_or("it is empty")?;
        let to_ignore: Vec<String> = to_ignore.iter().map(|text| heading_name(text)).collect();
        if let Some(name) = to_ignore.iter().find(|name| REQUIRED.contains(&name.as_str())) {
            return Err(format!("its column {name} is needed, so it cannot be ignored"));
        }

        let mut named = HashMap::new();
        let mut keys = BTreeMap::new();
        let mut ignored = Vec::new();
        let mut unread = Vec::new();
        for (column, heading) in headings(grid, heading_row) {
            let name = heading_name(&heading);
            let mut earlier_column = None;
            if to_ignore.contains(&name) {
                ignored.push((heading.clone(), column));
            } else if let Some(key) = key_name(&heading) {
                earlier_column = keys.insert(key, column);
            } else if REQUIRED.contains(&name.as_str()) || name == "paid_at" {
                earlier_column = named.insert(name, column);
            } else {
                unread.push(format!("--ignore-column {heading:?}"));
            }

            if earlier_column.is_some() {
                return Err(format!("it has two columns {heading}"));
            }
        }

        let missing: Vec<_> =
            REQUIRED.into_iter().filter(|name| !named.contains_key(*name)).collect();
        if !missing.is_empty() {
            return Err(format!("it has no column {}", missing.join(", ")));
        }
        if !unread.is_empty() {
            return Err(format!(
                "every row would count as paid, whatever its unread columns say. Remove the rows \
                 that are unpaid or refunded, and then add {}",
                unread.join(" ")
            ));
        }
        Ok(Columns { heading_row, named, keys, ignored })
    }
}

pub(super) fn score(grid: &Grid) -> Score {
    let known = heading_row(grid).map_or(0, |(_, known)| known);
    (if known == REQUIRED.len() { Fit::Complete } else { Fit::Incomplete }, known, 0)
}

/// The row with the most required headings, and their number.
fn heading_row(grid: &Grid) -> Option<(u32, usize)> {
    let known = |cells: &Cells| {
        let names: Vec<String> = cells.filled.iter().map(|(_, text)| heading_name(text)).collect();
        REQUIRED.iter().filter(|required| names.iter().any(|name| name == *required)).count()
    };
    let rows = grid.rows.iter().take(ROWS_SEARCHED).map(|(row, cells)| (*row, known(cells)));
    rows.min_by_key(|(_, known)| REQUIRED.len() - known)
}

/// The heading of each column. One that has cells but no heading is named by its letters.
fn headings(grid: &Grid, heading_row: u32) -> BTreeMap<u32, String> {
    let cells = &grid.rows[&heading_row];
    let mut headings: BTreeMap<u32, String> =
        cells.filled.iter().map(|(column, text)| (*column, trimmed(text).to_owned())).collect();

    // A CSV row that is longer than the headings is refused by itself, because it may be shifted.
    let is_within = |column: u32| cells.fields == 0 || (column as usize) < cells.fields;
    for (_, row) in grid.rows.range(heading_row + 1..) {
        for (column, _) in row.filled.iter().filter(|(column, _)| is_within(*column)) {
            headings.entry(*column).or_insert_with(|| column_letters(*column));
        }
    }
    headings
}

/// A heading in the spelling of [`REQUIRED`].
fn heading_name(cell: &str) -> String {
    normalized(cell).replace([' ', '-'], "_")
}

/// The key that a heading such as `key:card` names.
fn key_name(heading: &str) -> Option<String> {
    let heading = narrowed(heading);
    let (prefix, name) = heading.split_once(':')?;
    trimmed(prefix).eq_ignore_ascii_case("key").then(|| trimmed(name).to_owned())
}
