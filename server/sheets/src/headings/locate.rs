//! Finds the heading rows of a table, and combines headings that span several rows.

use std::collections::BTreeSet;

use qiang_api::fields::{Field, Measure};

use super::mapping::{Assignment, is_same};
use super::meaning::Meaning;
use crate::cell::currency::normalized_with_codes;
use crate::cell::{Unit, Written, is_one_of, normalized, number, shortened};
use crate::error::{Result, SheetError};
use crate::file::{Cells, Grid};

/// The number of rows that are searched for headings. A title and notes may come first.
const ROWS_SEARCHED: usize = 50;

/// The maximum number of columns. A shop system's full export has a few hundred.
const COLUMNS_MAX: usize = 1024;

/// The words with which a template marks its required and optional columns.
const REQUIREMENTS: &str = "mandatory|required|optional|conditional mandatory|conditionally required|\
    必填|选填|非必填|条件必填";

/// The most rows of instructions that follow a row of [`REQUIREMENTS`].
const INSTRUCTION_ROWS_MAX: usize = 3;

/// How well a row serves as the heading row, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fit {
    /// The id or the quantity is missing.
    Incomplete,
    /// The row names a quantity column and a product id column. The product id can serve as the
    /// promotion id.
    ProductId,
    Complete,
}

/// The score of a heading row: its `Fit`, its number of known headings, and its number of cells.
pub(crate) type Score = (Fit, usize, usize);

/// A function that calls [`score`] with the user's column assignments.
pub(crate) type Scorer<'a> = &'a dyn Fn(&Grid) -> Score;

/// The score of the best heading row. It is used to choose a CSV separator or a sheet.
pub(crate) fn score(grid: &Grid, mapped: &[Assignment]) -> Score {
    Candidate::find(grid, mapped).map_or((Fit::Incomplete, 0, 0), |found| found.score)
}

/// A row that may hold the headings.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) row: u32,
    score: Score,
    /// The column of the promotion id, or else of the product id.
    id: Option<u32>,
}

impl Candidate {
    /// The row that looks most like the headings, if any does.
    pub fn find(grid: &Grid, mapped: &[Assignment]) -> Option<Self> {
        let mut best: Option<Candidate> = None;
        for (row, cells) in grid.rows.iter().take(ROWS_SEARCHED) {
            let candidate = Candidate::of(*row, cells, mapped);
            let (fit, known, _) = candidate.score;
            if fit == Fit::Complete {
                return Some(candidate);
            }

            let is_better = best.as_ref().is_none_or(|b| candidate.score > b.score);
            if is_better && (known > 0 || !has_values(cells)) {
                best = Some(candidate);
            }
        }
        best
    }

    fn of(row: u32, cells: &Cells, mapped: &[Assignment]) -> Self {
        // A mapped name may be a column's letter, which a row of values can have in a cell.
        let mapped = if mapped.is_empty() || has_values(cells) { &[] } else { mapped };

        let mut known = Vec::new();
        for (at, text) in cells.filled.iter().take(COLUMNS_MAX) {
            let field = mapped
                .iter()
                .find(|assignment| is_same(&assignment.column, text))
                .map(|assignment| assignment.meaning.field)
                .or_else(|| Some(Meaning::parse(&shortened(text))?.field));
            known.extend(field.map(|field| (*at, field)));
        }

        let [quantity, id, product] = [Field::Quantity, Field::Id, Field::Skus]
            .map(|wanted| Some(known.iter().find(|(_, field)| *field == wanted)?.0));
        let fit = match (quantity, id, product) {
            (Some(_), Some(_), _) => Fit::Complete,
            (Some(_), None, Some(_)) => Fit::ProductId,
            _ => Fit::Incomplete,
        };

        let score = (fit, known.len(), cells.filled.len());
        let id = id.or(product);
        Candidate { row, score, id }
    }

    /// Whether `cells` is a further heading row. Such rows appear when a sheet with merged headings
    /// is saved as CSV.
    fn is_continued_by(&self, cells: &Cells, grid: &Grid) -> bool {
        let is_heading = |(_, text): &(u32, String)| {
            let phrase = normalized_with_codes(&shortened(text));
            let phrase = phrase.trim_matches(['(', ')']);
            let is_unit = |measure| Unit::default().add_word(measure, phrase);
            Meaning::parse(phrase).is_some() || is_unit(Measure::Money) || is_unit(Measure::Count)
        };

        self.id.is_some_and(|id| ["", grid.at(self.row, id)].contains(&without_dash(cells.at(id))))
            && !has_values(cells)
            && cells.filled.iter().take(COLUMNS_MAX).any(is_heading)
    }

    /// Returns the number of the last heading row, and one `Heading` per column. Entirely empty
    /// columns are left out.
    pub fn headings(&self, grid: &Grid, mapped: &[Assignment]) -> Result<(u32, Vec<Heading>)> {
        let continued =
            grid.rows.range(self.row + 1..).take(ROWS_SEARCHED).take_while(|(row, cells)| {
                let (fit, ..) = Candidate::of(**row, cells, mapped).score;
                fit >= self.score.0.max(Fit::ProductId) || self.is_continued_by(cells, grid)
            });

        // The row directly above may hold group headings, which span several columns. A title does
        // not count as such a row.
        let first_column = |cells: &Cells| cells.filled.first().map(|(at, _)| *at);
        let group = grid.rows.get(&(self.row - 1)).filter(|cells| {
            let is_indented = first_column(cells) > first_column(&grid.rows[&self.row]);
            (cells.filled.len() > 1 || is_indented) && !has_values(cells)
        });

        let mut rows: Vec<u32> = (self.row - u32::from(group.is_some())..=self.row).collect();
        rows.extend(continued.map(|(row, _)| *row));
        let last = rows[rows.len() - 1];

        // Two kinds of cell create no column. A cell that is alone in its row is a note. An extra
        // field in a CSV line is reported as a problem of that row.
        let width = grid.rows[&last].fields;
        let mut columns = BTreeSet::new();
        for (row, cells) in grid.rows.range(self.row..) {
            let fits = |at: u32| cells.filled.len() > 1 && (width == 0 || (at as usize) < width);
            columns.extend(
                cells.filled.iter().map(|(at, _)| *at).filter(|at| *row <= last || fits(*at)),
            );
        }
        if columns.len() > COLUMNS_MAX {
            return Err(SheetError::TooWide(COLUMNS_MAX));
        }

        let headings = columns.into_iter().map(|at| Heading::read(grid, &rows, at));
        Ok((last, headings.collect()))
    }
}

pub(super) fn is_requirement(text: &str) -> bool {
    is_one_of(&normalized(text), REQUIREMENTS)
}

/// The number of rows with which a template explains its columns, directly below the headings. The
/// first marks each column as required or optional, and the others have only text.
pub(super) fn instruction_rows(grid: &Grid, heading_row: u32) -> usize {
    let mut rows = grid.rows.range(heading_row + 1..).map(|(_, cells)| cells);
    let has_requirements = |cells: &Cells| {
        let requirements = cells.filled.iter().filter(|(_, text)| is_requirement(text));
        2 * requirements.count() > cells.filled.len() && !has_values(cells)
    };
    if !rows.next().is_some_and(has_requirements) {
        return 0;
    }

    let is_prose =
        |(_, text): &(u32, String)| text.split_whitespace().count() > 2 || text.contains('，');
    let is_instruction = |cells: &&Cells| !has_values(cells) && cells.filled.iter().any(is_prose);
    1 + rows.take(INSTRUCTION_ROWS_MAX).take_while(is_instruction).count()
}

/// In a row of units, a dash stands for no unit.
fn without_dash(text: &str) -> &str {
    if is_one_of(text, "-|–|—") { "" } else { text }
}

/// Whether a row contains a number or a date. A heading row contains neither.
fn has_values(cells: &Cells) -> bool {
    let is_value = |text| number::is_numeric(text) || Written::is_day(text);
    cells.filled.iter().any(|(_, text)| is_value(text))
}

/// The heading of one column.
#[derive(Debug)]
pub(crate) struct Heading {
    pub at: u32,
    /// The text that identifies the column to the user. It is empty if the column has no heading.
    pub text: String,
    /// The text of the lowest heading cell alone.
    pub(super) own_text: String,
    pub(super) meaning: Option<Meaning>,
}

impl Heading {
    /// Builds the heading of column `at` from its cells in the heading `rows`. If an upper cell is
    /// not understood, such as 基本信息 ("basic information"), it is left out and counts as a note.
    fn read(grid: &Grid, rows: &[u32], at: u32) -> Self {
        let mut texts: Vec<String> = Vec::new();
        for row in rows.iter().rev() {
            let text = shortened(match grid.at(*row, at) {
                "" if !texts.is_empty() => spanning(grid, *row, at),
                text => without_dash(text),
            });
            if !text.is_empty() && !texts.contains(&text) {
                texts.push(text);
            }
        }

        let own_text = texts.first().cloned().unwrap_or_default();
        let mut text = own_text.clone();
        let mut meaning = Meaning::parse(&own_text);
        for upper in texts.iter().skip(1) {
            let upper_meaning = Meaning::parse(upper);
            let is_group = upper_meaning.as_ref().is_some_and(|m| m.field.measure().is_some());
            let join = |(meaning, note): (Option<Meaning>, &String)| {
                let mut meaning = meaning?;
                meaning.add(note);
                (meaning.field.measure().is_some() && meaning.is_understood()).then_some(meaning)
            };

            let joined = join((meaning.clone(), upper)).or_else(|| join((upper_meaning, &text)));
            if is_group && (joined.is_some() || meaning.is_none()) {
                text = format!("{upper} {text}");
            }
            meaning = joined.or(meaning);
        }

        Heading { at, text, own_text, meaning }
    }
}

/// The text of the merged cell that extends from the left into column `at`, or an empty string. CSV
/// has no merged cells, so there a known heading is assumed to span the empty cells to its right.
fn spanning(grid: &Grid, row: u32, at: u32) -> &str {
    let Some((left, text)) = grid.rows[&row].filled.iter().rfind(|(left, _)| *left < at) else {
        return "";
    };

    let style = grid.style(row, *left);
    let spans = if style.merged_rows.is_some() {
        style.merged_to_column >= at
    } else {
        let measure = Meaning::parse(&shortened(text)).and_then(|meaning| meaning.field.measure());
        measure.is_some() && !grid.at(row + 1, *left).is_empty()
    };
    if spans { text } else { "" }
}
