//! Finds the heading rows of a table, and combines headings that span several rows.

use std::collections::BTreeSet;

use super::field::Field;
use super::mapping::{Mapping, is_same_heading};
use super::names::Meaning;
use crate::sheets::cell::time::shape;
use crate::sheets::cell::unit::{Measure, Unit};
use crate::sheets::cell::{normalized, number, shortened};
use crate::sheets::error::SheetError;
use crate::sheets::file::{Cells, Grid};

/// The number of rows that are searched for headings. A title and notes may come first.
const ROWS_SEARCHED: usize = 50;

/// The maximum number of columns: about ten times the number of fields.
const COLUMNS_MAX: usize = 256;

/// How well a row serves as the heading row, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::sheets) enum Fit {
    /// The id or the quantity is missing.
    Incomplete,
    /// It has a quantity and a product id, which can serve as the promotion id.
    ProductId,
    Complete,
}

/// The row that looks most like the headings.
#[derive(Debug)]
pub(in crate::sheets) struct Candidate {
    pub(in crate::sheets) row: u32,
    pub(in crate::sheets) fit: Fit,
    /// The columns whose headings are known.
    pub(in crate::sheets) known: Vec<(u32, Field)>,
    pub(in crate::sheets) cells: usize,
}

impl Candidate {
    /// Returns `None` if no row could be a heading row.
    pub(in crate::sheets) fn find(grid: &Grid, mapping: &Mapping) -> Option<Self> {
        let mut best: Option<Candidate> = None;
        for (row, cells) in grid.rows.iter().take(ROWS_SEARCHED) {
            let candidate = Candidate::of(*row, cells, mapping);
            if candidate.fit == Fit::Complete {
                return Some(candidate);
            }
            let could_be_headings = !candidate.known.is_empty() || !has_values(cells);
            if could_be_headings && best.as_ref().is_none_or(|b| candidate.score() > b.score()) {
                best = Some(candidate);
            }
        }
        best
    }

    fn of(row: u32, cells: &Cells, mapping: &Mapping) -> Self {
        let mut known = Vec::new();
        for (at, text) in cells.filled.iter().take(COLUMNS_MAX) {
            let assigned = mapping.columns.iter();
            let mut assigned = assigned.filter(|own| is_same_heading(&own.column, text));
            let field = assigned.next().map(|own| own.meaning.field);
            let field = field.or_else(|| Some(Meaning::parse(&shortened(text))?.field));
            known.extend(field.map(|field| (*at, field)));
        }
        let has = |wanted| known.iter().any(|(_, field)| *field == wanted);
        let fit = match (has(Field::Quantity), has(Field::Id), has(Field::Skus)) {
            (true, true, _) => Fit::Complete,
            (true, false, true) => Fit::ProductId,
            _ => Fit::Incomplete,
        };
        let cells = cells.filled.len();
        Candidate {
            row,
            fit,
            known,
            cells,
        }
    }

    pub(in crate::sheets) fn score(&self) -> (Fit, usize, usize) {
        (self.fit, self.known.len(), self.cells)
    }

    pub(in crate::sheets) fn column(&self, field: Field) -> Option<u32> {
        let found = self.known.iter().find(|(_, own)| *own == field);
        found.map(|(at, _)| *at)
    }
}

/// Whether a row contains a number or a date, which headings do not.
pub(in crate::sheets) fn has_values(cells: &Cells) -> bool {
    let is_value = |text| number::is_numeric(text) || shape::is_date_only(text);
    cells.filled.iter().any(|(_, text)| is_value(text))
}

/// The heading of one column.
#[derive(Debug)]
pub(super) struct Heading {
    pub(super) at: u32,
    /// The text that identifies the column to the user. It is empty if the column has no heading.
    pub(super) text: String,
    /// The text of the lowest heading cell alone.
    pub(super) own_text: String,
    pub(super) meaning: Option<Meaning>,
}

/// The heading rows of a table.
#[derive(Debug)]
pub(super) struct HeadingRows {
    /// The row with the names of the columns. A row that groups them may be above it.
    pub(super) first_row: u32,
    pub(super) last_row: u32,
    /// One for each column that has a heading or a value, in column order.
    pub(super) headings: Vec<Heading>,
}

impl HeadingRows {
    pub(super) fn read(
        grid: &Grid,
        first: &Candidate,
        mapping: &Mapping,
    ) -> Result<Self, SheetError> {
        let mut rows = vec![first.row];
        for (row, cells) in grid.rows.range(first.row + 1..).take(ROWS_SEARCHED) {
            let is_repeated =
                Candidate::of(*row, cells, mapping).fit >= first.fit.max(Fit::ProductId);
            if !is_repeated && !is_subheading(cells, grid, first) {
                break;
            }
            rows.push(*row);
        }
        let last_row = rows[rows.len() - 1];
        let above = first.row - 1;
        if grid
            .rows
            .get(&above)
            .is_some_and(|cells| is_group_row(cells, &grid.rows[&first.row]))
        {
            rows.insert(0, above);
        }
        // A stray cell in a row of its own is a note, not a column.
        let table = grid.rows.range(first.row..);
        let table = table.filter(|(row, cells)| **row <= last_row || cells.filled.len() > 1);
        // A CSV line with more fields than the headings is a problem of that row.
        let width = grid.rows[&last_row].fields;
        let columns: BTreeSet<u32> = table
            .flat_map(|(row, cells)| cells.filled.iter().map(|(at, _)| (*row, *at)))
            .filter(|(row, at)| *row <= last_row || width == 0 || (*at as usize) < width)
            .map(|(_, at)| at)
            .collect();
        if columns.len() > COLUMNS_MAX {
            return Err(SheetError::TooLarge(format!(
                "more than {COLUMNS_MAX} columns"
            )));
        }
        let headings = columns.into_iter().map(|at| heading(grid, &rows, at));
        Ok(HeadingRows {
            first_row: first.row,
            last_row,
            headings: headings.collect(),
        })
    }

    /// Whether a cell with this text is part of a heading.
    pub(super) fn includes(&self, row: u32, at: u32, text: &str) -> bool {
        let is_group = |heading: &Heading| {
            let lower = heading.text.strip_prefix(&shortened(text));
            heading.at == at && lower.is_some_and(|lower| lower.starts_with(' '))
        };
        (self.first_row..=self.last_row).contains(&row)
            || row + 1 == self.first_row && self.headings.iter().any(is_group)
    }
}

/// Whether a row continues the headings above it, as in the CSV export of merged headings.
fn is_subheading(cells: &Cells, grid: &Grid, first: &Candidate) -> bool {
    let Some(id) = first.column(Field::Id).or(first.column(Field::Skus)) else {
        return false;
    };
    let is_heading = |(_, text): &(u32, String)| {
        let phrase = normalized(&shortened(text));
        let phrase = phrase.trim_matches(['(', ')']);
        let is_unit = |measure| Unit::default().add_word(measure, phrase);
        Meaning::parse(phrase).is_some() || is_unit(Measure::Money) || is_unit(Measure::Count)
    };
    ["", grid.at(first.row, id)].contains(&cells.at(id))
        && !has_values(cells)
        && cells.filled.iter().take(COLUMNS_MAX).any(is_heading)
}

/// Whether the row directly above the headings groups them, rather than being a title.
fn is_group_row(cells: &Cells, headings: &Cells) -> bool {
    let first_column = |cells: &Cells| cells.filled.first().map(|(at, _)| *at);
    let is_title = cells.filled.len() == 1 && first_column(cells) <= first_column(headings);
    !is_title && !has_values(cells)
}

/// Combines the cells of `rows` that stand above the column `at`.
fn heading(grid: &Grid, rows: &[u32], at: u32) -> Heading {
    let mut texts: Vec<String> = Vec::new();
    for row in rows.iter().rev() {
        let text = match grid.at(*row, at) {
            "" if !texts.is_empty() => spanning(grid, *row, at),
            text => text,
        };
        let text = shortened(text);
        if !text.is_empty() && !texts.contains(&text) {
            texts.push(text);
        }
    }
    let own_text = texts.first().cloned().unwrap_or_default();
    let (mut text, mut meaning) = (own_text.clone(), Meaning::parse(&own_text));
    for upper in texts.iter().skip(1) {
        let named = Meaning::parse(upper);
        let topic = named.as_ref().and_then(|named| named.field.topic());
        let lower = text.clone();
        let joined = [(meaning.clone(), upper), (named, &lower)].into_iter();
        let mut joined = joined.filter_map(|(meaning, note)| {
            let mut meaning = meaning?;
            meaning.add(note);
            Some(meaning)
        });
        // 价格（美分） above 原价 belongs to the heading, although it is not understood. Other text
        // that is not understood, such as 基本信息, is checked as a note.
        let is_same_topic =
            topic.is_some() && topic == meaning.as_ref().and_then(|m| m.field.topic());
        let is_valid =
            |joined: &Meaning| joined.field.measure().is_some() && joined.is_understood();
        let found = joined.clone().find(is_valid);
        let found = found.or_else(|| joined.next().filter(|_| is_same_topic));
        if topic.is_some() && (found.is_some() || meaning.is_none()) {
            text = format!("{upper} {lower}");
        }
        meaning = found.or(meaning);
    }
    Heading {
        at,
        text,
        own_text,
        meaning,
    }
}

/// The text of the cell to the left that extends over the column `at`. It does so if it is merged
/// that far. CSV has no merged cells, so a known heading also extends over the empty cells after
/// it.
fn spanning(grid: &Grid, row: u32, at: u32) -> &str {
    let mut cells = grid.rows[&row].filled.iter();
    let Some((left, text)) = cells.rfind(|(left, _)| *left < at) else {
        return "";
    };
    let style = grid.style(row, *left);
    let spans = if style.merged_rows.is_some() {
        style.merged_to_column >= at
    } else {
        let is_group = !grid.at(row + 1, *left).is_empty();
        let meaning = Meaning::parse(&shortened(text));
        is_group && meaning.is_some_and(|meaning| meaning.field.topic().is_some())
    };
    if spans { text } else { "" }
}
