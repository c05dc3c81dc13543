//! Decides whether rows with the same order and line may be added up.
//!
//! Overlapping exports and joins repeat rows, and their sum would book the units twice. But a shop
//! may also export one row for each ticket. An ignored column, such as the ticket's number, then
//! tells the rows apart.

use std::collections::{BTreeSet, HashMap};

use super::PaidLine;
use crate::cell::trimmed;
use crate::file::Grid;

/// The equal rows that were added up.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AddedRows {
    /// How many rows were added to an equal earlier one.
    pub count: usize,
    /// The headings of the ignored columns that tell them apart.
    pub columns: BTreeSet<String>,
}

pub(super) struct EqualRows<'a> {
    grid: &'a Grid,
    ignored: &'a [(String, u32)],
    /// The first row of each line, by the position of its order.
    first_rows: HashMap<(usize, PaidLine), u32>,
    /// The later rows, by their first row and their ignored cells.
    later_rows: HashMap<(u32, Vec<&'a str>), u32>,
    pub(super) added: AddedRows,
}

impl<'a> EqualRows<'a> {
    pub(super) fn new(grid: &'a Grid, ignored: &'a [(String, u32)]) -> Self {
        EqualRows {
            grid,
            ignored,
            first_rows: HashMap::new(),
            later_rows: HashMap::new(),
            added: AddedRows::default(),
        }
    }

    /// Records a line of the order at `position`. Fails if its row repeats an earlier one.
    pub(super) fn add(&mut self, row: u32, position: usize, line: &PaidLine) -> Result<(), String> {
        let first = *self.first_rows.entry((position, line.clone())).or_insert(row);
        if first == row {
            return Ok(());
        }

        // A row without ignored cells may be any of the others, from an export without the column.
        let cells = self.ignored_cells(row);
        let first_cells = self.ignored_cells(first);
        let is_blank = |cells: &[&str]| cells.iter().all(|text| text.is_empty());
        let repeated = if cells == first_cells || is_blank(&cells) || is_blank(&first_cells) {
            Some(first)
        } else {
            self.later_rows.insert((first, cells.clone()), row)
        };
        if let Some(earlier) = repeated {
            return Err(format!(
                "row {row} repeats row {earlier}: delete it, or add its units and total to that row"
            ));
        }

        self.added.count += 1;
        for (at, (heading, _)) in self.ignored.iter().enumerate() {
            if cells[at] != first_cells[at] {
                self.added.columns.insert(heading.clone());
            }
        }
        Ok(())
    }

    fn ignored_cells(&self, row: u32) -> Vec<&'a str> {
        self.ignored.iter().map(|(_, column)| trimmed(self.grid.at(row, *column))).collect()
    }
}
